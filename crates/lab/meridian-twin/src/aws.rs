//! Calls AWS's services, or a local cluster, with JSON in and out whatever the protocol.

pub(crate) mod action;
pub(crate) mod credentials;
pub(crate) mod endpoints;
pub(crate) mod journal;
pub(crate) mod reader;

use kms_client::{AwsEnvironment, CallError, Credentials, Service, retry};
use kms_types::Region;
use serde_json::Value;
use std::{
    cell::RefCell,
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

use crate::Error;
use endpoints::Endpoints;

/// Stands for every 5xx.
const SERVER_ERROR: &str = "ServerError";
/// A read of an account makes thousands of requests, so it waits out longer throttling.
const EXTRA_PAUSES: [Duration; 2] = [Duration::from_secs(4); 2];

pub(crate) struct Client {
    environment: AwsEnvironment,
    endpoints: Endpoints,
    credentials: Credentials,
    /// By service and Region.
    clients: RefCell<BTreeMap<(&'static str, Region), kms_client::Client>>,
}

/// One call.
pub(crate) struct Question<'a> {
    pub(crate) service: &'static Service,
    pub(crate) region: &'a Region,
    pub(crate) action: &'a str,
    pub(crate) input: &'a Value,
}

impl Client {
    pub(crate) fn new(environment: AwsEnvironment) -> Self {
        Self {
            credentials: Credentials::new(environment.clone()),
            environment,
            endpoints: Endpoints::default(),
            clients: RefCell::default(),
        }
    }

    /// Sends a request with retries. `turn` is awaited before each attempt.
    pub(crate) async fn ask(
        &self,
        question: &Question<'_>,
        turn: impl AsyncFn(),
    ) -> Result<Value, Error> {
        let client = self.client(question.service, question.region)?;
        let pauses = [retry::PAUSES.as_slice(), &EXTRA_PAUSES].concat();
        let attempt = || async {
            turn().await;
            let result = client.attempt(question.action, question.input).await;
            result.map_err(|error| question.failed(error))
        };
        retry::with_retries(&pauses, is_transient, attempt).await
    }

    fn outside_aws(&self, service: &Service, region: &Region) -> Result<Option<String>, Error> {
        self.endpoints
            .outside_aws(service, region, &self.environment)
    }

    fn client(
        &self,
        service: &'static Service,
        region: &Region,
    ) -> Result<kms_client::Client, Error> {
        Ok(
            match self
                .clients
                .borrow_mut()
                .entry((service.name, region.clone()))
            {
                Entry::Occupied(known) => known.get().clone(),
                Entry::Vacant(new) => {
                    let credentials = self.credentials.clone();
                    let client = kms_client::Client::open(
                        service,
                        region.as_str(),
                        self.outside_aws(service, region)?.as_deref(),
                        &self.environment,
                        credentials,
                    )?;
                    new.insert(client).clone()
                }
            },
        )
    }
}

impl Question<'_> {
    fn failed(&self, error: CallError) -> Error {
        let action = format!("{}:{}", self.service.name, self.action);
        let region = self.region.clone();
        match error {
            CallError::Unreachable {
                endpoint, source, ..
            } => Error::Unreachable {
                action,
                region,
                endpoint,
                source,
            },
            CallError::Refused {
                status,
                code,
                message,
                ..
            } => Error::Refused {
                action,
                region,
                code: if status >= 500 {
                    SERVER_ERROR.to_owned()
                } else {
                    code
                },
                message,
            },
            CallError::Client(error) => error.into(),
        }
    }
}

fn is_transient(error: &Error) -> bool {
    matches!(error, Error::Unreachable { .. })
        || error.code() == SERVER_ERROR
        || retry::is_retryable(400, error.code())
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
