//! Lambda: the encryption of environment variables.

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
    xml::Element,
};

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
        // Neither emulator gives a function the credentials of its role.
        context
            .front
            .count_unchecked("lambda:Invoke, whose own calls do not use its role");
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
    let mut version = None;
    if is_new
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
            true => encrypt(context, name, key)
                .await
                .map_kms(configuration_error)?,
            false => Version {
                data_key: None,
                grant: None,
                revision: new_uuid(),
            },
        });
    }
    let response = call.exchange_json(&input).await;
    let response = context
        .retire_on_error(version.as_ref().and_then(|it| it.grant.as_ref()), response)
        .await?;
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

/// Updates the record of a function. Returns `false` if the function's key cannot be checked.
async fn refresh(context: &Context, name: &str) -> Result<bool> {
    let Some(settings) = settings(context, name).await? else {
        return Ok(true);
    };
    let own = own_key(context, name)?;
    if load(context, name, LATEST)?.is_none() || settings.replaces(context, own.as_deref())? {
        let Some(version) =
            adopted(encrypt(&context.as_root(), name, settings.key.as_deref()).await)?
        else {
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

async fn settings(context: &Context, name: &str) -> Result<Option<Settings>> {
    let uri = format!("{LAMBDA_PATH}/{}/configuration", percent::encode(name));
    let Some(response) = context
        .fetch(Request::get(uri), String::new())
        .await
        .optional()?
    else {
        return Ok(None);
    };
    Settings::new(
        context,
        name,
        Value::Null,
        parse_json(response.body())?.non_empty("KMSKeyArn"),
    )
    .map(Some)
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
    let found = iam
        .call_as_root("GetRole", &json!({ "RoleName": name }))
        .await;
    let Some(role) = found.unless_absent()? else {
        return Ok(());
    };
    let role = Element::parse(&role)?;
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

async fn encrypt(context: &Context, name: &str, customer_key: Option<&str>) -> Result<Version> {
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
    let grant = match customer_key {
        Some(_) => Some(context.kms().grant_decrypt(&data_key).await?),
        None => None,
    };
    Ok(Version {
        data_key: Some(data_key),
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
    if let Some(grant) = previous.and_then(|it| it.grant)
        && versions(context, name)?
            .iter()
            .all(|(_, it)| it.grant.as_ref() != Some(&grant))
    {
        context.retire(&grant).await;
    }
    Ok(())
}

async fn invoke(call: &Call, name: &str, qualifier: &str) -> Reply {
    let context = &call.context;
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
            revision,
        }) => {
            let cold_start = async { context.kms_as_grantee().decrypt(&data_key).await.map(drop) };
            context
                .cached(format!("warm {revision} {qualifier}"), WARM_MS, cold_start)
                .await
                .map_kms(invocation_error)?;
        }
        Some(_) => {}
        None => call.unchecked_read()?,
    }
    call.forward().await
}

/// Sets the key of a function's configuration, and hides variables that the caller cannot decrypt.
async fn show(call: &Call, configuration: &mut Value) -> Result<()> {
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
