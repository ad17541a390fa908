//! The caller that the console acts as: an IAM identity with an access key, like any client. Every
//! call is signed, authorized and recorded; none is tried twice.

use kms_client::{
    AwsEnvironment, CallError, Client, ClientError, Credentials, Endpoint, KeyMetadata, Service,
    service::{CLOUDTRAIL, IAM, KMS, STS},
};
use kms_os::{error::explain, system::Clock};
use kms_types::{Region, Timestamp, percent};
use serde_json::{Value, json};
use std::{collections::BTreeMap, time::Duration};

/// For pages: somebody waits.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);

/// Who calls, and where.
pub struct Caller {
    endpoint: Endpoint,
    /// Regions that are elsewhere.
    others: BTreeMap<Region, Endpoint>,
    credentials: Credentials,
    clock: Clock,
}

/// A call without a result, as AWS's own programs show it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub(crate) struct Refusal {
    /// For example `AccessDeniedException`.
    pub(crate) code: String,
    /// Its words.
    pub(crate) message: String,
}

/// The code of a [`Refusal`] that came from nobody.
const SILENCE: &str = "NoAnswer";
/// By which audit records tell this page's calls from those of applications.
pub(crate) const USER_AGENT: &str = concat!("meridian-console/", env!("CARGO_PKG_VERSION"));

impl Refusal {
    /// Nobody has judged the call.
    pub(crate) fn is_silence(&self) -> bool {
        self.code == SILENCE
    }

    /// Describes the failure of a change, which may have taken effect if nobody has refused it.
    pub(crate) fn outcome(&self) -> String {
        match self.is_silence() {
            true => format!("It is unknown whether this was done: {}", self.message),
            false => self.to_string(),
        }
    }
}

impl Caller {
    /// Calls the address of all Regions with the access key that the environment names.
    pub fn new(
        endpoint: &str,
        environment: AwsEnvironment,
        clock: Clock,
    ) -> Result<Self, ClientError> {
        Ok(Self {
            endpoint: Endpoint::parse(endpoint, &environment)?,
            others: BTreeMap::new(),
            credentials: Credentials::new(environment),
            clock,
        })
    }

    /// Calls one Region at an address of its own.
    pub fn with(
        mut self,
        region: Region,
        endpoint: &str,
        environment: &AwsEnvironment,
    ) -> Result<Self, ClientError> {
        self.others
            .insert(region, Endpoint::parse(endpoint, environment)?);
        Ok(self)
    }

    pub(crate) fn endpoint(&self, region: &Region) -> &Endpoint {
        self.others.get(region).unwrap_or(&self.endpoint)
    }

    /// The time now, by the clock that signs.
    pub(crate) fn now(&self) -> Timestamp {
        (self.clock)()
    }

    /// Calls an operation of KMS, and waits for it as long as a person would.
    pub(crate) async fn kms(
        &self,
        region: &Region,
        operation: &str,
        body: Value,
    ) -> Result<Value, Refusal> {
        self.kms_within(PATIENCE, region, operation, body).await
    }

    /// Calls an operation of KMS.
    pub(crate) async fn kms_within(
        &self,
        limit: Duration,
        region: &Region,
        operation: &str,
        body: Value,
    ) -> Result<Value, Refusal> {
        self.call(&KMS, region, operation, body, limit).await
    }

    /// Asks for calls on record.
    pub(crate) async fn lookup_events(
        &self,
        region: &Region,
        body: Value,
    ) -> Result<Value, Refusal> {
        // The server itself waits ten seconds for a silent node.
        self.call(&CLOUDTRAIL, region, "LookupEvents", body, 2 * PATIENCE)
            .await
    }

    pub(crate) async fn role_arn(&self, region: &Region, name: &str) -> Result<String, Refusal> {
        let input = json!({ "RoleName": name });
        let role = self.call(&IAM, region, "GetRole", input, PATIENCE).await?;
        Ok(text(&role, "/Role/Arn"))
    }

    /// The text of an identity policy, by the name that an explanation gives it.
    pub(crate) async fn identity_policy(
        &self,
        region: &Region,
        name: &str,
    ) -> Result<String, Refusal> {
        let iam = |action, input| self.call(&IAM, region, action, input, PATIENCE);
        let document = match inline_policy(name) {
            Some((action, input)) => text(&iam(action, input).await?, "/PolicyDocument"),
            None => {
                let policy = iam("GetPolicy", json!({ "PolicyArn": name })).await?;
                let version = text(&policy, "/Policy/DefaultVersionId");
                let input = json!({ "PolicyArn": name, "VersionId": version });
                text(
                    &iam("GetPolicyVersion", input).await?,
                    "/PolicyVersion/Document",
                )
            }
        };
        Ok(percent::decode_lossy(&document))
    }

    /// The ARN that this caller has.
    pub(crate) async fn own_name(&self, region: &Region) -> Result<String, Refusal> {
        let caller = self.call(&STS, region, "GetCallerIdentity", json!({}), PATIENCE);
        Ok(text(&caller.await?, "/Arn"))
    }

    async fn call(
        &self,
        service: &'static Service,
        region: &Region,
        operation: &str,
        input: Value,
        limit: Duration,
    ) -> Result<Value, Refusal> {
        let endpoint = self.endpoint(region).clone();
        let client = Client::new(service, region.as_str(), endpoint, self.credentials.clone())
            .with_clock(self.clock.clone())
            .with_user_agent(USER_AGENT);
        let result = client.call_once(operation, &input, limit).await;
        result.map_err(|error| match error {
            CallError::Refused { code, message, .. } => Refusal { code, message },
            error => Refusal {
                code: SILENCE.into(),
                message: explain(&error),
            },
        })
    }
}

/// Parses a response of DescribeKey or CreateKey.
pub(crate) fn key_metadata(response: Value) -> Result<KeyMetadata, Refusal> {
    KeyMetadata::parse(&response).map_err(|error| Refusal {
        code: "InvalidResponse".into(),
        message: error.to_string(),
    })
}

/// How to ask for `inline policy NAME of user OWNER`.
fn inline_policy(name: &str) -> Option<(&'static str, Value)> {
    let (policy, owner) = name.strip_prefix("inline policy ")?.rsplit_once(" of ")?;
    let (kind, owner) = owner.split_once(' ')?;
    let (action, member) = match kind {
        "user" => ("GetUserPolicy", "UserName"),
        "role" => ("GetRolePolicy", "RoleName"),
        "group" => ("GetGroupPolicy", "GroupName"),
        _ => return None,
    };
    Some((action, json!({ member: owner, "PolicyName": policy })))
}

fn text(value: &Value, pointer: &str) -> String {
    let text = value.pointer(pointer).and_then(Value::as_str);
    text.unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_is_asked_for_by_the_name_that_explanations_give_it() {
        let request = inline_policy("inline policy own of it of user ann").unwrap();
        let input = json!({ "UserName": "ann", "PolicyName": "own of it" });
        assert_eq!(request, ("GetUserPolicy", input));
        assert!(inline_policy("arn:aws:iam::1:policy/own").is_none());
        assert_eq!(
            percent::decode_lossy("%7B%22a%22%3A%20%22b+c%22%7D"),
            "{\"a\": \"b+c\"}"
        );
    }
}
