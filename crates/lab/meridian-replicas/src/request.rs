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
    ) -> Result<Response<'a>, CallError> {
        let input = self.input(request);
        let mut result = Err(CallError::no_region(&request.operation));
        for caller in callers {
            let client = self.client(&KMS, caller);
            match client
                .call_once(&request.operation, &input, CALL_TIMEOUT)
                .await
            {
                Ok(output) => return Ok(Response::Served { output, caller }),
                Err(CallError::Refused { code, .. }) if ACCEPTED.contains(&code.as_str()) => {
                    return Ok(Response::Served {
                        output: Value::Null,
                        caller,
                    });
                }
                Err(CallError::Refused { code, .. }) if Obstacle::of_error(&code).is_some() => {
                    result = result.or(Ok(Response::Refused { code, caller }));
                }
                Err(error) if error.is_retryable() => return Err(error),
                // A session that has ended says nothing about the program's later ones.
                Err(error) => result = result.or(Err(error)),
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
