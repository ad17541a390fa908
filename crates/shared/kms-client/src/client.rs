//! Signed requests to a service that speaks the JSON or the Query protocol.

use bytes::Bytes;
use http::{HeaderValue, Request, header};
use http_body_util::Full;
use kms_os::system::{Clock, now};
use kms_sigv4::{PathForm, SigningContext};
use kms_types::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{io, sync::Arc, time::Duration};
use tokio::time::timeout;

use crate::{
    AccessKeys, AwsEnvironment, ClientError, Credentials, Endpoint, Response, Service,
    retry::{PAUSES, with_retries},
    service::{KMS, Protocol},
    settings::check_region,
};

/// A client of one service in one Region. Clones share connections and credentials.
#[derive(Clone)]
pub struct Client {
    service: &'static Service,
    region: String,
    endpoint: Endpoint,
    credentials: Credentials,
    clock: Clock,
    user_agent: Option<HeaderValue>,
    signed_headers: http::HeaderMap,
}

/// A request without a result.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// There was no valid response, so a change may or may not have been made.
    #[error("{service} in {region} at `{endpoint}` did not respond")]
    Unreachable {
        /// The name of the service.
        service: &'static str,
        /// The Region.
        region: String,
        /// The endpoint.
        endpoint: String,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The service responded with an error.
    #[error(
        "{service} in {region} rejected {operation}: {code}{}",
        after_colon(message)
    )]
    Refused {
        /// The name of the service.
        service: &'static str,
        /// The Region.
        region: String,
        /// The operation.
        operation: String,
        /// The HTTP status.
        status: u16,
        /// For example `AccessDeniedException`.
        code: String,
        /// The service's message.
        message: String,
        /// Whether another attempt, or another Region, may succeed.
        is_retryable: bool,
    },
    /// The request could not be built or signed.
    #[error(transparent)]
    Client(#[from] ClientError),
}

impl CallError {
    /// Returns `true` if the same request may succeed later or in another Region.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Refused { is_retryable, .. } => *is_retryable,
            Self::Client(_) => false,
        }
    }

    /// Returns `true` if KMS has refused the request for its rate, and so has not carried it out.
    pub fn is_throttled(&self) -> bool {
        matches!(self, Self::Refused { code, .. } if code == "ThrottlingException")
    }

    /// The error of an operation for which no Region is configured.
    pub fn no_region(operation: &str) -> Self {
        ClientError::Settings(format!("no Region is configured for {operation}")).into()
    }
}

fn after_colon(message: &str) -> String {
    match message {
        "" => String::new(),
        text => format!(": {text}"),
    }
}

impl Client {
    /// Creates a client that signs with the system clock.
    pub fn new(
        service: &'static Service,
        region: &str,
        endpoint: Endpoint,
        credentials: Credentials,
    ) -> Self {
        Self {
            service,
            region: region.to_owned(),
            endpoint,
            credentials,
            clock: Arc::new(now),
            user_agent: None,
            signed_headers: http::HeaderMap::new(),
        }
    }

    /// Creates a client for `endpoint`, or else for the endpoint that the environment selects.
    pub fn open(
        service: &'static Service,
        region: &str,
        endpoint: Option<&str>,
        environment: &AwsEnvironment,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        check_region(region)?;
        let url = match endpoint {
            Some(url) => url.to_owned(),
            None => environment.endpoint(service, region)?,
        };
        let endpoint = Endpoint::parse(&url, environment)?;
        Ok(Self::new(service, region, endpoint, credentials))
    }

    /// Replaces the clock that dates signatures.
    #[must_use]
    pub fn with_clock(self, clock: Clock) -> Self {
        Self { clock, ..self }
    }

    /// Sets the `User-Agent` header, which audit records show.
    #[must_use]
    pub fn with_user_agent(mut self, user_agent: &'static str) -> Self {
        self.user_agent = Some(HeaderValue::from_static(user_agent));
        self
    }

    /// Adds a header to every request, under its signature.
    #[must_use]
    pub fn with_header(mut self, name: &'static str, value: HeaderValue) -> Self {
        self.signed_headers.insert(name, value);
        self
    }

    /// The Region that this client calls.
    pub fn region(&self) -> &str {
        &self.region
    }

    /// Calls an operation with retries. It must be safe to carry out twice.
    pub async fn call<T: DeserializeOwned>(
        &self,
        operation: &str,
        input: &Value,
    ) -> Result<T, CallError> {
        with_retries(&PAUSES, CallError::is_retryable, || {
            self.attempt(operation, input)
        })
        .await
    }

