use kms_types::Region;

use super::LookupFault;
use crate::Denial;

/// Why an IAM or STS call is refused. Which code and status each becomes is decided in `kms-http`
/// alone.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IamError {
    /// NoSuchEntity, 404.
    #[error("{0}")]
    NoSuchEntity(String),
    /// EntityAlreadyExists, 409.
    #[error("{0}")]
    EntityAlreadyExists(String),
    /// DeleteConflict, 409.
    #[error("{0}")]
    DeleteConflict(String),
    /// UnmodifiableEntity, 400.
    #[error("{0}")]
    UnmodifiableEntity(String),
    /// LimitExceeded, 409.
    #[error("{0}")]
    LimitExceeded(String),
    /// MalformedPolicyDocument, 400.
    #[error("{0}")]
    MalformedPolicyDocument(String),
    /// ValidationError, 400.
    #[error("{0}")]
    Validation(String),
    /// InvalidInput, 400.
    #[error("{0}")]
    InvalidInput(String),
    /// InvalidParameterValue, 400: what STS calls invalid input.
    #[error("{0}")]
    InvalidParameterValue(String),
    /// PackedPolicyTooLarge, 400.
    #[error("{0}")]
    PackedPolicyTooLarge(String),
    /// InvalidIdentityToken, 400.
    #[error("{0}")]
    InvalidIdentityToken(String),
    /// ExpiredTokenException, 400: of an identity provider.
    #[error("{0}")]
    ExpiredIdentityToken(String),
    /// An exception of CloudTrail, 400.
    #[error("{0:?} of LookupEvents is invalid")]
    InvalidLookup(LookupFault),
    /// Throttling, 400.
    #[error("the account has exceeded its request rate")]
    Throttled,
    /// InvalidAction, 400: no such action of this service and version.
    #[error("`{0}` is not an action of this service")]
    InvalidAction(String),
    /// AccessDenied, 403.
    #[error("`{caller}` is not authorized to perform {action}: {reason:?}")]
    AccessDenied {
        /// The caller's ARN.
        caller: String,
        /// For example `iam:CreateUser`.
        action: String,
        /// The resource's ARN.
        resource: String,
        /// Why.
        reason: Denial,
    },
    /// AccessDenied, 403: what no policy can allow.
    #[error("{0}")]
    Forbidden(String),
    /// InvalidClientTokenId, 403: the credential was taken away while the call was decided.
    #[error("the credential is no longer valid")]
    CredentialGone,
    /// InvalidClientTokenId, 403: IAM takes no session of GetSessionToken or GetFederationToken.
    #[error("sessions of an IAM user or root user cannot call IAM without MFA")]
    SessionWithoutFactor,
    /// ServiceUnavailable, 503: identity records are changed in another Region.
    #[error(
        "identities can be changed only in their home Region ({})",
        .home.as_ref().map_or("currently none", |home| home.as_str())
    )]
    NotHome {
        /// The home, when there is one.
        home: Option<Region>,
    },
    /// ServiceUnavailable, 503, with this message: the node, or its Region, does not serve; another
    /// may.
    #[error("{0}")]
    Unavailable(&'static str),
    /// ServiceUnavailable, 503: LookupEvents cannot read all records that it was asked for. The
    /// message says which are missing.
    #[error("{0}")]
    IncompleteRecords(String),
    /// ServiceFailure, 500.
    #[error("{0}")]
    Internal(&'static str),
}

impl IamError {
    /// `The user with name ann cannot be found.`
    pub(crate) fn missing(kind: &str, name: &str) -> Self {
        Self::NoSuchEntity(format!("The {kind} with name {name} cannot be found."))
    }

    /// `User with name ann already exists.`
    pub(crate) fn exists(kind: &str, name: &str) -> Self {
        Self::EntityAlreadyExists(format!("{kind} with name {name} already exists."))
    }
}

impl From<crate::Error> for IamError {
    fn from(error: crate::Error) -> Self {
        match error {
            crate::Error::Internal(reason) => Self::Internal(reason),
            crate::Error::Unavailable(text) => Self::Unavailable(text),
            _ => Self::Internal("the identity key cannot be used on this node"),
        }
    }
}
