//! Lets a function's code act as its execution role.
//!
//! MiniStack gives every function its account's access key, and overwrites a function's own. But
//! botocore also takes a session token from a variable that MiniStack leaves alone. The front puts
//! the function's name and role there, and exchanges that token for a session in each request.

use kms_types::{Region, percent};
use serde_json::{Value, json};
use std::sync::{Arc, atomic::Ordering::Relaxed};

use crate::{
    Call, Front,
    cache::MINUTE_MS,
    context::{Caller, Context, arn_account},
    error::{Error, Result, ResultExt},
    headers::HeadersExt,
    json::JsonExt,
    placeholders::is_issued_key,
    shared::trust::UNREADABLE,
    xml::Element,
};

const VARIABLE: &str = "AWS_SECURITY_TOKEN";
const PREFIX: &str = "meridian-function;";
/// The prefix of the cached sessions, which each IAM change removes.
pub(crate) const SESSIONS: &str = "function session ";
const SESSION_MS: u64 = 5 * MINUTE_MS;

/// A function with its role.
#[derive(Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct FunctionToken {
    function_arn: String,
    role_arn: String,
}

impl FunctionToken {
    /// An issued access key has an identity of its own, whatever token comes with it.
    pub(crate) fn of(key_id: &str, token: Option<&str>) -> Option<Self> {
        Self::parse(token.filter(|_| !is_issued_key(key_id))?)
    }

    /// Returns the token that a function's configuration has.
    pub(super) fn injected_in(configuration: &Value) -> Option<Self> {
        Self::parse(
            configuration
                .member("Environment")
                .member("Variables")
                .text(VARIABLE),
        )
    }

    fn parse(text: &str) -> Option<Self> {
        let (function_arn, role_arn) = text.strip_prefix(PREFIX)?.split_once(';')?;
        Some(Self {
            function_arn: function_arn.to_owned(),
            role_arn: role_arn.to_owned(),
        })
    }

    /// Returns `None` unless the cluster has the role, and knows whom it trusts.
    pub(super) async fn find(context: &Context, name: &str, role: &str) -> Result<Option<Self>> {
        if arn_account(role) != Some(context.account) {
            return Ok(None);
        }
        let Some(found) = get_role(context, role).await? else {
            return Ok(None);
        };
        let trust = percent::decode_lossy(found.find_text("AssumeRolePolicyDocument"));
        Ok((!trust.contains(UNREADABLE)).then(|| Self {
            function_arn: context.arn("function:", name),
            role_arn: found.text("GetRoleResult/Role/Arn").to_owned(),
        }))
    }

    pub(super) async fn unique_id(&self, context: &Context) -> Result<String> {
        let role = get_role(context, &self.role_arn).await?.unwrap_or_default();
        Ok(role.find_text("RoleId").to_owned())
    }

    fn function_name(&self) -> &str {
        self.function_arn.rsplit(':').next().unwrap_or_default()
    }

    /// Returns the principal of the function's grant.
    pub(super) fn session_arn(&self) -> String {
        let account = self.role_arn.split(':').nth(4).unwrap_or_default();
        let role = self.role_arn.rsplit('/').next().unwrap_or_default();
        format!(
            "arn:aws:sts::{account}:assumed-role/{role}/{}",
            self.session_name()
        )
    }

    /// A session's name has at least two characters.
    fn session_name(&self) -> String {
        format!("{:_<2}", self.function_name())
    }

    /// Returns `context` with the role's session as its caller, or `None` if STS refuses Lambda.
    pub(super) async fn assume(&self, context: &Context) -> Result<Option<Context>> {
        let lambda = context.for_service("lambda");
        let assume = async {
            lambda.await_identities().await?;
            lambda
                .assume_role(&self.role_arn, &self.session_name(), &self.function_arn)
                .await
        };
        let name = format!(
            "{SESSIONS}{} {} {}",
            context.region, self.function_arn, self.role_arn
        );
        let caller: Option<Caller> = context
            .cached(name, SESSION_MS, assume)
            .await
            .split_kms()?
            .ok();
        Ok(caller.map(|it| Context {
            caller: Some(it),
            ..context.clone()
        }))
    }

    /// Asks a Region that is already there, because a drop-in adds one only for a key.
    pub(super) async fn is_assumable(&self, context: &Context) -> Result<bool> {
        let present = context
            .in_region(context.front.present(&context.region).as_str())
            .await?;
        Ok(self.assume(&present).await?.is_some())
    }

