//! Sends IAM changes to both the cluster and the emulator.
//!
//! Under `--drop-in` the client gets the emulator's response. Otherwise it gets the cluster's,
//! unless the cluster lacks the action or an AWS managed policy.

use bytes::Bytes;
use http::{Request, Response};
use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::{IDS, Relay, access_keys, in_time, inventory, is_read, refusal, trust, with_body};
use crate::{
    context::{Caller, Context, api_version, arn_account},
    error::{Error, Result, ResultExt},
    form::Form,
    json::JsonExt,
    placeholders::is_from_web_page,
    protocol::FORM_TYPE,
    services::lambda::role::SESSIONS,
    xml::Element,
};

const SAML_LOGIN: &str = "AssumeRoleWithSAML";
const AWS_POLICY: &str = "::aws:policy/";
/// The path of the cluster's copies of the AWS managed policies that it lacks.
const COPIES: &str = "/aws-managed-copy/";
const POLICY_PARAMETERS: [&str; 2] = ["PolicyArn", "PermissionsBoundary"];
/// The cluster responds to these with empty lists.
const EMPTY_LISTS: [&str; 2] = ["ListAccountAliases", "ListInstanceProfilesForRole"];
/// Terraform calls these before it deletes a user. If an emulator lacks one, its list is empty.
const CREDENTIAL_LISTS: [(&str, &str); 3] = [
    (
        "ListServiceSpecificCredentials",
        "ServiceSpecificCredentials",
    ),
    ("ListSigningCertificates", "Certificates"),
    ("ListSSHPublicKeys", "SSHPublicKeys"),
];

pub(super) async fn relay(relay: &Relay<'_>) -> Result<Response<Bytes>> {
    let Some(context) = &relay.context().await else {
        return relay.send().await;
    };
    let mut form = Form::default();
    form.add_encoded(&relay.body);
    let prefers_emulator =
        context.service == "iam" && relay.front.is_drop_in() && !is_about_caller(relay, &form);
    // The cluster authorizes every caller but the administrator.
    if prefers_emulator && relay.is_by_administrator() {
        form.add_encoded(relay.head.uri.query().unwrap_or_default().as_bytes());
        return match emulator_first(context, &form).await {
            // The cluster outlasts a restart of the emulator, and its snapshot a reset.
            Err(Error::Emulator(theirs)) if theirs.status() == 404 => {
                let ours = send_to_cluster(relay, context, &form).await?;
                Ok(if ours.status().is_success() {
                    ours
                } else {
                    *theirs
                })
            }
            result => result,
        };
    }
    if is_deletion_in_use(context, &form).await?
        && let Some(caller) = relay.caller()
    {
        return refuse_deletion(context, &caller, form).await;
    }
    let ours = send_to_cluster(relay, context, &form).await?;
    // The emulator must get exactly the request that the cluster has authorized.
    let pairs = relay
        .body
        .split(|byte| *byte == b'&')
        .filter(|it| !it.is_empty());
    let names: BTreeSet<_> = form.pairs("").into_iter().map(|(name, _)| name).collect();
    if form.text("Version") != api_version(&context.service) || names.len() != pairs.count() {
        return Ok(ours);
    }
    let action = form.text("Action");
    let names_aws_policy = !is_about_caller(relay, &form)
        && POLICY_PARAMETERS
            .iter()
            .any(|it| form.text(it).contains(AWS_POLICY));
    match refusal(&ours).as_ref().map(|it| it.code.as_str()) {
        Some("InvalidAction") => return emulator_only(context, &form).await,
        Some("NoSuchEntity") if prefers_emulator || names_aws_policy => {
            return emulator_first(context, &form).await;
        }
        None if is_change(context, &form) => {
            if let Err(error) = in_time(repeat_in_emulator(context, &form, ours.body())).await {
                relay.front.note_unshared(&format!("iam:{action}"), &error);
            }
        }
        None if prefers_emulator || EMPTY_LISTS.contains(&action) => {
            return Ok(in_time(forward(context, &form)).await.unwrap_or(ours));
        }
        _ => {}
    }
    Ok(ours)
}

/// SDKs do not sign AssumeRoleWithSAML. Its access keys work only under `--drop-in`.
pub(super) async fn relay_unsigned(relay: &Relay<'_>) -> Result<Response<Bytes>> {
    let mut form = Form::default();
    form.add_encoded(&relay.body);
    let is_login = form.text("Action") == SAML_LOGIN
        && relay.front.is_drop_in()
        && !is_from_web_page(&relay.head.headers);
    match arn_account(form.text("RoleArn")).filter(|_| is_login) {
        Some(account) => {
            let context = Context::new(
                &relay.front,
                "sts",
                &relay.front.settings.default_region,
                account,
            );
            emulator_only(&context, &form).await
        }
        None => relay.send().await,
    }
}

