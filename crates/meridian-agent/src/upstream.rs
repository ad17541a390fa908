//! The KMS endpoint of one Region.

use bytes::Bytes;
use http::{HeaderValue, header};
use kms_client::{AccessKeys, Endpoint, Response, signed_call};
use kms_types::{Region, Timestamp};
use std::io;

/// A Region that the agent forwards to.
pub(crate) struct Upstream {
    pub(crate) region: Region,
    pub(crate) endpoint: Endpoint,
}

/// What is sent, but for where it goes.
pub(crate) struct Outgoing {
    pub(crate) keys: AccessKeys,
    /// `X-Amz-Target`.
    pub(crate) target: HeaderValue,
    pub(crate) user_agent: Option<HeaderValue>,
    pub(crate) now: Timestamp,
}

impl Upstream {
    /// Signs the request for this Region and sends it once.
    pub(crate) async fn send(&self, call: &Outgoing, body: Bytes) -> io::Result<Response> {
        let region = self.region.as_str();
        let mut request = signed_call(
            &self.endpoint,
            region,
            &call.target,
            body,
            &call.keys,
            call.now,
        )?;
        if let Some(user_agent) = &call.user_agent {
            request
                .headers_mut()
                .insert(header::USER_AGENT, user_agent.clone());
        }
        Response::read(region.to_owned(), self.endpoint.exchange(request).await?).await
    }
}
