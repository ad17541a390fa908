//! Sends IAM changes to both the cluster and the emulator.
//!
//! Under `--drop-in` the client gets the emulator's response, while its copy of IAM is exact.
//! Otherwise it gets the cluster's, unless the cluster lacks the action or an AWS managed policy.

use bytes::Bytes;
use http::{Request, Response};
use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::{
    IDS, Relay, access_keys, adoption, iam_copy, in_time, inventory, is_read, refusal, trust,
    with_body,
};
use crate::{
    ADMINISTRATOR_ID,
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
pub(super) const AWS_POLICY: &str = "::aws:policy/";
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
    let mut whole = form.clone();
    whole.add_encoded(relay.head.uri.query().unwrap_or_default().as_bytes());
    let is_iam = context.service == "iam";
    // If the copy cannot be made, the cluster serves the request or gives the reason.
    let is_copied = is_iam && in_time(adoption::copy_iam(context, true)).await.is_ok();
    // The emulator's EC2 needs them, and KMS does not.
    let action = whole.text("Action");
    if is_iam && action.contains("InstanceProfile") && !EMPTY_LISTS.contains(&action) {
        return emulator_only(context, &whole).await;
    }
    let may_ask_emulator = is_iam && relay.front.is_drop_in() && !is_about_caller(relay, &form);
    let prefers_emulator =
        may_ask_emulator && is_copied && iam_copy::is_exact_for(context, action)?;
    // The cluster authorizes every caller but the administrator.
    if prefers_emulator && relay.is_by_administrator() {
        return match emulator_first(context, &whole).await {
            // The emulator may lack the action, or an AWS managed policy.
            Err(Error::Emulator(theirs)) if theirs.status() == 404 || is_unimplemented(&theirs) => {
                let ours = send_to_cluster(relay, context, &whole).await?;
                if !ours.status().is_success() {
                    return Ok(*theirs);
                }
                if is_change(context, &whole) {
                    iam_copy::note_difference(context, action).await?;
                }
                Ok(ours)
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
        // A stack's access keys are the emulator's.
        Some("NoSuchEntity")
            if prefers_emulator
                || names_aws_policy
                || may_ask_emulator
                    && action.contains("AccessKey")
                    && action != "CreateAccessKey" =>
        {
            return emulator_first(context, &form).await;
        }
        Some("MalformedPolicyDocument")
            if may_ask_emulator
                && relay.is_by_administrator()
                && trust::member(action).is_some() =>
        {
            return emulator_first(context, &form).await;
        }
        None if is_change(context, &form) => {
            if let Err(error) = in_time(repeat_in_emulator(context, &form, ours.body())).await {
                // The owner has made the change, and lists it from now on. Emulators often lack an
                // action or an AWS managed policy, which is no reason for a report.
                if !matches!(&error, Error::Emulator(it) if it.status() == 404 || is_unimplemented(it))
                {
                    context
                        .front
                        .note_unshared(&format!("iam:{action}"), &error);
                }
                iam_copy::note_difference(context, action).await?;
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
    // then refuses the deletion, its copy is no longer exact.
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
    let body = shown(context, form.text("Action"), ours.body())?;
    Ok(with_body(ours, body))
}

/// Removes the front's own entities from a response of the cluster.
pub(super) fn shown(context: &Context, action: &str, body: &[u8]) -> Result<String> {
    let copies = format!("::{}:policy{COPIES}", context.account);
    let body = String::from_utf8_lossy(body).replace(&copies, AWS_POLICY);
    if !["GetAccountAuthorizationDetails", "ListUsers"].contains(&action) {
        return Ok(body);
    }
    let mut document = Element::parse(body.as_bytes())?;
    for name in ["UserDetailList", "Users"] {
        for list in document.find_all_mut(name) {
            // The users that mark the end of a replication are named by their ids.
            list.children.retain(|user| {
                let id = user.text("UserId");
                !id.starts_with(ADMINISTRATOR_ID) && id != user.text("UserName")
            });
        }
    }
    Ok(document.to_string())
}

async fn emulator_first(context: &Context, form: &Form) -> Result<Response<Bytes>> {
    let theirs = forward(context, form).await?;
    if !is_change(context, form) {
        return Ok(theirs);
    }
    let action = form.text("Action");
    let is_absent = |it: &Result<_>| matches!(it, Err(Error::Kms(it)) if it.code == "NoSuchEntity");
    let mut repeated = repeat_in_cluster(context, form, theirs.body()).await;
    // The cluster enforces nothing about what it lacks, such as a stack's access key.
    let is_removal = ["Delete", "Detach", "Remove", "Untag", "UpdateAccessKey"]
        .iter()
        .any(|verb| action.starts_with(verb));
    if is_absent(&repeated) && is_removal {
        return Ok(theirs);
    } else if is_absent(&repeated) && iam_copy::is_exact_for(context, action)? {
        adoption::adopt_additions(context).await;
        repeated = repeat_in_cluster(context, form, theirs.body()).await;
    }
    match repeated {
        Ok(body) => {
            note_dropped_boundary(context, form, theirs.body()).await?;
            Ok(match body {
                Some(body) => with_body(theirs, body),
                None => theirs,
            })
        }
        Err(Error::Kms(error)) if error.code == "InvalidAction" => Ok(theirs),
        Err(error) => {
            iam_copy::note_difference(context, action).await?;
            if let Err(error) = in_time(iam_copy::rebuild(context, Some(form))).await {
                tracing::warn!(action, %error, "cannot undo a refused change in the emulator");
            }
            Err::<_, Error>(error)
                .map_kms(|it| Error::api(status_of(&it.code), &it.code, &it.message))
        }
    }
}

/// moto ignores the boundary of a new user.
async fn note_dropped_boundary(context: &Context, form: &Form, theirs: &[u8]) -> Result<()> {
    let action = form.text("Action");
    let is_dropped = action.starts_with("Create")
        && form.has("PermissionsBoundary")
        && Element::parse(theirs)?
            .find_all("PermissionsBoundary")
            .is_empty();
    match is_dropped {
        true => iam_copy::note_difference(context, action).await,
        false => Ok(()),
    }
}

/// [IAM:model]
fn status_of(code: &str) -> u16 {
    match code {
        "AccessDenied" => 403,
        "NoSuchEntity" => 404,
        "DeleteConflict" | "EntityAlreadyExists" | "LimitExceeded" => 409,
        _ => 400,
    }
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
        theirs => note_dropped_boundary(context, form, theirs?.body()).await,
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
