//! An IAM user's access key on a local cluster: creates it, deletes it and tries it.

use kms_client::{
    AwsEnvironment, CallError, CallFailure, Client, Credentials, KmsClient, Service,
    service::{IAM, STS},
};
use kms_os::system::now;
use kms_types::Region;
use meridian_local::{
    client::USER_AGENT,
    credentials::{ACCESS_KEY_ID, SECRET_ACCESS_KEY},
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::{collections::BTreeSet, fmt, sync::Arc, time::Duration};
use tokio::time::timeout;

/// Longer than the identity home waits for other Regions before it responds.
const IAM_TIMEOUT: Duration = Duration::from_secs(10);
const KMS_TIMEOUT: Duration = Duration::from_secs(3);

const POLICY_NAME: &str = "drill";

/// An access key that may do one action, and nothing else.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AccessKey {
    user_name: String,
    access_key_id: String,
    secret_access_key: String,
}

/// An IAM user that the drill must delete from a running cluster.
pub struct DrillUser {
    /// The client that has created it.
    pub iam: IamClient,
    /// Its access key.
    pub key: AccessKey,
}

/// An access key that the drill has deleted.
pub struct RevokedAccessKey {
    /// The key.
    pub key: AccessKey,
    /// The Regions that have refused it, and so must never accept it again.
    pub refused_in: BTreeSet<Region>,
}

/// What a Region does with a request under an access key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyResponse {
    /// It serves the request.
    Accepted,
    /// It does not know the access key.
    Refused,
    /// There is no response, or another error, whose code this is.
    Unknown(String),
}

/// Calls IAM as the account's root.
pub struct IamClient(Client);

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct CreateAccessKeyResult {
    access_key: AccessKey,
}

impl IamClient {
    /// Creates a client of the gateway, which sends its requests to the identity home.
    pub fn new(endpoint: &str, region: &Region) -> Result<Self, CallFailure> {
        Self::with_key(endpoint, region, (ACCESS_KEY_ID, SECRET_ACCESS_KEY))
    }

    /// The same for a cluster whose root has another access key.
    pub fn with_key(
        endpoint: &str,
        region: &Region,
        key: (&str, &str),
    ) -> Result<Self, CallFailure> {
        client(&IAM, endpoint, region, key).map(Self)
    }

    async fn call<T: DeserializeOwned>(
        &self,
        operation: &str,
        input: &Value,
    ) -> Result<T, CallFailure> {
        Ok(self.0.call_once(operation, input, IAM_TIMEOUT).await?)
    }

    /// Creates a user with an access key. Every call uses a new name, so it can be repeated.
    pub async fn create_user(&self, action: &str) -> Result<AccessKey, CallFailure> {
        let name = format!("meridian-drill-{:016x}", rand::random::<u64>());
        let user = json!({ "UserName": name });
        let statement = json!({ "Effect": "Allow", "Action": action, "Resource": "*" });
        let document = format!(r#"{{"Version": "2012-10-17", "Statement": [{statement}]}}"#);
        let policy =
            json!({ "UserName": name, "PolicyName": POLICY_NAME, "PolicyDocument": document });
        self.call::<Value>("CreateUser", &user).await?;
        self.call::<Value>("PutUserPolicy", &policy).await?;
        let created: CreateAccessKeyResult = self.call("CreateAccessKey", &user).await?;
        Ok(created.access_key)
    }

    /// Deletes what [`Self::create_user`] has created.
    pub async fn delete_user(&self, key: &AccessKey) -> Result<(), CallFailure> {
        self.delete(key).await?;
        let policy = json!({ "UserName": key.user_name, "PolicyName": POLICY_NAME });
        self.call::<Value>("DeleteUserPolicy", &policy).await?;
        self.call::<Value>("DeleteUser", &json!({ "UserName": key.user_name }))
            .await
            .map(drop)
    }

    /// Returns the ARN of the account's role of this name.
    pub async fn role_arn(&self, name: &str) -> Result<String, CallFailure> {
        let found: Value = self.call("GetRole", &json!({ "RoleName": name })).await?;
        let arn = found.pointer("/Role/Arn").and_then(Value::as_str);
        Ok(arn.unwrap_or_default().to_owned())
    }

    /// Returns `true` if the home has acknowledged the deletion as safe from any promotion.
    pub async fn delete(&self, key: &AccessKey) -> Result<bool, CallFailure> {
        const OPERATION: &str = "DeleteAccessKey";
        let input = json!({ "UserName": key.user_name, "AccessKeyId": key.access_key_id });
        let request = self.0.prepare(OPERATION, &input).await;
        let request = request.map_err(CallError::from)?;
        let Ok(Ok(response)) = timeout(IAM_TIMEOUT, request).await else {
            return Err(CallFailure {
                status: 0,
                code: "Timeout".to_owned(),
                message: format!("IAM did not respond to {OPERATION}"),
            });
        };
        // An earlier attempt has deleted it, and its response was lost.
        if response.error_code().as_deref() == Some("NoSuchEntity") {
            return Ok(false);
        }
        self.0.decode::<Value>(OPERATION, &response)?;
        let replication = response.headers.get("x-meridian-replication");
        Ok(replication.is_some_and(|value| value == "safe"))
    }
}

fn client(
    service: &'static Service,
    endpoint: &str,
    region: &Region,
    (id, secret): (&str, &str),
) -> Result<Client, CallFailure> {
    let environment =
        AwsEnvironment::of([("AWS_ACCESS_KEY_ID", id), ("AWS_SECRET_ACCESS_KEY", secret)]);
    let credentials = Credentials::new(environment.clone());
    let client = Client::open(
        service,
        region.as_str(),
        Some(endpoint),
        &environment,
        credentials,
    );
    Ok(client.map_err(CallError::from)?.with_user_agent(USER_AGENT))
}

impl AccessKey {
    /// Returns its id and its secret.
    pub fn credentials(&self) -> (&str, &str) {
        (&self.access_key_id, &self.secret_access_key)
    }

    /// Succeeds if its user may assume `role`.
    pub async fn assume(
        &self,
        endpoint: &str,
        region: &Region,
        role: &str,
    ) -> Result<(), CallFailure> {
        let input = json!({ "RoleArn": role, "RoleSessionName": "meridian-drill" });
        client(&STS, endpoint, region, self.credentials())?
            .call::<Value>("AssumeRole", &input)
            .await?;
        Ok(())
    }

    /// Sends one request under this key to `region`.
    pub async fn try_in(&self, endpoint: &str, region: &Region) -> KeyResponse {
        let client = KmsClient::new(endpoint, region, self.credentials(), Arc::new(now))
            .with_timeout(KMS_TIMEOUT)
            .with_user_agent(USER_AGENT);
        match client.call("ListKeys", json!({ "Limit": 1 })).await {
            Ok(_) => KeyResponse::Accepted,
            Err(error) if error.code == "UnrecognizedClientException" => KeyResponse::Refused,
            Err(error) => KeyResponse::Unknown(error.code),
        }
    }
}

impl fmt::Display for KeyResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Accepted => f.write_str("accepts"),
            Self::Refused => f.write_str("refuses"),
            Self::Unknown(code) => write!(f, "gives {code} for"),
        }
    }
}