    /// Calls an operation once, with a time limit.
    pub async fn call_once<T: DeserializeOwned>(
        &self,
        operation: &str,
        input: &Value,
        limit: Duration,
    ) -> Result<T, CallError> {
        let late = || {
            io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no response within {limit:?}"),
            )
        };
        let result = timeout(limit, Box::pin(self.attempt(operation, input))).await;
        result.unwrap_or_else(|_| Err(self.unreachable(late())))
    }

    /// Calls an operation once.
    pub async fn attempt<T: DeserializeOwned>(
        &self,
        operation: &str,
        input: &Value,
    ) -> Result<T, CallError> {
        let exchange = self.prepare(operation, input).await?;
        let response = exchange.await.map_err(|error| self.unreachable(error))?;
        self.decode(operation, &response)
    }

    /// Signs a request. It is sent, once, when the returned future is polled.
    pub async fn prepare(
        &self,
        operation: &str,
        input: &Value,
    ) -> Result<impl Future<Output = io::Result<Response>> + Send + use<>, ClientError> {
        let keys = self.credentials.current((self.clock)()).await?;
        let request = self.request(operation, input, &keys);
        let request = request.map_err(|error| ClientError::Settings(error.to_string()))?;
        let region = self.region.clone();
        let endpoint = self.endpoint.clone();
        Ok(async move { Response::read(region, endpoint.exchange(request).await?).await })
    }

    /// Converts a response of this Region into the operation's result or error.
    pub fn decode<T: DeserializeOwned>(
        &self,
        operation: &str,
        response: &Response,
    ) -> Result<T, CallError> {
        let Some(error) = response.error() else {
            return response.parse().map_err(|error| self.unreachable(error));
        };
        Err(CallError::Refused {
            service: self.service.title,
            region: self.region.clone(),
            operation: operation.to_owned(),
            status: response.status.as_u16(),
            code: error.code,
            message: error.message,
            is_retryable: response.is_retryable(),
        })
    }

    fn request(
        &self,
        operation: &str,
        input: &Value,
        keys: &AccessKeys,
    ) -> io::Result<Request<Full<Bytes>>> {
        let request = match self.service.protocol {
            Protocol::Json(prefix) => json_request(&self.endpoint, format!("{prefix}.{operation}"))
                .body(input.to_string()),
            Protocol::Query(version) => post(&self.endpoint, "application/x-www-form-urlencoded")
                .body(form(operation, version, input)),
            Protocol::Rest => return Err(io::ErrorKind::Unsupported.into()),
        };
        let mut request = request.map_err(io::Error::other)?.map(Bytes::from);
        request.headers_mut().extend(self.signed_headers.clone());
        keys.sign(
            &mut request,
            &context(self.service, &self.region, (self.clock)()),
        )?;
        let user_agent = self.user_agent.clone();
        request
            .headers_mut()
            .extend(user_agent.map(|value| (header::USER_AGENT, value)));
        Ok(request.map(Full::new))
    }

    fn unreachable(&self, source: io::Error) -> CallError {
        CallError::Unreachable {
            service: self.service.title,
            region: self.region.clone(),
            endpoint: self.endpoint.to_string(),
            source,
        }
    }
}

/// Signs a KMS request whose body is already encoded. `target` is the value of `X-Amz-Target`.
pub fn signed_call(
    endpoint: &Endpoint,
    region: &str,
    target: &HeaderValue,
    body: Bytes,
    keys: &AccessKeys,
    time: Timestamp,
) -> io::Result<Request<Full<Bytes>>> {
    let request = json_request(endpoint, target).body(body);
    let mut request = request.map_err(io::Error::other)?;
    keys.sign(&mut request, &context(&KMS, region, time))?;
    Ok(request.map(Full::new))
}

fn post(endpoint: &Endpoint, content_type: &'static str) -> http::request::Builder {
    Request::post(endpoint.path())
        .header(header::HOST, endpoint.authority())
        .header(header::CONTENT_TYPE, content_type)
}

fn json_request(
    endpoint: &Endpoint,
    target: impl TryInto<HeaderValue, Error: Into<http::Error>>,
) -> http::request::Builder {
    post(endpoint, "application/x-amz-json-1.1").header("x-amz-target", target)
}

/// Encodes the string members of `input`. Lists are members such as `Tags.member.1.Key`.
fn form(operation: &str, version: &str, input: &Value) -> String {
    let members = input.as_object().into_iter().flatten();
    form_urlencoded::Serializer::new(String::new())
        .append_pair("Action", operation)
        .append_pair("Version", version)
        .extend_pairs(members.filter_map(|(name, value)| Some((name, value.as_str()?))))
        .finish()
}

fn context(service: &Service, region: &str, time: Timestamp) -> SigningContext {
    SigningContext {
        region: region.to_owned(),
        service: service.name.to_owned(),
        time,
        path_form: PathForm::Normalized,
    }
}
