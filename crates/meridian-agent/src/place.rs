//! One Region: the connections to it.

use bytes::Bytes;
use http::{HeaderValue, Request, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use kms_client::{AccessKeys, Endpoint, Response, signed_call};
use kms_types::{Region, Timestamp};
use std::{
    io,
    sync::{Mutex, PoisonError},
};

const MOST_IDLE: usize = 64;
/// Largest answer that is read.
const MOST_BYTES: usize = 16 << 20;

/// A Region that can be asked.
pub(crate) struct Place {
    pub(crate) region: Region,
    endpoint: Endpoint,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
}

/// What is sent, but for where it goes.
pub(crate) struct Outgoing {
    pub(crate) keys: AccessKeys,
    /// `X-Amz-Target`.
    pub(crate) target: HeaderValue,
    pub(crate) user_agent: Option<HeaderValue>,
    pub(crate) now: Timestamp,
}

impl Place {
    pub(crate) fn new(region: Region, endpoint: Endpoint) -> Self {
        Self {
            region,
            endpoint,
            idle: Mutex::default(),
        }
    }

    /// Asks once.
    pub(crate) async fn ask(&self, call: &Outgoing, body: Bytes) -> io::Result<Response> {
        let mut request = self.request(call, body)?;
        while let Some(sender) = self.idle_sender() {
            match self.send(sender, request).await {
                // It was closed meanwhile, and nothing was sent over it.
                Err(NotAnswered::NotSent(unsent)) => request = *unsent,
                Err(NotAnswered::Broken(error)) => return Err(error),
                Ok(answer) => return Ok(answer),
            }
        }
        let sender = self.endpoint.connect().await?;
        match self.send(sender, request).await {
            Ok(answer) => Ok(answer),
            Err(NotAnswered::NotSent(_)) => Err(io::ErrorKind::ConnectionReset.into()),
            Err(NotAnswered::Broken(error)) => Err(error),
        }
    }

    fn idle_sender(&self) -> Option<SendRequest<Full<Bytes>>> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(sender) = idle.pop() {
            if sender.is_ready() {
                return Some(sender);
            }
        }
        None
    }

    async fn send(
        &self,
        mut sender: SendRequest<Full<Bytes>>,
        request: Request<Full<Bytes>>,
    ) -> Result<Response, NotAnswered> {
        let sent = sender.try_send_request(request).await;
        let (head, body) = sent
            .map_err(|mut error| match error.take_message() {
                Some(request) => NotAnswered::NotSent(Box::new(request)),
                None => NotAnswered::Broken(io::Error::other(error.into_error())),
            })?
            .into_parts();
        let body = Limited::new(body, MOST_BYTES).collect().await;
        let body = body.map_err(|error| NotAnswered::Broken(io::Error::other(error)))?;
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        if idle.len() < MOST_IDLE {
            idle.push(sender);
        }
        Ok(Response {
            region: self.region.to_string(),
            status: head.status,
            headers: head.headers,
            body: body.to_bytes(),
        })
    }

    fn request(&self, call: &Outgoing, body: Bytes) -> io::Result<Request<Full<Bytes>>> {
        let region = self.region.as_str();
        let keys = &call.keys;
        let now = call.now;
        let mut request = signed_call(&self.endpoint, region, &call.target, body, keys, now)?;
        if let Some(agent) = &call.user_agent {
            request
                .headers_mut()
                .insert(header::USER_AGENT, agent.clone());
        }
        Ok(request)
    }
}

enum NotAnswered {
    /// Here it is again.
    NotSent(Box<Request<Full<Bytes>>>),
    Broken(io::Error),
}
