//! One Region: connections to it, and whether it is worth asking first.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::SendRequest;
use kms_client::{AccessKeys, Endpoint, signed_call};
use kms_types::{Region, Timestamp};
use std::{
    io,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::Instant;

/// A Region that failed is asked first again after this time, by one call.
const PAUSE: Duration = Duration::from_secs(2);
const MOST_IDLE: usize = 64;
/// Largest answer that is read.
const MOST_BYTES: usize = 16 << 20;

/// An answer, whole.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Bytes,
}

impl Answer {
    /// True when the Region fails, and not the call: another one may do better.
    pub(crate) fn is_failure(&self) -> bool {
        self.status.is_server_error()
    }
}

/// A Region that can be asked.
pub(crate) struct Place {
    pub(crate) region: Region,
    endpoint: Endpoint,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
    /// Until when others are asked first; none while it answers.
    avoided: Mutex<Option<Instant>>,
}

/// What is sent, but for where it goes.
pub(crate) struct Outgoing<'a> {
    pub(crate) keys: &'a AccessKeys,
    /// `X-Amz-Target`.
    pub(crate) target: &'a HeaderValue,
    pub(crate) user_agent: Option<&'a HeaderValue>,
    pub(crate) now: Timestamp,
}

impl Place {
    pub(crate) fn new(region: Region, endpoint: Endpoint) -> Self {
        Self {
            region,
            endpoint,
            idle: Mutex::default(),
            avoided: Mutex::default(),
        }
    }

    fn avoided(&self) -> MutexGuard<'_, Option<Instant>> {
        self.avoided.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this call begins here. Of those that come while the Region is away, one in a while
    /// finds out whether it is back.
    pub(crate) fn is_asked_first(&self) -> bool {
        let mut avoided = self.avoided();
        match *avoided {
            None => true,
            Some(until) if until > Instant::now() => false,
            Some(_) => {
                *avoided = Some(Instant::now() + PAUSE);
                true
            }
        }
    }

    pub(crate) fn answers(&self) {
        if self.avoided().take().is_some() {
            tracing::warn!(region = %self.region, "answers again");
        }
    }

    pub(crate) fn fails(&self) {
        if self.avoided().replace(Instant::now() + PAUSE).is_none() {
            tracing::warn!(
                region = %self.region,
                "does not answer; calls that can go elsewhere do"
            );
        }
    }

    /// Asks once.
    pub(crate) async fn ask(&self, call: &Outgoing<'_>, body: Bytes) -> io::Result<Answer> {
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
    ) -> Result<Answer, NotAnswered> {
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
        Ok(Answer {
            status: head.status,
            headers: head.headers,
            body: body.to_bytes(),
        })
    }

    fn request(&self, call: &Outgoing<'_>, body: Bytes) -> io::Result<Request<Full<Bytes>>> {
        let region = self.region.as_str();
        let keys = call.keys;
        let now = call.now;
        let mut request = signed_call(&self.endpoint, region, call.target, body, keys, now)?;
        if let Some(agent) = call.user_agent {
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