/// Serves an action that the cluster lacks.
async fn emulator_only(context: &Context, form: &Form) -> Result<Response<Bytes>> {
    let theirs = forward(context, form).await?;
    if form.text("Action") == SAML_LOGIN {
        context.front.count_unchecked("sts:AssumeRoleWithSAML");
    }
    access_keys::note_session(context, form.text("RoleArn"), theirs.body()).await?;
    Ok(theirs)
}

/// Only the emulator has instance profiles and login profiles, which block a deletion on AWS.
async fn is_deletion_in_use(context: &Context, form: &Form) -> Result<bool> {
    let (name, query, dependent) = match form.text("Action") {
        "DeleteRole" => (
            "RoleName",
            "ListInstanceProfilesForRole",
            "InstanceProfileName",
        ),
        "DeleteUser" => ("UserName", "GetLoginProfile", "UserName"),
        _ => return Ok(false),
    };
    let query = Form::new(&[
        ("Action", query),
        ("Version", api_version("iam")),
        (name, form.text(name)),
    ]);
    // The query fails if there is no such entity. If it fails for another reason and the emulator
    // then refuses the deletion, that counts as a change that was not shared.
    let Ok(response) = in_time(forward(context, &query)).await else {
        return Ok(false);
    };
    let found = Element::parse(response.body())?;
    Ok(!found.find_text(dependent).is_empty())
}

/// The cluster gives the refusal, so that it first authorizes the caller, and audits the call.
async fn refuse_deletion(
    context: &Context,
    caller: &Caller,
    mut form: Form,
) -> Result<Response<Bytes>> {
    form.set("MeridianInUse", "true");
    let request = caller.delegate(
        Request::post("/").header("content-type", FORM_TYPE),
        context,
    );
    let body = form.to_string();
    context.await_identities().await?;
    context
        .front
        .call_cluster(&context.region, "iam", "iam.amazonaws.com", request, body)
        .await
}

async fn send_to_cluster(
    relay: &Relay<'_>,
    context: &Context,
    form: &Form,
) -> Result<Response<Bytes>> {
    let ours = relay.send().await?;
    if ours.status().is_success() && is_change(context, form) {
        context.note_iam_change().await;
    }
    let copies = format!("::{}:policy{COPIES}", context.account);
    let body = String::from_utf8_lossy(ours.body()).replace(&copies, AWS_POLICY);
    Ok(with_body(ours, body))
}

async fn emulator_first(context: &Context, form: &Form) -> Result<Response<Bytes>> {
    let theirs = forward(context, form).await?;
    if is_change(context, form) {
        match repeat_in_cluster(context, form, theirs.body())
            .await
            .split_kms()?
        {
            Ok(Some(body)) => return Ok(with_body(theirs, body)),
            Ok(None) => {}
            Err(error) if error.code == "InvalidAction" => {}
            // The older entity would otherwise keep its permissions unnoticed.
            Err(error) if error.code == "EntityAlreadyExists" => {
                return Err(Error::api(409, &error.code, &error.message));
            }
            Err(error) => context
                .front
                .note_unshared(&format!("iam:{}", form.text("Action")), &Error::Kms(error)),
        }
    }
    Ok(theirs)
}

fn is_change(context: &Context, form: &Form) -> bool {
    context.service == "iam" && !is_read(form.text("Action"))
}

/// The emulator sees neither who calls, nor when an access key is used.
fn is_about_caller(relay: &Relay<'_>, form: &Form) -> bool {
    let action = form.text("Action");
    !form.has("UserName")
        && (action.contains("AccessKey") || action == "GetUser" && !relay.is_by_administrator())
}

async fn forward(context: &Context, form: &Form) -> Result<Response<Bytes>> {
    let request = Request::post("/").header("content-type", FORM_TYPE);
    let body = context.front.translate(form.to_string().as_bytes(), true)?;
    let translated = |response: Response<Bytes>| {
        let body = context.front.translate(response.body(), false);
        body.map(|body| with_body(response, body))
    };
    let list = CREDENTIAL_LISTS
        .iter()
        .find(|(action, _)| *action == form.text("Action"));
    match context.fetch(request, body).await {
        Err(Error::Emulator(response))
            if let Some((action, list)) = list
                && is_unimplemented(&response) =>
        {
            let result = Element::new(
                &format!("{action}Result"),
                &[(list, ""), ("IsTruncated", "false")],
            );
            Ok(Response::new(
                format!("<{action}Response>{result}</{action}Response>").into(),
            ))
        }
        Err(Error::Emulator(response)) => Err(Error::Emulator(Box::new(translated(*response)?))),
        response => translated(response?),
    }
}

/// moto responds to an action that it lacks with 500.
fn is_unimplemented(response: &Response<Bytes>) -> bool {
    response.status() == 500 || refusal(response).is_some_and(|it| it.code == "InvalidAction")
}

