//! A client's request on its way to a Region, and further requests in the name of its caller.

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::Full;
use kms_types::{AccountId, Region};
use meridian_services::{Placeholders, is_issued_key, signer_account};
use serde_json::Value;

use super::remove_path;
use crate::gateway::{
    pool::RegionPool,
    refusal::{Body, Refusal, refuse},
    route,
    services::collect,
};

/// The nodes of a local cluster take this for the caller that a header names.
const IMPERSONATING_KEY_ID: &str = "meridian-data-check";

pub(super) struct NodeCall<'a> {
    signer: &'a Placeholders,
    pub(super) request: Request<Bytes>,
    /// Null unless the body is JSON.
    pub(super) input: Value,
    region: &'a Region,
    pool: &'a RegionPool,
}

impl<'a> NodeCall<'a> {
    pub(super) fn new(
        signer: &'a Placeholders,
        request: Request<Bytes>,
        region: &'a Region,
        pool: &'a RegionPool,
    ) -> Self {
        let input = json_of(request.body());
        Self {
            signer,
            request,
            input,
            region,
            pool,
        }
    }

    pub(super) fn operation(&self) -> &str {
        route::operation(self.request.headers()).unwrap_or_default()
    }

    /// Sends the client's own request.
    pub(super) async fn send(&self) -> Response<Bytes> {
        self.exchange(self.request.clone()).await
    }

    /// Sends another request of the same caller. `None` if the client's signature is not valid.
    pub(super) async fn send_other(
        &self,
        operation: &str,
        input: &Value,
    ) -> Option<Response<Bytes>> {
        Some(self.exchange(self.rewritten(operation, input).await?).await)
    }

    /// Like [`Self::send_other`], with the rights of the account's root if IAM has issued the key.
    pub(super) async fn send_as_root(
        &self,
        operation: &str,
        input: &Value,
    ) -> Option<Response<Bytes>> {
        let mut id = route::caller(self.request.headers(), self.request.uri())?;
        if is_issued_key(&id) {
            id = self.verify().await?.to_string();
        }
        Some(
            self.exchange(self.signed(self.request.clone(), &id, operation, input)?)
                .await,
        )
    }

    /// Only nodes know the secret of an issued key. So one verifies the client's signature, and the
    /// new request names the caller, whose permissions then apply.
    pub(super) async fn rewritten(&self, operation: &str, input: &Value) -> Option<Request<Bytes>> {
        let mut request = self.request.clone();
        let id = route::caller(request.headers(), request.uri())?;
        if !is_issued_key(&id) {
            return self.signed(request, &id, operation, input);
        }
        self.verify().await?;
        let headers = request.headers_mut();
        headers.insert("x-meridian-caller", id.parse().ok()?);
        if let Some(token) = headers.remove("x-amz-security-token") {
            headers.insert("x-meridian-caller-token", token);
        }
        self.signed(request, IMPERSONATING_KEY_ID, operation, input)
    }

    fn signed(
        &self,
        mut request: Request<Bytes>,
        id: &str,
        operation: &str,
        input: &Value,
    ) -> Option<Request<Bytes>> {
        remove_path(request.uri_mut());
        let target = format!("TrentService.{operation}").parse().ok()?;
        request.headers_mut().insert("x-amz-target", target);
        if *input != self.input {
            request.headers_mut().remove(header::CONTENT_LENGTH);
            *request.body_mut() = input.to_string().into();
        }
        self.signer
            .sign(&mut request, id, self.region.as_str(), "kms")
            .ok()?;
        Some(request)
    }

    async fn verify(&self) -> Option<AccountId> {
        let (head, body) = self.request.clone().into_parts();
        let check = self.signer.signature_check(&head, &body)?;
        signer_account(self.exchange(check).await.body())
    }

    async fn exchange(&self, request: Request<Bytes>) -> Response<Bytes> {
        whole(self.pool.send(request.map(Full::new)).await, self.region).await
    }
}

pub(super) async fn whole(response: Response<Body>, region: &Region) -> Response<Bytes> {
    match collect(response).await {
        Ok(response) => response,
        // The gateway's own body cannot break off.
        Err(_) => collect(refuse(&Refusal::NoAnswer(region.clone())))
            .await
            .unwrap_or_default(),
    }
}

pub(super) fn json_of(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_default()
}

/// Returns an empty text for what is missing.
pub(super) fn text_at<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

pub(super) fn with_body(mut response: Response<Bytes>, body: String) -> Response<Bytes> {
    response.headers_mut().remove(header::CONTENT_LENGTH);
    response.map(|_| body.into())
}
