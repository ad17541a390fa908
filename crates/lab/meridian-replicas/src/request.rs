//! Sends a program's request to a Region, with the program's identity.

use kms_client::{
    AwsEnvironment, CallError, Client, Credentials, Endpoint, Service,
    service::{KMS, STS},
};
use kms_failover::outage::Obstacle;
use kms_types::{KeyArn, Region};
use meridian_local::{
    client::USER_AGENT,
    credentials::SECRET_ACCESS_KEY,
    key_use::{CallerId, KeyRequest, KeyUse, alias_in},
    layout::NodePlan,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    hash::{BuildHasher, RandomState},
    ops::ControlFlow,
    sync::LazyLock,
    time::Duration,
};

/// The nodes of a local cluster evaluate its requests as those of the caller that they name.
const IMPERSONATING_KEY_ID: &str = "meridian-data-check";
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// KMS has accepted the caller and the key. The signature or MAC is only a stand-in.
const ACCEPTED: [&str; 3] = [
    "DryRunOperationException",
    "KMSInvalidSignatureException",
    "KMSInvalidMacException",
];
/// Random, so that a digest cannot confirm a guess of its plaintext outside this process.
static DIGEST_KEY: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// One node of a Region of a local cluster.
#[derive(Clone)]
pub struct RegionAccess {
    /// The Region.
    pub region: Region,
    /// The node's API, or the gateway.
    pub endpoint: Endpoint,
    pub(crate) admin_address: String,
}

/// KMS's definite response to a Decrypt request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Decryption {
    /// A keyed digest of the plaintext, by which copies of the same data are recognized.
    Succeeded(u64),
    /// The error code.
    Refused(String),
}

/// KMS's definite response to any request.
pub(crate) enum Response<'a> {
    Served { output: Value, caller: &'a CallerId },
    Refused { code: String, caller: &'a CallerId },
}

type SendResult<'a> = Result<Response<'a>, CallError>;

impl RegionAccess {
    /// Sends requests straight to `node`.
    pub fn of_node(region: &Region, node: &NodePlan) -> Option<Self> {
        let url = format!("http://{}", node.api());
        Some(Self {
            region: region.clone(),
            endpoint: Endpoint::parse(&url, &AwsEnvironment::default()).ok()?,
            admin_address: node.cluster().to_string(),
        })
    }

    /// Decrypts the use's ciphertext here, by the program's name for the key or else by its ARN. It
    /// is enough that one of `callers` may do so.
    pub async fn decrypt(
        &self,
        used: &KeyUse,
        callers: &[CallerId],
    ) -> Result<Decryption, CallError> {
        let request = decryption(used);
        let mut response = self.send(&request, callers).await?;
        if let (Response::Refused { .. }, Some(by_arn)) =
            (&response, without_alias(&request, &used.key))
        {
            response = self.send(&by_arn, callers).await?;
        }
        Ok(match response {
            Response::Served { output, .. } => {
                Decryption::Succeeded(DIGEST_KEY.hash_one(output.get("Plaintext")))
            }
            Response::Refused { code, .. } => Decryption::Refused(code),
        })
    }

    /// Returns `true` if one of `callers` may repeat the request here.
    pub async fn serves(
        &self,
        request: &KeyRequest,
        callers: &[CallerId],
    ) -> Result<bool, CallError> {
        Ok(matches!(
            self.send(request, callers).await?,
            Response::Served { .. }
        ))
    }

    /// Returns the first success, or else the refusal of the first caller.
    pub(crate) async fn send<'a>(
        &self,
        request: &KeyRequest,
        callers: &'a [CallerId],
    ) -> SendResult<'a> {
        let input = self.input(request);
        let mut result = Err(CallError::no_region(&request.operation));
        for caller in callers {
            let client = self.client(&KMS, caller);
            let reply = client.call_once(&request.operation, &input, CALL_TIMEOUT);
            match merge_reply(result, caller, reply.await) {
                ControlFlow::Break(decided) => return decided,
                ControlFlow::Continue(so_far) => result = so_far,
            }
        }
        result
    }

    /// Returns the ARN of the user or the session.
    pub async fn caller_arn(&self, caller: &CallerId) -> Result<Option<String>, CallError> {
        let client = self.client(&STS, caller);
        let output: Value = client
            .call_once("GetCallerIdentity", &json!({}), CALL_TIMEOUT)
            .await?;
        Ok(output.get("Arn").and_then(Value::as_str).map(str::to_owned))
    }

    /// Puts this Region into ARNs, as a client does that fails over correctly.
    fn input(&self, request: &KeyRequest) -> Value {
        let members = request.parameters.as_object().into_iter().flatten();
        let members = members.map(|(name, value)| {
            let arn = value
                .as_str()
                .filter(|text| name.ends_with("KeyId") && text.starts_with("arn:"));
            let moved = arn.map(|arn| {
                let fields = arn.splitn(6, ':').enumerate();
                let fields =
                    fields.map(|(at, field)| if at == 3 { self.region.as_str() } else { field });
                Vec::from_iter(fields).join(":").into()
            });
            (name.as_str(), moved.unwrap_or_else(|| value.clone()))
        });
        // Only a plaintext is needed; a key pair, for example, would take seconds.
        let dry_run = (request.operation != "Decrypt").then_some(("DryRun", true.into()));
        members.chain(dry_run).collect()
    }

    fn client(&self, service: &'static Service, caller: &CallerId) -> Client {
        let environment = AwsEnvironment::of([
            ("AWS_ACCESS_KEY_ID", IMPERSONATING_KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY),
        ]);
        let client = Client::new(
            service,
            self.region.as_str(),
            self.endpoint.clone(),
            Credentials::new(environment),
        );
        let headers = [
            ("x-meridian-caller", Some(&caller.access_key_id)),
            ("x-meridian-caller-token", caller.session_token.as_ref()),
        ];
        let headers = headers
            .into_iter()
            .filter_map(|(name, text)| Some((name, text?.parse().ok()?)));
        headers.fold(
            client.with_user_agent(USER_AGENT),
            |client, (name, value)| client.with_header(name, value),
        )
    }
}

