//! Signed calls of AWS's services, or of a local cluster, with JSON in and out whatever the
//! protocol.

pub(crate) mod action;
pub(crate) mod credentials;
pub(crate) mod journal;
pub(crate) mod reader;
mod xml;

use bytes::Bytes;
use http::{Request, StatusCode, header};
use http_body_util::Full;
use kms_client::{AccessKeys, AwsEnvironment, Credentials, Endpoint, read_text};
use kms_os::system::now;
use kms_sigv4::{PathForm, SigningContext, sign_request};
use kms_types::Region;
use serde_json::Value;
use std::{cell::RefCell, collections::BTreeMap, io, rc::Rc, time::Duration};

use crate::{Error, json::Lenient};
use action::{Protocol, Service};

const RETRY_PAUSES_MS: [u64; 5] = [200, 500, 1_000, 3_000, 8_000];
/// Stands for every 5xx.
const SERVER_ERROR: &str = "ServerError";

pub(crate) struct Client {
    environment: AwsEnvironment,
    credentials: Credentials,
    /// By address: making one reads all authorities that the system trusts.
    endpoints: RefCell<BTreeMap<String, Rc<Endpoint>>>,
}

/// One call.
pub(crate) struct Question<'a> {
    pub(crate) service: &'a Service,
    pub(crate) region: &'a Region,
    pub(crate) action: &'a str,
    pub(crate) input: &'a Value,
}

impl Client {
    pub(crate) fn new(environment: AwsEnvironment) -> Self {
        Self {
            credentials: Credentials::new(environment.clone()),
            environment,
            endpoints: RefCell::default(),
        }
    }

    /// Asks again where that may help. `turn` is awaited before each attempt.
    pub(crate) async fn ask(
        &self,
        question: &Question<'_>,
        turn: impl AsyncFn(),
    ) -> Result<Value, Error> {
        let mut pauses = RETRY_PAUSES_MS.into_iter();
        loop {
            turn().await;
            match (self.attempt(question).await, pauses.next()) {
                (Err(error), Some(pause)) if is_transient(&error) => {
                    tokio::time::sleep(Duration::from_millis(pause)).await
                }
                (answer, _) => return answer,
            }
        }
    }

    async fn attempt(&self, question: &Question<'_>) -> Result<Value, Error> {
        let endpoint = self.endpoint(question)?;
        let keys = self.credentials.current(now()).await?;
        let exchange = async {
            let answer = endpoint
                .exchange(question.signed(&endpoint, &keys)?)
                .await?;
            Ok((answer.status(), read_text(answer).await?))
        };
        let (status, text) = exchange.await.map_err(|source| Error::Unreachable {
            action: question.name(),
            region: question.region.clone(),
            endpoint: endpoint.to_string(),
            source,
        })?;
        question.answer(status, text.trim())
    }

    fn endpoint(&self, question: &Question<'_>) -> Result<Rc<Endpoint>, Error> {
        let Question {
            service, region, ..
        } = question;
        let named = self
            .environment
            .first(&[service.variable, "AWS_ENDPOINT_URL"]);
        let address = named.map_or_else(|| service.address(region), str::to_owned);
        if let Some(known) = self.endpoints.borrow().get(&address) {
            return Ok(known.clone());
        }
        let endpoint = Rc::new(Endpoint::parse(&address, &self.environment)?);
        self.endpoints
            .borrow_mut()
            .insert(address, endpoint.clone());
        Ok(endpoint)
    }
}

impl Question<'_> {
    fn name(&self) -> String {
        format!("{}:{}", self.service.name, self.action)
    }

    fn signed(&self, endpoint: &Endpoint, keys: &AccessKeys) -> io::Result<Request<Full<Bytes>>> {
        let mut head = Request::post("/").header(header::HOST, endpoint.authority());
        if let Some(token) = &keys.session_token {
            head = head.header("x-amz-security-token", token.as_str());
        }
        let request = match self.service.protocol {
            Protocol::Json { target } => head
                .header(header::CONTENT_TYPE, "application/x-amz-json-1.1")
                .header("x-amz-target", format!("{target}.{}", self.action))
                .body(self.input.to_string()),
            Protocol::Query { version } => head
                .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
                .body(self.form(version)),
        };
        let mut request = request.map_err(io::Error::other)?.map(Bytes::from);
        let context = SigningContext {
            region: self.region.to_string(),
            service: self.service.name.into(),
            time: now(),
            path_form: PathForm::Normalized,
        };
        sign_request(&mut request, &keys.access_key_id, &keys.secret, &context)
            .map_err(io::Error::other)?;
        Ok(request.map(Full::new))
    }

    fn form(&self, version: &str) -> String {
        form_urlencoded::Serializer::new(String::new())
            .append_pair("Action", self.action)
            .append_pair("Version", version)
            .extend_pairs(self.input.pairs())
            .finish()
    }

    fn answer(&self, status: StatusCode, text: &str) -> Result<Value, Error> {
        let body = match text.chars().next() {
            None => Some(Value::Null),
            Some('<') => xml::to_json(text),
            Some(_) => serde_json::from_str(text).ok(),
        };
        if status.is_success() {
            return body.ok_or_else(|| {
                Error::Answer(format!("that to {} is neither JSON nor XML", self.name()))
            });
        }
        let body = body.unwrap_or_default();
        let code = match status.is_server_error() {
            true => Some(SERVER_ERROR.to_owned()),
            false => body.optional("__type").or(body.optional("Code")),
        };
        let code = code.unwrap_or_else(|| status.to_string());
        Err(Error::Refused {
            action: self.name(),
            region: self.region.clone(),
            code: code.rsplit('#').next().unwrap_or_default().to_owned(),
            message: [body.text("message"), body.text("Message")].concat(),
        })
    }
}

fn is_transient(error: &Error) -> bool {
    const CODES: [&str; 4] = [
        SERVER_ERROR,
        "Throttling",
        "TooManyRequests",
        "RequestLimitExceeded",
    ];
    matches!(error, Error::Unreachable { .. })
        || CODES.iter().any(|code| error.code().starts_with(code))
}

/// Turns a refusal that will stay one into a value. A session that has ended or a service that is
/// busy is none: taking it for one would leave holes in the twin.
pub(crate) fn or_refusal<T>(answer: Result<T, Error>) -> Result<Result<T, Error>, Error> {
    match answer {
        Err(error) if is_transient(&error) || error.code().contains("Expired") => Err(error),
        Ok(_) | Err(Error::Refused { .. }) => Ok(answer),
        Err(error) => Err(error),
    }
}
