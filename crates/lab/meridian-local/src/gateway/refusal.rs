//! The gateway's own answers, in the shape that AWS clients understand. Never used for what a node
//! answered.

use bytes::Bytes;
use http_body_util::{Either, Full};
use hyper::{Response, StatusCode, body::Incoming};
use kms_os::system::OsEntropy;
use kms_types::{Entropy, Region, RequestId};

use crate::gateway::route::Unroutable;

/// A node's answer as it comes, or one of the gateway's own.
pub(super) type Body = Either<Incoming, Full<Bytes>>;

/// Why the gateway answers itself.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    /// No Region to send it to.
    #[error(transparent)]
    Unroutable(#[from] Unroutable),
    /// No node took the request; it had no effect.
    #[error("no node of `{0}` can be reached")]
    NoNode(Region),
    /// More body than a node would take, or one that broke off.
    #[error("the request body is too long or incomplete")]
    BodyTooLong,
    /// A secret that everybody knows, from another machine.
    #[error(
        "the access key `{0}` is valid only on the cluster's machine; `meridian local env` there \
         prints one for remote clients, or `local up --drop-in-remote` accepts any"
    )]
    PublicSecret(String),
    /// A Region that a request names could not be added on demand.
    #[error("cannot add `{region}` to the cluster: {reason}")]
    RegionNotAdded { region: Region, reason: String },
    /// The same during an outage, which clients must not take for a mistake of their own.
    #[error("cannot add `{region}` to the cluster while a Region is down: {reason}")]
    RegionUnavailable { region: Region, reason: String },
    /// A client of local-kms's port would otherwise seem to survive the loss of its Region.
    #[error(
        "`{down}` is down, and this port sends every request to `{pinned}`, so it \
         cannot fail over; MERIDIAN_SIGNED_REGIONS=1 makes it route by the signed Region"
    )]
    CannotFailOver { down: Region, pinned: Region },
    /// The cluster has no data Region.
    #[error("no Region is available for this request")]
    NoRegion,
    /// A node took the request and did not answer; it may have had an effect.
    #[error("a node of `{0}` stopped responding; the outcome of the call is not known")]
    NoAnswer(Region),
}

impl Refusal {
    /// Both 503 codes are retried by the SDKs, as are AWS's own.
    fn code(&self) -> (StatusCode, &'static str) {
        match self {
            Self::Unroutable(Unroutable::NotSigned) => (
                StatusCode::BAD_REQUEST,
                "MissingAuthenticationTokenException",
            ),
            Self::Unroutable(Unroutable::NoScope) => {
                (StatusCode::BAD_REQUEST, "IncompleteSignatureException")
            }
            Self::Unroutable(Unroutable::UnknownRegion { .. }) | Self::RegionNotAdded { .. } => {
                (StatusCode::BAD_REQUEST, "InvalidSignatureException")
            }
            Self::PublicSecret(_) => (StatusCode::BAD_REQUEST, "UnrecognizedClientException"),
            Self::BodyTooLong => (
                StatusCode::PAYLOAD_TOO_LARGE,
                "RequestEntityTooLargeException",
            ),
            Self::NoNode(_)
            | Self::NoAnswer(_)
            | Self::NoRegion
            | Self::CannotFailOver { .. }
            | Self::RegionUnavailable { .. } => (
                StatusCode::SERVICE_UNAVAILABLE,
                "ServiceUnavailableException",
            ),
        }
    }
}

/// The answer that says so.
pub(super) fn refuse(refusal: &Refusal) -> Response<Body> {
    let (status, code) = refusal.code();
    answer_with(status, code, &refusal.to_string())
}

/// An error of the KMS API.
pub(super) fn answer_with(status: StatusCode, code: &str, message: &str) -> Response<Body> {
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let id = RequestId::from_random(entropy.array()).to_string();
    let text = serde_json::json!({ "__type": code, "message": message }).to_string();
    let mut response = Response::new(Either::Right(Full::from(text)));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(
        http::header::CONTENT_TYPE,
        http::HeaderValue::from_static("application/x-amz-json-1.1"),
    );
    if let Ok(id) = http::HeaderValue::from_str(&id) {
        headers.insert("x-amzn-requestid", id);
    }
    response.extensions_mut().insert(OwnError {
        code: code.to_owned(),
        message: message.to_owned(),
        request_id: id,
    });
    response
}

/// Marks an error that the gateway wrote itself.
#[derive(Clone)]
struct OwnError {
    code: String,
    message: String,
    request_id: String,
}

/// Rewrites an error of the gateway's own as STS and IAM would send it.
pub(super) fn as_query_error(mut response: Response<Body>) -> Response<Body> {
    let Some(error) = response.extensions_mut().remove::<OwnError>() else {
        return response;
    };
    let code = match error.code.as_str() {
        "ServiceUnavailableException" => "ServiceUnavailable",
        "KMSInternalException" => "InternalFailure",
        "ThrottlingException" => "Throttling",
        "UnrecognizedClientException" => "InvalidClientTokenId",
        "InvalidSignatureException" => "SignatureDoesNotMatch",
        code => code,
    };
    let text = meridian_services::query_error(
        response.status().as_u16(),
        code,
        &error.message,
        &error.request_id,
    );
    response.headers_mut().insert(
        http::header::CONTENT_TYPE,
        http::HeaderValue::from_static("text/xml"),
    );
    response.map(|_| Either::Right(Full::from(text)))
}

/// Reads a whole body; for tests.
#[cfg(test)]
pub(super) async fn read(body: Body) -> Bytes {
    http_body_util::BodyExt::collect(body)
        .await
        .unwrap()
        .to_bytes()
}