/// Returns the Decrypt request for the use's ciphertext, with the program's name for the key.
pub(crate) fn decryption(used: &KeyUse) -> KeyRequest {
    KeyRequest {
        operation: "Decrypt".to_owned(),
        parameters: json!({
            "KeyId": used.key_name,
            "CiphertextBlob": used.ciphertext,
            "EncryptionContext": used.context,
            "EncryptionAlgorithm": used.algorithm,
        }),
    }
}

/// Returns the request with the key's ARN, if it has an alias.
pub(crate) fn without_alias(request: &KeyRequest, key: &KeyArn) -> Option<KeyRequest> {
    let mut by_arn = request.clone();
    let name = by_arn.parameters.get_mut("KeyId")?;
    alias_in(name.as_str()?)?;
    *name = key.to_string().into();
    Some(by_arn)
}

/// Adds one caller's reply to the result of the earlier callers. Breaks if the result is final.
fn merge_reply<'a>(
    earlier: SendResult<'a>,
    caller: &'a CallerId,
    reply: Result<Value, CallError>,
) -> ControlFlow<SendResult<'a>, SendResult<'a>> {
    let served = |output| ControlFlow::Break(Ok(Response::Served { output, caller }));
    match reply {
        Ok(output) => served(output),
        Err(CallError::Refused { code, .. }) if ACCEPTED.contains(&code.as_str()) => {
            served(Value::Null)
        }
        Err(CallError::Refused { code, .. }) if Obstacle::of_error(&code).is_some() => {
            ControlFlow::Continue(earlier.or(Ok(Response::Refused { code, caller })))
        }
        Err(error) if error.is_retryable() => ControlFlow::Break(Err(error)),
        // A session that has ended says nothing about the program's later ones.
        Err(error) => ControlFlow::Continue(earlier.or(Err(error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "arn:aws:kms:us-east-1:111122223333:key/mrk-1234abcd12ab34cd56ef1234567890ab";
    const ALIAS: &str = "arn:aws:kms:us-east-1:111122223333:alias/us-east-1";

    fn request(operation: &str, parameters: Value) -> KeyRequest {
        KeyRequest {
            operation: operation.into(),
            parameters,
        }
    }

    #[test]
    fn only_the_region_of_key_arns_moves_and_only_decrypt_is_no_dry_run() {
        let survivor = RegionAccess {
            region: "eu-west-1".parse().unwrap(),
            endpoint: Endpoint::parse("http://127.0.0.1:1", &AwsEnvironment::default()).unwrap(),
            admin_address: String::new(),
        };
        let moved = |arn: &str| arn.replace(":us-east-1:", ":eu-west-1:");
        let role = "arn:aws:iam::111122223333:role/app";
        for (name, value, moved) in [
            ("KeyId", KEY, &*moved(KEY)),
            ("SourceKeyId", ALIAS, &moved(ALIAS)),
            ("KeyId", "alias/us-east-1", "alias/us-east-1"),
            ("GranteePrincipal", role, role),
        ] {
            let input = |operation| survivor.input(&request(operation, json!({ name: value })));
            assert_eq!(input("Decrypt"), json!({ name: moved }));
            assert_eq!(input("Sign"), json!({ name: moved, "DryRun": true }));
        }
    }

    #[test]
    fn only_an_alias_is_replaced_by_the_arn() {
        let sign = |key: Value| request("Sign", json!({ "KeyId": key, "MessageType": "RAW" }));
        let replaced = |key| without_alias(&sign(key), &KEY.parse().unwrap());
        assert_eq!(replaced("alias/app".into()), Some(sign(KEY.into())));
        assert_eq!(replaced(ALIAS.into()), Some(sign(KEY.into())));
        assert_eq!(replaced(KEY.into()), None);
        assert_eq!(replaced(Value::Null), None);
    }

    #[test]
    fn a_success_wins_over_the_first_refusal_which_wins_over_an_ended_session() {
        let reply = |code: &str| match code {
            "Ok" => Ok(Value::Null),
            _ => Err(CallError::Refused {
                service: "KMS",
                region: String::new(),
                operation: String::new(),
                status: 400,
                code: format!("{code}Exception"),
                message: String::new(),
                is_retryable: code == "Throttling",
            }),
        };
        let callers = ["first", "second"].map(|id| CallerId {
            access_key_id: id.into(),
            session_token: None,
        });
        for (codes, expected) in [
            (["Ok", "Throttling"], "first served"),
            (["AccessDenied", "Ok"], "second served"),
            (["ExpiredToken", "DryRunOperation"], "second served"),
            (["KMSInvalidSignature", "Ok"], "first served"),
            (["AccessDenied", "Disabled"], "first refused"),
            (["AccessDenied", "ExpiredToken"], "first refused"),
            (["ExpiredToken", "Disabled"], "second refused"),
            (["ExpiredToken", "ExpiredToken"], "failed"),
            // The second caller might have been served, so the refusal is no verdict.
            (["AccessDenied", "Throttling"], "retry"),
        ] {
            let (ControlFlow::Break(result) | ControlFlow::Continue(result)) =
                callers.iter().zip(codes).try_fold(
                    Err(CallError::no_region("Sign")),
                    |earlier, (caller, code)| merge_reply(earlier, caller, reply(code)),
                );
            let found = match result {
                Ok(Response::Served { caller, .. }) => format!("{} served", caller.access_key_id),
                Ok(Response::Refused { caller, .. }) => format!("{} refused", caller.access_key_id),
                Err(error) if error.is_retryable() => "retry".into(),
                Err(_) => "failed".into(),
            };
            assert_eq!(found, expected, "{codes:?}");
        }
    }
}
