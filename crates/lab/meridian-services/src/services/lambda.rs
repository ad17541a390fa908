//! Lambda: the encryption of environment variables, and the execution role.

pub(crate) mod role;

use base64::{Engine, engine::general_purpose::STANDARD};
use http::Request;
use kms_os::system::OsEntropy;
use kms_types::{Entropy, percent};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::LAMBDA_PATH;
use crate::{
    Call,
    cache::MINUTE_MS,
    call::{Reply, reply},
    context::{Context, parse_json},
    error::{Error, KeyProblem, KmsError, Result, ResultExt},
    full,
    json::JsonExt,
    kms::{DataKey, Grant},
    protocol::new_uuid,
    settings::{Settings, adopted},
};
use role::{FunctionToken, hide_token, not_assumable};

const LATEST: &str = "$LATEST";
/// The time from one cold start to the next.
const WARM_MS: u64 = 5 * MINUTE_MS;

/// The record of one version of a function, stored under its qualified ARN.
#[derive(Serialize, Deserialize)]
struct Version {
    /// `None` if there are neither variables nor a customer managed key.
    data_key: Option<DataKey>,
    /// `None` under `aws/lambda`.
    grant: Option<Grant>,
    /// The grantee. `None` stands for the service, as in the grants of 0.3.0.
    #[serde(default)]
    grantee: Option<FunctionToken>,
    /// Changes with each update, which causes a cold start.
    revision: String,
}

pub(super) fn route(call: &mut Call) {
    let segments: Vec<&str> = call
        .head
        .uri
        .path()
        .trim_matches('/')
        .split('/')
        .skip(1)
        .collect();
    let operation = match (call.head.method.as_str(), segments.as_slice()) {
        ("POST", ["functions"]) => "CreateFunction",
        ("GET", ["functions"]) => "ListFunctions",
        ("GET", ["functions", _]) => "GetFunction",
        ("DELETE", ["functions", _]) => "DeleteFunction",
        ("GET", ["functions", _, "configuration"]) => "GetFunctionConfiguration",
        ("PUT", ["functions", _, "configuration"]) => "UpdateFunctionConfiguration",
        ("PUT", ["functions", _, "code"]) => "UpdateFunctionCode",
        ("POST", ["functions", _, "versions"]) => "PublishVersion",
        ("GET", ["functions", _, "versions"]) => "ListVersionsByFunction",
        ("POST", ["functions", _, "invocations"]) => "Invoke",
        ("POST", ["functions", _, "response-streaming-invocations"]) => "InvokeWithResponseStream",
        (method, ["functions", _, resource, ..] | [resource, ..]) => {
            &format!("{method} {resource}")
        }
        (method, []) => method,
    };
    call.operation = operation.to_owned();
}

pub(super) async fn handle(call: &Call) -> Reply {
    let context = &call.context;
    let named = percent::decode_lossy(call.head.uri.path().split('/').nth(3).unwrap_or_default());
    let (name, qualifier) = split_name(&named);
    let qualifier = qualifier.or(call.form.non_empty("Qualifier"));
    if call.operation.starts_with("Invoke") {
        if !refresh(context, name).await.map_kms(invocation_error)? {
            call.unchecked_read()?;
        }
    } else if call.operation.starts_with("GetFunction")
        && !refresh(context, name).await.split_kms()?.unwrap_or(false)
    {
        call.unchecked_read()?;
    }
    let mut response = match call.operation() {
        "Invoke" | "InvokeWithResponseStream" => {
            return invoke(call, name, qualifier.unwrap_or(LATEST)).await;
        }
        "DeleteFunction" => return delete(call, name, qualifier).await,
        "CreateFunction" | "UpdateFunctionConfiguration" => configure(call, name).await?,
        "UpdateFunctionCode" | "PublishVersion" => {
            let response = call.exchange_json(&call.input()?).await?;
            start_revision(context, name, response.body()).await?;
            response
        }
        "GetFunction" | "GetFunctionConfiguration" | "ListFunctions" | "ListVersionsByFunction" => {
            call.exchange_json(&Value::Null).await?
        }
        _ => return call.forward_other(&[]).await,
    };
    let output = response.body_mut();
    show(call, output).await?;
    for member in ["Configuration", "Functions", "Versions"] {
        for configuration in output.items_mut(member) {
            show(call, configuration).await?;
        }
    }
    reply(response)
}

