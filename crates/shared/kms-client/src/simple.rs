//! KMS with a fixed access key and no retries, for drills, benchmarks and tests that count every
//! request.

use kms_os::{error::explain, system::Clock};
use kms_types::Region;
use serde_json::{Value, json};
use std::{io, time::Duration};

use crate::{
    AwsEnvironment, CallError, Client, Credentials, InvalidKeyMetadata, KeyMetadata, service::KMS,
};

/// A [`CallError`] as a status, a code and a message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{code} ({status}): {message}")]
pub struct CallFailure {
    /// The HTTP status; 0 without a response, in which case the outcome of a change is unknown.
    pub status: u16,
    /// The AWS error code, or `ConnectionError`, `Timeout`, `InvalidRequest` or `InvalidResponse`.
    pub code: String,
    /// The message of the service or of the transport.
    pub message: String,
}

impl From<CallError> for CallFailure {
    fn from(error: CallError) -> Self {
        let (status, code, message) = match error {
            CallError::Refused {
                status,
                code,
                message,
                ..
            } => (status, code, message),
            CallError::Unreachable { source, .. } => match source.kind() {
                io::ErrorKind::TimedOut => (0, "Timeout".into(), explain(&source)),
                _ => (0, "ConnectionError".into(), explain(&source)),
            },
            CallError::Client(error) => (400, "InvalidRequest".into(), explain(&error)),
        };
        Self {
            status,
            code,
            message,
        }
    }
}

impl From<InvalidKeyMetadata> for CallFailure {
    fn from(error: InvalidKeyMetadata) -> Self {
        Self {
            status: 200,
            code: "InvalidResponse".into(),
            message: error.to_string(),
        }
    }
}

/// A KMS client that sends each request once.
#[derive(Clone)]
pub struct KmsClient {
    client: Result<Client, CallFailure>,
    timeout: Duration,
}

impl KmsClient {
    /// Creates a client with a time limit of ten seconds. If `endpoint` is invalid, every call
    /// fails.
    pub fn new(endpoint: &str, region: &Region, (id, secret): (&str, &str), clock: Clock) -> Self {
        let environment =
            AwsEnvironment::of([("AWS_ACCESS_KEY_ID", id), ("AWS_SECRET_ACCESS_KEY", secret)]);
        let credentials = Credentials::new(environment.clone());
        let client = Client::open(
            &KMS,
            region.as_str(),
            Some(endpoint),
            &environment,
            credentials,
        );
        Self {
            client: client
                .map(|client| client.with_clock(clock))
                .map_err(|error| CallError::from(error).into()),
            timeout: Duration::from_secs(10),
        }
    }

    /// Replaces the time limit of a call.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the `User-Agent` header.
    #[must_use]
    pub fn with_user_agent(self, user_agent: &'static str) -> Self {
        Self {
            client: self.client.map(|client| client.with_user_agent(user_agent)),
            ..self
        }
    }

    /// Calls an operation by its API name. A response without a body is an empty object.
    pub async fn call(&self, operation: &str, input: Value) -> Result<Value, CallFailure> {
        let client = self.client.as_ref().map_err(CallFailure::clone)?;
        Ok(client.call_once(operation, &input, self.timeout).await?)
    }

    /// Calls DescribeKey with a key id, an alias or an ARN.
    pub async fn describe_key(&self, key: &str) -> Result<KeyMetadata, CallFailure> {
        let response = self.call("DescribeKey", json!({ "KeyId": key })).await?;
        Ok(KeyMetadata::parse(&response)?)
    }

    /// Calls CreateKey.
    pub async fn create_key(&self, input: Value) -> Result<KeyMetadata, CallFailure> {
        Ok(KeyMetadata::parse(&self.call("CreateKey", input).await?)?)
    }
}
