//! Sends requests to the KMS endpoints of the Regions.

use bytes::Bytes;
use http::{HeaderValue, header};
use kms_client::{AccessKeys, Endpoint, Response, signed_call};
use kms_types::{Operation, Region, Timestamp};
use std::{collections::BTreeMap, io, sync::Arc};

/// Sends requests in the name of one call's caller.
pub trait Transport: Send + Sync + 'static {
    /// Sends a request once. `None` stands for the call's own operation.
    fn send(
        &self,
        region: &Region,
        operation: Option<Operation>,
        body: Bytes,
    ) -> impl Future<Output = io::Result<Response>> + Send;
}

pub(crate) type Endpoints = Arc<BTreeMap<Region, Endpoint>>;

/// Signs each request for its Region, with the caller's access key.
pub(crate) struct SigningTransport {
    pub(crate) endpoints: Endpoints,
    pub(crate) keys: AccessKeys,
    /// The call's `X-Amz-Target`.
    pub(crate) target: HeaderValue,
    pub(crate) user_agent: Option<HeaderValue>,
    pub(crate) now: Timestamp,
}

impl Transport for SigningTransport {
    async fn send(
        &self,
        region: &Region,
        operation: Option<Operation>,
        body: Bytes,
    ) -> io::Result<Response> {
        let endpoint = self.endpoints.get(region).ok_or(io::ErrorKind::NotFound)?;
        let target = match operation {
            Some(name) => format!("TrentService.{name}")
                .parse()
                .map_err(io::Error::other)?,
            None => self.target.clone(),
        };
        let region = region.as_str();
        let mut request = signed_call(endpoint, region, &target, body, &self.keys, self.now)?;
        if let Some(user_agent) = &self.user_agent {
            request
                .headers_mut()
                .insert(header::USER_AGENT, user_agent.clone());
        }
        Response::read(region.to_owned(), endpoint.exchange(request).await?).await
    }
}