async fn configure(call: &Call, name: &str) -> Result<http::Response<Value>> {
    let context = &call.context;
    let input = call.input()?;
    let is_new = call.operation == "CreateFunction";
    let name = if is_new {
        split_name(input.text("FunctionName")).0
    } else {
        name
    };
    if !context.front.is_drop_in() {
        mirror_role(context, input.text("Role")).await?;
    }
    if !is_new {
        drop(refresh(context, name).await.split_kms()?);
    }
    let previous = load(context, name, LATEST)?.filter(|_| !is_new);
    let (role, forwarded) = with_role(context, name, &input, is_new).await?;
    let needs_new_grant = input.non_empty("Role").is_some()
        && previous
            .as_ref()
            .is_some_and(|it| it.grant.is_some() && it.grantee != role);
    let mut version = None;
    if is_new
        || needs_new_grant
        || input
            .get("KMSKeyArn")
            .or(input.get("Environment"))
            .is_some()
    {
        // Variables that are kept must be decrypted before they can get another key.
        if let Some(data_key) = previous.as_ref().and_then(|it| it.data_key.as_ref())
            && input.get("Environment").is_none()
        {
            context
                .kms()
                .decrypt(data_key)
                .await
                .map_kms(configuration_error)?;
        }
        let key = match input.get("KMSKeyArn") {
            Some(_) => input.non_empty("KMSKeyArn"),
            None => previous.as_ref().and_then(Version::customer_key),
        };
        let needs_key = key.is_some()
            || has_variables(&input)
            || previous.as_ref().is_some_and(|it| it.data_key.is_some());
        version = Some(match needs_key {
            true => encrypt(context, name, key, role)
                .await
                .map_kms(configuration_error)?,
            false => Version {
                data_key: None,
                grant: None,
                grantee: None,
                revision: new_uuid(),
            },
        });
    }
    let response = call.exchange_json(&forwarded).await;
    if let (Err(_), Some(version)) = (&response, &version) {
        version.retire_grant(context).await?;
    }
    let response = response?;
    let sets_key = version.is_some();
    if sets_key {
        replace(context, name, &record_name(context, name, LATEST), version).await?;
    }
    start_revision(context, name, response.body()).await?;
    if sets_key && let Some(settings) = settings(context, name).await? {
        settings
            .accept(context, own_key(context, name)?.as_deref())
            .await?;
    }
    Ok(response)
}

/// Returns the function's role if Lambda can assume it, and the request for the emulator.
async fn with_role(
    context: &Context,
    name: &str,
    input: &Value,
    is_new: bool,
) -> Result<(Option<FunctionToken>, Value)> {
    let mut current = match is_new {
        true => Value::Null,
        false => configuration(context, name, None)
            .await?
            .unwrap_or_default(),
    };
    let had_token = FunctionToken::injected_in(&current).is_some();
    hide_token(&mut current);
    let setting = |name| input.non_empty(name).unwrap_or(current.text(name));
    let Some(role) = FunctionToken::find(context, name, setting("Role")).await? else {
        return Ok((None, keep_variables(input, &current, had_token)));
    };
    let is_assumable = role.is_assumable(context).await?;
    // A stack would not know of the token, and other runtimes do not read it.
    let acts_as_role =
        (is_new || had_token || input.get("Role").or(input.get("Runtime")).is_some())
            && setting("Runtime").starts_with("python")
            && context.front.is_ministack().await?;
    let mut forwarded = keep_variables(input, &current, had_token || acts_as_role);
    if acts_as_role && !is_assumable {
        return Err(not_assumable(400));
    } else if acts_as_role {
        role.inject(&mut forwarded);
    }
    Ok((is_assumable.then_some(role), forwarded))
}

