//! Serves [`crate::sigv4::delegated::PATH`]. It uses no KMS key and writes no audit record.

use bytes::Bytes;
use http::{Request, Response, request::Parts};
use http_body_util::Full;
use hyper::body::Body;
use kms_os::slots::Slot;

use super::{Calls, Context, Handled, body, closing, failure, success};
use crate::{
    ApiError, TransportError,
    sigv4::delegated::{SignatureClaim, Verification},
};

pub(super) async fn handle<B: Body<Data = Bytes> + Unpin>(
    context: &Context,
    calls: &Calls,
    slot: &Slot,
    request: Request<B>,
) -> Handled<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    let body = match body::read(
        &calls.bodies,
        slot,
        body::MAX_SHORT_BYTES,
        body,
        calls.body_timeout,
    )
    .await?
    {
        Ok(body) => body,
        Err(error) => return Ok(closing(failure(&ApiError::from(&error)), head.version)),
    };
    Ok(match verify(context, calls, &head, &body).await {
        Ok(verification) => {
            slot.verified();
            success(serde_json::json!(verification).to_string().into())
        }
        Err(error) => failure(&error),
    })
}

async fn verify(
    context: &Context,
    calls: &Calls,
    head: &Parts,
    body: &[u8],
) -> Result<Verification, ApiError> {
    let admission = context.service.clone().admit().await;
    let admission = admission.map_err(|error| ApiError::from(&error))?;
    let credentials = admission.credentials();
    let sender = calls.auth.verify(head, body, admission.now(), credentials);
    let sender = sender.map_err(|error| ApiError::from(&error))?;
    let not_found = || ApiError::from(&TransportError::NoSuchResource);
    sender.principal().service().ok_or_else(not_found)?;
    let claim: Option<SignatureClaim> = serde_json::from_slice(body).map_err(|_| not_found())?;
    Ok(Verification {
        time: admission.calendar_time(),
        signer: claim.map(|claim| calls.auth.verify_claim(&claim, credentials)),
    })
}
