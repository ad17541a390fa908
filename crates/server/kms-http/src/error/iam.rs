use kms_ops::iam::{IamError, LookupFault};

use super::{ApiError, operation::denial};
use crate::query::FormError;

impl From<&IamError> for ApiError {
    fn from(error: &IamError) -> Self {
        use IamError as E;
        let of = |status, code, message: String| Self {
            status,
            code,
            message: Some(message.into()),
        };
        match error {
            E::NoSuchEntity(text) => of(404, "NoSuchEntity", text.clone()),
            E::EntityAlreadyExists(text) => of(409, "EntityAlreadyExists", text.clone()),
            E::DeleteConflict(text) => of(409, "DeleteConflict", text.clone()),
            E::UnmodifiableEntity(text) => of(400, "UnmodifiableEntity", text.clone()),
            E::LimitExceeded(text) => of(409, "LimitExceeded", text.clone()),
            E::MalformedPolicyDocument(text) => of(400, "MalformedPolicyDocument", text.clone()),
            E::Validation(text) => of(400, "ValidationError", text.clone()),
            E::InvalidInput(text) => of(400, "InvalidInput", text.clone()),
            E::InvalidParameterValue(text) => of(400, "InvalidParameterValue", text.clone()),
            E::PackedPolicyTooLarge(text) => of(400, "PackedPolicyTooLarge", text.clone()),
            E::InvalidIdentityToken(text) => of(400, "InvalidIdentityToken", text.clone()),
            E::ExpiredIdentityToken(text) => of(400, "ExpiredTokenException", text.clone()),
            E::InvalidLookup(fault) => lookup_fault(*fault),
            E::Throttled => of(400, "Throttling", "Rate exceeded".into()),
            E::InvalidAction(name) => of(
                400,
                "InvalidAction",
                format!("Could not find operation {name} for this service and version"),
            ),
            E::AccessDenied {
                caller,
                action,
                resource,
                reason,
            } => of(
                403,
                "AccessDenied",
                denial(caller, action, Some(resource), *reason),
            ),
            E::Forbidden(text) => of(403, "AccessDenied", text.clone()),
            // It signed the request, and is not valid any more in the view that decides it (B1); or
            // it is a session that AWS's IAM knows as little as a forged one.
            E::CredentialGone | E::SessionWithoutFactor => of(
                403,
                "InvalidClientTokenId",
                "The security token included in the request is invalid.".into(),
            ),
            // The client has to go there itself: a signature is for one Region, so the request
            // cannot be forwarded (ADR 0013).
            E::NotHome { home: Some(home) } => of(
                503,
                "ServiceUnavailable",
                format!(
                    "Identities can be changed only in Region {home}. Send this request there."
                ),
            ),
            E::NotHome { home: None } => of(
                503,
                "ServiceUnavailable",
                "Identities cannot be changed while their home Region changes. Retry.".into(),
            ),
            E::Unavailable(text) => of(503, "ServiceUnavailable", (*text).into()),
            E::IncompleteRecords(text) => of(503, "ServiceUnavailable", text.clone()),
            E::Internal(reason) => of(500, "ServiceFailure", (*reason).into()),
        }
    }
}

fn lookup_fault(fault: LookupFault) -> ApiError {
    let (code, text) = match fault {
        LookupFault::Attributes => (
            "InvalidLookupAttributesException",
            "You have provided an invalid lookup attribute.",
        ),
        LookupFault::TimeRange => (
            "InvalidTimeRangeException",
            "The start time must be before the end time, both in seconds since 1970.",
        ),
        LookupFault::MaxResults => (
            "InvalidMaxResultsException",
            "MaxResults must be between 1 and 50.",
        ),
        LookupFault::NextToken => (
            "InvalidNextTokenException",
            "The token is invalid, or was returned for a request with different parameters.",
        ),
        LookupFault::EventCategory => (
            "InvalidEventCategoryException",
            "The only valid event category is insight.",
        ),
    };
    ApiError::client(code, text)
}

impl From<&FormError> for ApiError {
    fn from(error: &FormError) -> Self {
        let text = match error {
            FormError::NotText => "The request body is not form-encoded UTF-8.".to_owned(),
            FormError::Twice(name) => format!("The parameter {name} is given more than once."),
            FormError::TooMany => "The request has too many parameters.".to_owned(),
        };
        Self::client("MalformedQueryString", text)
    }
}