/// The token can be changed only together with the other variables.
fn keep_variables(input: &Value, current: &Value, changes_token: bool) -> Value {
    let mut forwarded = input.clone();
    if changes_token && input.get("Environment").is_none() {
        let variables = current
            .member("Environment")
            .member("Variables")
            .as_object();
        forwarded.set(
            "Environment",
            json!({ "Variables": variables.cloned().unwrap_or_default() }),
        );
    }
    forwarded
}

/// Updates the record of a function. Returns `false` if the function's key cannot be checked.
async fn refresh(context: &Context, name: &str) -> Result<bool> {
    let Some(settings) = settings(context, name).await? else {
        return Ok(true);
    };
    let own = own_key(context, name)?;
    if load(context, name, LATEST)?.is_none() || settings.replaces(context, own.as_deref())? {
        let key = settings.key.as_deref();
        let encrypted = encrypt(&context.as_root(), name, key, None).await;
        let Some(version) = adopted(context, key, encrypted).await? else {
            return Ok(false);
        };
        replace(
            context,
            name,
            &record_name(context, name, LATEST),
            Some(version),
        )
        .await?;
    }
    settings
        .accept(context, own_key(context, name)?.as_deref())
        .await
        .map(|()| true)
}

async fn configuration(
    context: &Context,
    name: &str,
    qualifier: Option<&str>,
) -> Result<Option<Value>> {
    let query = qualifier
        .map(|it| format!("?Qualifier={}", percent::encode(it)))
        .unwrap_or_default();
    let uri = format!(
        "{LAMBDA_PATH}/{}/configuration{query}",
        percent::encode(name)
    );
    let response = context
        .fetch(Request::get(uri), String::new())
        .await
        .optional()?;
    response.map(|it| parse_json(it.body())).transpose()
}

async fn settings(context: &Context, name: &str) -> Result<Option<Settings>> {
    let found = configuration(context, name, None).await?;
    found
        .map(|it| Settings::new(context, name, Value::Null, it.non_empty("KMSKeyArn")))
        .transpose()
}

fn own_key(context: &Context, name: &str) -> Result<Option<String>> {
    Ok(load(context, name, LATEST)?.and_then(|it| Some(it.grant?.key_arn)))
}

/// Copies the execution role to the emulator, which lacks it after a restart or a reset. If the
/// cluster has no such role, the emulator decides.
async fn mirror_role(context: &Context, arn: &str) -> Result<()> {
    let Some((_, name)) = arn.rsplit_once('/') else {
        return Ok(());
    };
    let iam = context.for_service("iam");
    let Some(role) = role::get_role(context, arn).await? else {
        return Ok(());
    };
    let trust = percent::decode_lossy(role.find_text("AssumeRolePolicyDocument"));
    let parameters = [
        ("RoleName", name),
        ("Path", role.find_text("Path")),
        ("AssumeRolePolicyDocument", &trust),
    ];
    iam.fetch_xml("CreateRole", &parameters)
        .await
        .optional()
        .map(drop)
}

