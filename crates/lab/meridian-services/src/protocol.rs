//! Identifies the service of a request, and formats errors in that service's protocol.

use bytes::Bytes;
use http::{Response, StatusCode, request::Parts};
use kms_os::system::OsEntropy;
use kms_sigv4_verify::{SignatureError, delegated::Rejection};
use kms_types::{Entropy, RequestId, percent};
use serde_json::json;

use crate::{Body, Error, full, headers::HeadersExt, xml::Element};

pub(crate) const FORM_TYPE: &str = "application/x-www-form-urlencoded";
/// The prefix of `X-Amz-Target` and the version of the JSON protocol, by service.
pub(crate) const JSON_SERVICES: [(&str, &str, &str); 7] = [
    ("kms", "TrentService.", "1.1"),
    ("dynamodb", "DynamoDB_20120810.", "1.0"),
    ("ecr", "AmazonEC2ContainerRegistry_V20150921.", "1.1"),
    ("logs", "Logs_20140328.", "1.1"),
    ("secretsmanager", "secretsmanager.", "1.1"),
    ("sqs", "AmazonSQS.", "1.0"),
    ("ssm", "AmazonSSM.", "1.1"),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Protocol {
    S3,
    Ec2,
    Query,
    Json,
    /// JSON that also carries the error codes of the Query protocol.
    SqsJson,
}

pub(crate) fn is_kms(head: &Parts) -> bool {
    target(head).starts_with("TrentService.")
}

/// Returns an error response for a request whose body will not be read.
pub fn reject(head: &Parts, error: Error) -> Response<Body> {
    closing(error_response(head, error).map(full))
}

/// Returns an error response in the protocol of the request's service.
pub fn error_response(head: &Parts, error: Error) -> Response<Bytes> {
    Protocol::of(head).error_response(error)
}

/// Returns the body of an error in the Query protocol, which STS and IAM speak.
pub fn query_error(status: u16, code: &str, message: &str, request_id: &str) -> String {
    let fault = if status < 500 { "Sender" } else { "Receiver" };
    let details = Element::new(
        "Error",
        &[("Code", code), ("Message", message), ("Type", fault)],
    );
    format!("<ErrorResponse>{details}<RequestId>{request_id}</RequestId></ErrorResponse>")
}

/// Makes this response the last one of its connection.
pub(crate) fn closing(mut response: Response<Body>) -> Response<Body> {
    response
        .headers_mut()
        .insert("connection", http::HeaderValue::from_static("close"));
    response
}

/// Returns the service in the credential scope, or `None` without a SigV4 signature.
pub(crate) fn signing_name(head: &Parts) -> Option<String> {
    Some(Credential::of(head)?.service)
}

/// The unverified credential of a request.
pub(crate) struct Credential {
    pub(crate) id: String,
    pub(crate) region: String,
    pub(crate) service: String,
    pub(crate) token: Option<String>,
}

impl Credential {
    pub(crate) fn of(head: &Parts) -> Option<Self> {
        let text = head.headers.text("authorization").or(head.uri.query())?;
        let value = |name| {
            Some(percent::decode_lossy(
                text.split_once(name)?.1.split([',', '&']).next()?,
            ))
        };
        let token = head.headers.text("x-amz-security-token").map(str::to_owned);
        Self::parse(
            &value("Credential=")?,
            token.or_else(|| value("X-Amz-Security-Token=")),
        )
    }

    /// Parses `ID/DATE/REGION/SERVICE/aws4_request`.
    pub(crate) fn parse(text: &str, token: Option<String>) -> Option<Self> {
        let mut parts = text.rsplitn(5, '/').map(str::to_owned);
        Some(Self {
            service: parts.nth(1)?,
            region: parts.next().unwrap_or_default(),
            id: parts.nth(1).unwrap_or_default(),
            token,
        })
    }
}

pub(crate) fn target(head: &Parts) -> &str {
    head.headers.text("x-amz-target").unwrap_or_default()
}

pub(crate) fn has_form(head: &Parts) -> bool {
    head.headers
        .text("content-type")
        .is_some_and(|kind| kind.to_ascii_lowercase().starts_with(FORM_TYPE))
}

pub(crate) fn new_uuid() -> String {
    RequestId::from_random((&mut OsEntropy as &mut dyn Entropy).array()).to_string()
}

impl Protocol {
    pub(crate) fn of(head: &Parts) -> Self {
        match (signing_name(head).as_deref(), target(head).is_empty()) {
            (Some("sqs"), false) => Self::SqsJson,
            (Some("s3") | None, true) => Self::S3,
            (Some("ec2"), _) => Self::Ec2,
            (Some("lambda"), _) => Self::Json,
            (Some("iam" | "sts" | "rds" | "sqs" | "route53" | "cloudfront"), _) => Self::Query,
            (_, true) if has_form(head) => Self::Query,
            _ => Self::Json,
        }
    }

    pub(crate) fn error_response(self, error: Error) -> Response<Bytes> {
        if let Error::Emulator(response) = error {
            return *response;
        }
        let (status, code) = self.status_and_code(&error);
        let message = error.to_string();
        let id = new_uuid();
        let fault = if status < 500 { "Sender" } else { "Receiver" };
        let mut details = Element::new("Error", &[("Code", code), ("Message", &message)]);
        let mut response = Response::builder()
            .status(status)
            .header("x-amzn-requestid", &id);
        let (content_type, body) = match self {
            Self::S3 => {
                response = response.header("x-amz-request-id", &id);
                details.set("RequestId", &id);
                ("application/xml", details.to_string())
            }
            Self::Ec2 => (
                "text/xml",
                format!(
                    "<Response><Errors>{details}</Errors><RequestID>{id}</RequestID></Response>"
                ),
            ),
            Self::Query => ("text/xml", query_error(status, code, &message, &id)),
            Self::Json => {
                response = response.header("x-amzn-errortype", code);
                (
                    "application/x-amz-json-1.1",
                    json!({ "__type": code, "message": message }).to_string(),
                )
            }
            Self::SqsJson => {
                response = response.header("x-amzn-query-error", format!("{code};{fault}"));
                // The model calls `KMS.DisabledException` `KmsDisabled`.
                let shape = match code.strip_prefix("KMS.") {
                    Some(rest) => format!(
                        "com.amazonaws.sqs#Kms{}",
                        rest.trim_end_matches("Exception")
                    ),
                    None => code.to_owned(),
                };
                (
                    "application/x-amz-json-1.0",
                    json!({ "__type": shape, "message": message }).to_string(),
                )
            }
        };
        let response = response
            .header("content-type", content_type)
            .body(body.clone().into());
        // The code of an injected fault need not be valid in a header.
        response.unwrap_or_else(|_| {
            let mut response = Response::new(body.into());
            *response.status_mut() = StatusCode::BAD_REQUEST;
            response
        })
    }

    fn status_and_code(self, error: &Error) -> (u16, &str) {
        let unauthenticated = |s3, query, json| match self {
            Self::S3 => (403, s3),
            Self::Ec2 => (401, "AuthFailure"),
            Self::Query | Self::SqsJson => (403, query),
            Self::Json => (400, json),
        };
        let bad_signature =
            |s3| unauthenticated(s3, "SignatureDoesNotMatch", "InvalidSignatureException");
        match error {
            Error::Api { status, code, .. } => (*status, code),
            Error::Kms(error) => (400, &error.code),
            Error::Throttled => (400, "ThrottlingException"),
            Error::EmulatorDown { .. } | Error::RegionDown { .. } => (503, "ServiceUnavailable"),
            Error::Emulator(_) | Error::Internal(_) | Error::Disconnected => (500, "InternalError"),
            Error::Signature(SignatureError::PayloadHash) if self == Self::S3 => {
                (400, "XAmzContentSHA256Mismatch")
            }
            Error::Signature(SignatureError::MissingToken) => unauthenticated(
                "AccessDenied",
                "MissingAuthenticationToken",
                "MissingAuthenticationTokenException",
            ),
            Error::Signature(
                SignatureError::Expired { .. } | SignatureError::NotYetCurrent { .. },
            ) => bad_signature("RequestTimeTooSkewed"),
            Error::Signature(SignatureError::Mismatch) | Error::Rejected(Rejection::Mismatch) => {
                bad_signature("SignatureDoesNotMatch")
            }
            Error::Signature(_) => bad_signature("AccessDenied"),
            Error::Rejected(Rejection::ExpiredToken) => {
                unauthenticated("ExpiredToken", "ExpiredToken", "ExpiredTokenException")
            }
            Error::Rejected(Rejection::UnknownCredential | Rejection::NoSigningKey) => {
                unauthenticated(
                    "InvalidAccessKeyId",
                    "InvalidClientTokenId",
                    "UnrecognizedClientException",
                )
            }
        }
    }
}