    /// Returns the context of a request that the function's code has sent.
    pub(crate) async fn context(
        &self,
        front: &Arc<Front>,
        service: &str,
        region: &Region,
    ) -> Result<Context> {
        front.has_seen_function.store(true, Relaxed);
        let account = arn_account(&self.function_arn).ok_or_else(|| not_assumable(403))?;
        let context = Context::background(front, service, region, account).await?;
        self.assume(&context)
            .await?
            .ok_or_else(|| not_assumable(403))
    }

    /// Adds the token to a request's `Environment`, unless the user has set that variable.
    pub(super) fn inject(&self, input: &mut Value) {
        let mut variables = input
            .member("Environment")
            .member("Variables")
            .as_object()
            .cloned()
            .unwrap_or_default();
        let token = format!("{PREFIX}{};{}", self.function_arn, self.role_arn);
        variables.entry(VARIABLE).or_insert(token.into());
        input.set("Environment", json!({ "Variables": variables }));
    }
}

impl Context {
    /// Gives a verified request its function's role, if it has such a token. Only the account's
    /// root can name one, because it could also create that function.
    pub(crate) async fn with_function_role(self) -> Result<Self> {
        let caller = self
            .caller
            .as_ref()
            .filter(|it| it.access_key_id == self.account.to_string());
        let token =
            caller.and_then(|it| FunctionToken::of(&it.access_key_id, it.session_token.as_deref()));
        match token.filter(|it| arn_account(&it.function_arn) == Some(self.account)) {
            Some(token) => {
                token
                    .context(&self.front, &self.service, &self.region)
                    .await
            }
            None => Ok(self),
        }
    }
}

/// Whether the function's requests may miss the front, which then cannot check them.
pub(super) fn may_bypass_front(call: &Call, configuration: &Value) -> bool {
    let front = &call.context.front;
    let port = |url: &str| {
        url.trim_end_matches('/')
            .rsplit(':')
            .next()
            .map(str::to_owned)
    };
    let own_port = call.head.headers.text("host").and_then(port);
    let mut variables = configuration
        .member("Environment")
        .member("Variables")
        .as_object()
        .into_iter()
        .flatten();
    !front.settings.is_own_emulator && !front.has_seen_function.load(Relaxed)
        || variables.any(|(name, url)| {
            name.starts_with("AWS_ENDPOINT_URL") && url.as_str().and_then(port) != own_port
        })
}

/// Returns the cluster's role with the name in this ARN.
pub(super) async fn get_role(context: &Context, arn: &str) -> Result<Option<Element>> {
    let input = json!({ "RoleName": arn.rsplit('/').next() });
    let found = context
        .for_service("iam")
        .call_as_root("GetRole", &input)
        .await;
    found
        .unless_absent()?
        .map(|it| Element::parse(&it))
        .transpose()
}

/// Removes the token from a function's configuration.
pub(super) fn hide_token(configuration: &mut Value) {
    if FunctionToken::injected_in(configuration).is_some()
        && let Some(Value::Object(variables)) = configuration.pointer_mut("/Environment/Variables")
        && variables.remove(VARIABLE).is_some()
        && variables.is_empty()
    {
        configuration.remove("Environment");
    }
}

pub(super) fn not_assumable(status: u16) -> Error {
    let code = if status == 403 {
        "AccessDeniedException"
    } else {
        "InvalidParameterValueException"
    };
    Error::api(
        status,
        code,
        "The role defined for the function cannot be assumed by Lambda.",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_leaves_no_trace_and_never_replaces_the_users_variable() {
        let token = FunctionToken {
            function_arn: "arn:aws:lambda:us-east-1:000000000000:function:f".into(),
            role_arn: "arn:aws:iam::000000000000:role/team/a,b".into(),
        };
        assert_eq!(
            token.session_arn(),
            "arn:aws:sts::000000000000:assumed-role/a,b/f_"
        );
        for (variables, is_injected) in [(None, true), (Some("A"), true), (Some(VARIABLE), false)] {
            let own = variables.map_or(
                json!({}),
                |it| json!({ "Environment": { "Variables": { it: "1" } } }),
            );
            let mut sent = own.clone();
            token.inject(&mut sent);
            let found = FunctionToken::injected_in(&sent);
            assert_eq!(
                found.map(|it| it.role_arn),
                is_injected.then(|| token.role_arn.clone())
            );
            hide_token(&mut sent);
            assert_eq!(sent, own);
        }
    }
}