async fn encrypt(
    context: &Context,
    name: &str,
    customer_key: Option<&str>,
    role: Option<FunctionToken>,
) -> Result<Version> {
    let plaintext: [u8; 32] = (&mut OsEntropy as &mut dyn Entropy).array();
    let pairs = json!({ "aws:lambda:FunctionArn": context.arn("function:", name) });
    let data_key = context
        .kms()
        .encrypt(
            customer_key.unwrap_or("alias/aws/lambda"),
            &STANDARD.encode(plaintext),
            pairs,
        )
        .await?;
    let grant = match (customer_key, &role) {
        (Some(_), Some(role)) => {
            let constraints = json!({ "EncryptionContextEquals": data_key.encryption_context });
            let kms = context.kms();
            let operations = ["Decrypt", "RetireGrant"];
            Some(
                kms.grant_to(
                    &role.session_arn(),
                    &data_key.key_arn,
                    constraints,
                    &operations,
                )
                .await?,
            )
        }
        (Some(_), None) => Some(context.kms().grant_decrypt(&data_key).await?),
        (None, _) => None,
    };
    Ok(Version {
        data_key: Some(data_key),
        grantee: role.filter(|_| grant.is_some()),
        grant,
        revision: new_uuid(),
    })
}

/// Makes the next invocation a cold start, and records the version that was published, if any.
async fn start_revision(context: &Context, name: &str, configuration: &Value) -> Result<()> {
    let store = context.store();
    store
        .update(&record_name(context, name, LATEST), |it: &mut Version| {
            it.revision = new_uuid()
        })
        .await?;
    store
        .put(
            &record_name(context, name, version_of(configuration)),
            &load(context, name, LATEST)?,
        )
        .await
}

async fn delete(call: &Call, name: &str, qualifier: Option<&str>) -> Reply {
    let context = &call.context;
    let response = call.exchange().await?;
    for (record, _) in versions(context, name)? {
        if qualifier.is_none_or(|it| record == record_name(context, name, it)) {
            replace(context, name, &record, None).await?;
        }
    }
    Ok(response.map(full))
}

/// Replaces the record of a version, and retires its grant unless another version shares it.
async fn replace(
    context: &Context,
    name: &str,
    record: &str,
    version: Option<Version>,
) -> Result<()> {
    let previous: Option<Version> = context.store().get(record)?;
    context.store().put(record, &version).await?;
    if let Some(previous) = previous
        && versions(context, name)?
            .iter()
            .all(|(_, it)| it.grant != previous.grant)
    {
        previous.retire_grant(context).await?;
    }
    Ok(())
}

async fn invoke(call: &Call, name: &str, qualifier: &str) -> Reply {
    let context = &call.context;
    let current = configuration(context, name, Some(qualifier))
        .await?
        .unwrap_or_default();
    let token = FunctionToken::injected_in(&current);
    if let Some(token) = &token
        && !token.is_assumable(context).await?
    {
        return Err(not_assumable(403));
    }
    let mut version = load(context, name, qualifier)?;
    if version.is_none() {
        let uri = format!(
            "{LAMBDA_PATH}/{}/aliases/{}",
            percent::encode(name),
            percent::encode(qualifier)
        );
        if let Some(alias) = context
            .fetch(Request::get(uri), String::new())
            .await
            .optional()?
        {
            version = load(
                context,
                name,
                parse_json(alias.body())?.text("FunctionVersion"),
            )?;
        }
    }
    match version {
        Some(Version {
            data_key: Some(data_key),
            grant: Some(_),
            grantee,
            revision,
        }) => {
            let (session, role_id) = match grantee {
                Some(role) => {
                    let session = role
                        .assume(context)
                        .await?
                        .ok_or_else(|| not_assumable(403))?;
                    // A recreated role has another id, which its grant does not name.
                    (Some(session), role.unique_id(context).await?)
                }
                None => (None, String::new()),
            };
            let kms = session
                .as_ref()
                .map_or(context.kms_as_grantee(), Context::kms);
            let cold_start = async { kms.decrypt(&data_key).await.map(drop) };
            context
                .cached(
                    format!("warm {revision} {qualifier} {role_id}"),
                    WARM_MS,
                    cold_start,
                )
                .await
                .map_kms(invocation_error)?;
        }
        Some(_) => {}
        None => call.unchecked_read()?,
    }
    let response = call.forward().await;
    if token.is_none() || role::may_bypass_front(call, &current) {
        context
            .front
            .count_unchecked("lambda:Invoke, whose own calls do not use its role");
    }
    response
}

