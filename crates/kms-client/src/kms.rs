use bytes::Bytes;
use http::{HeaderValue, Request, header};
use http_body_util::Full;
use kms_os::system::Clock;
use kms_sigv4::{PathForm, SERVICE, SigningContext, sign_request};
use kms_types::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{io, sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

use crate::{
    AccessKeys, AwsEnvironment, ClientError, Credentials, Endpoint, Response, aws_domain,
    endpoint::read_body, profiles::Profiles,
};

/// Before each attempt.
const PAUSES: [Duration; 4] = [
    Duration::ZERO,
    Duration::from_millis(200),
    Duration::from_millis(800),
    Duration::from_secs(2),
];

/// KMS in one Region.
pub struct Kms {
    region: String,
    endpoint: Endpoint,
    credentials: Arc<Credentials>,
    clock: Clock,
}

/// A call without a result.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// Nobody answered.
    #[error("KMS in {region} at `{endpoint}` does not answer")]
    Unreachable {
        /// The Region.
        region: String,
        /// The endpoint.
        endpoint: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// KMS refused the call.
    #[error("KMS in {region} refuses {operation}: {code}{}", after_colon(message))]
    Refused {
        /// The Region.
        region: String,
        /// What was asked.
        operation: &'static str,
        /// For example `AccessDeniedException`.
        code: String,
        /// Its words.
        message: String,
        /// The next attempt may go better, or another Region's.
        passes: bool,
    },
    /// It could not even be asked.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl CallError {
    /// True when the same may be asked again, here or elsewhere: nobody has judged the call.
    pub fn passes(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Refused { passes, .. } => *passes,
            Self::Client(_) => false,
        }
    }

    /// There was nobody to ask.
    pub fn nobody(operation: &'static str) -> Self {
        Self::Client(ClientError::Settings(format!(
            "no Region to ask for {operation}"
        )))
    }
}

fn after_colon(message: &str) -> String {
    match message {
        "" => String::new(),
        text => format!(": {text}"),
    }
}

impl Kms {
    /// The address of AWS's own KMS.
    pub fn at_aws(region: &str) -> String {
        format!("https://kms.{region}.{}", aws_domain(region))
    }

    /// At `endpoint`, or where the environment or the profile says, or at AWS.
    pub fn open(
        region: &str,
        endpoint: Option<&str>,
        environment: &AwsEnvironment,
        credentials: Arc<Credentials>,
        clock: Clock,
    ) -> Result<Self, ClientError> {
        // The Region becomes part of a host name, and may come from a file's header.
        if region.is_empty()
            || !region
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || c == '-')
        {
            let message = format!("{region:?} is not the name of a Region");
            return Err(ClientError::Settings(message));
        }
        let named = [
            "AWS_ENDPOINT_URL_KMS",
            "AWS_KMS_ENDPOINT",
            "AWS_ENDPOINT_URL",
        ];
        let endpoint = match endpoint.or_else(|| environment.first(&named)) {
            Some(endpoint) => endpoint.to_owned(),
            None => Profiles::read(environment)?
                .kms_endpoint()
                .map_or_else(|| Self::at_aws(region), str::to_owned),
        };
        Ok(Self {
            region: region.to_owned(),
            endpoint: Endpoint::parse(&endpoint, environment)?,
            credentials,
            clock,
        })
    }

    /// Calls an operation by its name, again where that may help: what KMS does here is the same
    /// when it is done twice.
    pub async fn call<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        body: &Value,
    ) -> Result<T, CallError> {
        let mut last = CallError::nobody(operation);
        for pause in PAUSES {
            sleep(pause).await;
            match self.attempt(operation, body).await {
                Err(error) if error.passes() => last = error,
                done => return done,
            }
        }
        Err(last)
    }

    /// Calls an operation once, for who has another Region to ask.
    pub async fn call_once<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        body: &Value,
        limit: Duration,
    ) -> Result<T, CallError> {
        match timeout(limit, self.attempt(operation, body)).await {
            Ok(done) => done,
            Err(late) => Err(self.unreachable(late.into())),
        }
    }

    async fn attempt<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        body: &Value,
    ) -> Result<T, CallError> {
        let exchange = self.prepare(operation, body).await?;
        let response = exchange.await.map_err(|error| self.unreachable(error))?;
        self.decode(operation, &response)
    }

    /// The Region that this client calls.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Signs a request. It is sent, once, when the returned future is polled.
    pub async fn prepare(
        &self,
        operation: &str,
        body: &Value,
    ) -> Result<impl Future<Output = io::Result<Response>> + Send + use<>, ClientError> {
        let request = self.request(operation, body).await?;
        let region = self.region.clone();
        let endpoint = self.endpoint.clone();
        Ok(async move {
            let response = endpoint.exchange(request).await?;
            Ok(Response {
                region,
                status: response.status(),
                headers: response.headers().clone(),
                body: read_body(response).await?,
            })
        })
    }

    /// Converts a response of this Region into the operation's result or error.
    pub fn decode<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        response: &Response,
    ) -> Result<T, CallError> {
        let Some(error) = response.error() else {
            return serde_json::from_slice(&response.body)
                .map_err(|error| self.unreachable(io::Error::other(error)));
        };
        Err(CallError::Refused {
            region: self.region.clone(),
            operation,
            code: error.code,
            message: error.message,
            passes: response.is_retryable(),
        })
    }

    async fn request(
        &self,
        operation: &str,
        body: &Value,
    ) -> Result<Request<Full<Bytes>>, ClientError> {
        let time = (self.clock)();
        let keys = self.credentials.current(time).await?;
        let target = format!("TrentService.{operation}");
        let body = Bytes::from(body.to_string());
        signed_call(&self.endpoint, &self.region, target, body, &keys, time)
            .map_err(|error| ClientError::Settings(error.to_string()))
    }

    fn unreachable(&self, source: io::Error) -> CallError {
        CallError::Unreachable {
            region: self.region.clone(),
            endpoint: self.endpoint.to_string(),
            source,
        }
    }
}

/// A call of KMS for one Region, as it is sent to `endpoint`. `target` is the value of
/// `X-Amz-Target`.
pub fn signed_call(
    endpoint: &Endpoint,
    region: &str,
    target: impl TryInto<HeaderValue, Error: Into<http::Error>>,
    body: Bytes,
    keys: &AccessKeys,
    time: Timestamp,
) -> io::Result<Request<Full<Bytes>>> {
    let mut request = Request::post("/")
        .header(header::HOST, endpoint.authority())
        .header(header::CONTENT_TYPE, "application/x-amz-json-1.1")
        .header("x-amz-target", target)
        .body(body)
        .map_err(io::Error::other)?;
    if let Some(token) = &keys.session_token {
        let token = HeaderValue::from_str(token).map_err(io::Error::other)?;
        request.headers_mut().insert("x-amz-security-token", token);
    }
    let context = SigningContext {
        region: region.to_owned(),
        service: SERVICE.into(),
        time,
        path_form: PathForm::Normalized,
    };
    sign_request(&mut request, &keys.access_key_id, &keys.secret, &context)
        .map_err(io::Error::other)?;
    Ok(request.map(Full::new))
}
