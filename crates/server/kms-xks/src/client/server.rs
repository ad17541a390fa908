//! One address of a proxy: connections that are kept, and a time limit for each request.

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use kms_client::Endpoint;
use kms_ops::key_stores::StoreFault;
use std::{
    error::Error,
    io,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use crate::{ErrorName, MOST_BODY_BYTES, messages::ErrorResponse};

/// A fault, and what the log says about it.
type Failure = (StoreFault, String);

pub(super) struct Server {
    endpoint: Endpoint,
    timeout: Duration,
    /// The last request has left a connection in the pool.
    has_connection: AtomicBool,
}

impl Server {
    pub(super) fn new(endpoint: Endpoint, timeout: Duration) -> Self {
        Self {
            endpoint,
            timeout,
            has_connection: AtomicBool::new(false),
        }
    }

    /// The body of a success.
    pub(super) async fn exchange(
        &self,
        request: &Request<Bytes>,
        request_id: &str,
    ) -> Result<Bytes, StoreFault> {
        let outcome = tokio::time::timeout(self.timeout, self.send(request)).await;
        let outcome = outcome.unwrap_or_else(|_| {
            // A firewall that has forgotten this connection has forgotten the others.
            self.drop_connections();
            Err((StoreFault::TimedOut, format!("{:?}", self.timeout)))
        });
        outcome.map_err(|(fault, said)| {
            // What a proxy says is for its operator, never for the caller [XKS].
            tracing::warn!(
                address = self.endpoint.address(),
                request_id,
                said,
                "{fault}"
            );
            fault
        })
    }

    async fn send(&self, request: &Request<Bytes>) -> Result<Bytes, Failure> {
        if self.has_connection.load(Relaxed) {
            match self.send_once(request).await {
                // The server may close a connection that is idle at any moment. Requests change
                // nothing, so that they can be repeated.
                Err((StoreFault::ProxyUnreachable, _)) => self.drop_connections(),
                outcome => return outcome,
            }
        }
        self.send_once(request).await
    }

    fn drop_connections(&self) {
        self.has_connection.store(false, Relaxed);
        self.endpoint.drop_connections();
    }

    async fn send_once(&self, request: &Request<Bytes>) -> Result<Bytes, Failure> {
        let answer = self.endpoint.exchange(request.clone().map(Full::new)).await;
        let (head, body) = answer.map_err(|error| broken(&error))?.into_parts();
        let body = Limited::new(body, MOST_BODY_BYTES).collect().await;
        let body = body.map_err(|error| match error.downcast_ref::<hyper::Error>() {
            Some(error) => broken(error),
            None => (StoreFault::InvalidResponse, error.to_string()),
        })?;
        self.has_connection.store(true, Relaxed);
        match head.status {
            StatusCode::OK => Ok(body.to_bytes()),
            // Redirections too: only the configuration says which hosts are called.
            status => Err(refusal(status, &body.to_bytes())),
        }
    }
}

/// In TLS 1.3 a client learns only with its first answer that its certificate was refused.
fn broken(error: &(dyn Error + 'static)) -> Failure {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    let mut of_socket = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    match of_socket.find(|cause| cause.kind() == io::ErrorKind::InvalidData) {
        Some(cause) => (StoreFault::Tls, cause.to_string()),
        None => (StoreFault::ProxyUnreachable, error.to_string()),
    }
}

fn refusal(status: StatusCode, body: &[u8]) -> Failure {
    let known = serde_json::from_slice(body)
        .ok()
        .and_then(|said: ErrorResponse| {
            let mut names = ErrorName::ALL.iter();
            let name = names.find(|name| name.as_str() == said.error_name)?;
            Some(name.because(said.error_message.unwrap_or_default()))
        });
    match known {
        Some(error) => (error.name.fault(), error.to_string()),
        None if status.is_server_error() => (StoreFault::ProxyFailed, status.to_string()),
        None => (StoreFault::InvalidResponse, status.to_string()),
    }
}