/// Sets the key of a function's configuration, and hides variables that the caller cannot decrypt.
async fn show(call: &Call, configuration: &mut Value) -> Result<()> {
    hide_token(configuration);
    let context = &call.context;
    let Some(version) = load(
        context,
        split_name(configuration.text("FunctionName")).0,
        version_of(configuration),
    )?
    else {
        if has_variables(configuration) {
            call.unchecked_read()?;
        }
        return Ok(());
    };
    match version.customer_key() {
        Some(key) => configuration.set("KMSKeyArn", key),
        None => drop(configuration.remove("KMSKeyArn")),
    }
    if let Some(data_key) = version.data_key.filter(|_| has_variables(configuration))
        && let Err(error) = context.kms().decrypt(&data_key).await.split_kms()?
    {
        configuration.set(
            "Environment",
            json!({ "Error": { "ErrorCode": error.code, "Message": message("decrypt", &error) } }),
        );
    }
    Ok(())
}

impl Version {
    async fn retire_grant(&self, context: &Context) -> Result<()> {
        match (&self.grant, &self.grantee) {
            (Some(grant), Some(role)) => {
                // The role may be gone, or deny itself KMS. The grant's account can retire it too.
                for caller in role
                    .assume(context)
                    .await?
                    .into_iter()
                    .chain([context.as_root()])
                {
                    if caller.kms().retire(grant).await.split_kms()?.is_ok() {
                        return Ok(());
                    }
                }
                tracing::warn!(key = grant.key_arn, "cannot retire the grant of a function");
            }
            (Some(grant), None) => context.retire(grant).await,
            (None, _) => {}
        }
        Ok(())
    }

    fn customer_key(&self) -> Option<&str> {
        Some(&self.grant.as_ref()?.key_arn)
    }
}

fn load(context: &Context, name: &str, version: &str) -> Result<Option<Version>> {
    context.store().get(&record_name(context, name, version))
}

fn versions(context: &Context, name: &str) -> Result<Vec<(String, Version)>> {
    context.store().list(&record_name(context, name, ""))
}

fn record_name(context: &Context, name: &str, version: &str) -> String {
    format!("{}:{version}", context.arn("function:", name))
}

/// Splits a name or a full or partial ARN into the function's name and its qualifier.
fn split_name(text: &str) -> (&str, Option<&str>) {
    let text = text.split_once(":function:").map_or(text, |(_, rest)| rest);
    text.split_once(':')
        .map_or((text, None), |(name, qualifier)| (name, Some(qualifier)))
}

fn version_of(configuration: &Value) -> &str {
    configuration.non_empty("Version").unwrap_or(LATEST)
}

fn has_variables(configuration: &Value) -> bool {
    configuration
        .member("Environment")
        .member("Variables")
        .as_object()
        .is_some_and(|it| !it.is_empty())
}

fn configuration_error(error: &KmsError) -> Error {
    match error.problem() {
        KeyProblem::WrongType => Error::api(500, "ServiceException", message("encrypt", error)),
        _ => Error::client(
            "InvalidParameterValueException",
            message("configure access to", error),
        ),
    }
}

fn invocation_error(error: &KmsError) -> Error {
    let code = match error.problem() {
        KeyProblem::Denied => "KMSAccessDeniedException",
        KeyProblem::Disabled => "KMSDisabledException",
        KeyProblem::NotFound => "KMSNotFoundException",
        KeyProblem::WrongType | KeyProblem::InvalidState => "KMSInvalidStateException",
    };
    Error::api(502, code, message("decrypt", error))
}

fn message(action: &str, error: &KmsError) -> String {
    format!(
        "Lambda was unable to {action} your environment variables. \
         KMS Exception: {} KMS Message: {}",
        error.code, error.message
    )
}