async fn repeat_in_emulator(context: &Context, form: &Form, ours: &[u8]) -> Result<()> {
    match forward(context, form).await {
        Ok(theirs) if form.text("Action") == "CreateAccessKey" => {
            pair_access_keys(context, ours, theirs.body())
                .await
                .map(drop)
        }
        // A reset of the cluster alone leaves the emulator's entities in place.
        Err(Error::Emulator(response))
            if response.status() == 409 && form.text("Action").starts_with("Create") =>
        {
            Ok(())
        }
        result => result.map(drop),
    }
}

/// Returns another body for the client, if the emulator's does not hold.
async fn repeat_in_cluster(
    context: &Context,
    form: &Form,
    theirs: &[u8],
) -> Result<Option<String>> {
    let action = form.text("Action");
    let mut input: Value = form.pairs("").into_iter().collect();
    if let "CreateRole" | "CreateUser" = action {
        let member = action.replace("Create", "") + "Id";
        input.set("UniqueId", Element::parse(theirs)?.find_text(&member));
    }
    let ours = trust::change_iam(context, action, input).await?;
    if action != "CreateAccessKey" {
        return Ok(None);
    }
    pair_access_keys(context, &ours, theirs).await.map(Some)
}

/// Returns the emulator's response with the cluster's access key.
async fn pair_access_keys(context: &Context, ours: &[u8], theirs: &[u8]) -> Result<String> {
    let ours = Element::parse(ours)?;
    let mut theirs = Element::parse(theirs)?;
    let record = format!("{IDS}{}", ours.find_text("AccessKeyId"));
    context
        .store()
        .put(
            &record,
            &Some(theirs.find_text("AccessKeyId")).filter(|id| !id.is_empty()),
        )
        .await?;
    for name in ["AccessKeyId", "SecretAccessKey"] {
        theirs
            .find_all_mut(name)
            .into_iter()
            .for_each(|it| it.content = ours.find_text(name).to_owned());
    }
    Ok(theirs.to_string())
}

impl Context {
    /// Makes a change in the cluster that the emulator has already made.
    pub(crate) async fn change_iam(&self, action: &str, mut input: Value) -> Result<Bytes> {
        if !["AIDA", "AROA"]
            .iter()
            .any(|it| input.text("UniqueId").starts_with(it))
        {
            input.remove("UniqueId");
        }
        for name in POLICY_PARAMETERS {
            let policy = json!({ "PolicyArn": input.text(name) });
            if input.text(name).contains(AWS_POLICY)
                && self
                    .call_as_root("GetPolicy", &policy)
                    .await
                    .unless_absent()?
                    .is_none()
            {
                input.set(name, self.copy_aws_policy(input.text(name)).await?);
            }
        }
        let result = self.call_as_root(action, &input).await;
        if result.is_ok() {
            self.note_iam_change().await;
        }
        result
    }

    async fn note_iam_change(&self) {
        self.front.note_change();
        self.front.cache.remove_all(SESSIONS);
        self.front.drop_in.current_regions.lock().await.clear();
    }

    /// Copies the actions that the cluster evaluates, since the whole may exceed a policy's size.
    async fn copy_aws_policy(&self, arn: &str) -> Result<String> {
        let mut document: Value =
            serde_json::from_str(&inventory::policy_document(self, arn).await?)
                .map_err(Error::internal)?;
        let is_ours = |action: &Value| {
            ["kms:", "iam:", "sts:", "cloudtrail:", "*"]
                .iter()
                .any(|it| action.as_str().unwrap_or_default().starts_with(it))
        };
        // A policy needs a statement.
        let mut statements =
            vec![json!({ "Effect": "Allow", "Action": "sts:GetCallerIdentity", "Resource": "*" })];
        for statement in document.items_mut("Statement") {
            let is_kept = match statement.get_mut("Action") {
                Some(Value::Array(actions)) => {
                    actions.retain(is_ours);
                    !actions.is_empty()
                }
                action => action.is_none_or(|action| is_ours(action)),
            };
            statements.extend(is_kept.then(|| statement.take()));
        }
        document.set("Statement", statements);
        let resource = format!(
            "{COPIES}{}",
            arn.rsplit(AWS_POLICY).next().unwrap_or_default()
        );
        let (path, name) = resource.rsplit_once('/').unwrap_or_default();
        let input = json!({ "Path": format!("{path}/"), "PolicyName": name, "PolicyDocument": document.to_string() });
        match self
            .call_as_root("CreatePolicy", &input)
            .await
            .split_kms()?
        {
            Err(error) if error.code != "EntityAlreadyExists" => Err(Error::Kms(error)),
            _ => Ok(format!("arn:aws:iam::{}:policy{resource}", self.account)),
        }
    }
}
