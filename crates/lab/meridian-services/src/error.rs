//! The reasons why a request to a service fails.

use bytes::Bytes;
use http::Response;
use kms_sigv4_verify::{SignatureError, delegated::Rejection};
use kms_types::Region;

use crate::EmulatorUrl;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The codes by which IAM says that no entity has a name, or that none can have it.
const ABSENT: [&str; 2] = ["NoSuchEntity", "ValidationError"];

/// A failed request.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// An error of the service's own API.
    #[error("{message}")]
    Api {
        status: u16,
        code: String,
        message: String,
    },
    #[error("{}", .0.message)]
    Kms(KmsError),
    #[error("KMS has throttled the request.")]
    Throttled,
    #[error("the connection to the cluster has ended")]
    Disconnected,
    /// An error response, which the client receives unchanged.
    #[error("the emulator responded with {}", .0.status())]
    Emulator(Box<Response<Bytes>>),
    #[error("the emulator at {url} does not respond ({reason}); start it, or correct --services")]
    EmulatorDown { url: EmulatorUrl, reason: String },
    #[error("{region} is unavailable: {reason}")]
    RegionDown { region: Region, reason: String },
    #[error(transparent)]
    Signature(#[from] SignatureError),
    #[error("{}", rejection_message(*.0))]
    Rejected(Rejection),
    #[error("Meridian failed to process the request: {0}")]
    Internal(String),
}

/// A KMS error that a retry would not fix.
#[derive(Debug, Clone)]
pub struct KmsError {
    pub(crate) code: String,
    pub(crate) message: String,
    pub(crate) request_id: String,
}

/// The classes of [`KmsError`] that services distinguish.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyProblem {
    Denied,
    Disabled,
    /// Includes a key of another Region.
    NotFound,
    /// Not a symmetric encryption key.
    WrongType,
    /// For example, pending deletion.
    InvalidState,
}

impl Error {
    /// Creates an error of the service's API.
    pub fn api(status: u16, code: &str, message: impl Into<String>) -> Self {
        Self::Api {
            status,
            code: code.to_owned(),
            message: message.into(),
        }
    }

    pub(crate) fn client(code: &str, message: impl Into<String>) -> Self {
        Self::api(400, code, message)
    }

    pub(crate) fn internal(cause: impl std::error::Error) -> Self {
        Self::Internal(kms_os::error::explain(&cause))
    }
}

impl KmsError {
    pub(crate) fn problem(&self) -> KeyProblem {
        match self.code.as_str() {
            "AccessDeniedException"
            | "AccessDenied"
            | "UnrecognizedClientException"
            | "ExpiredTokenException" => KeyProblem::Denied,
            "DisabledException" => KeyProblem::Disabled,
            "NotFoundException" | "InvalidArnException" => KeyProblem::NotFound,
            "InvalidKeyUsageException"
            | "UnsupportedOperationException"
            | "ValidationException" => KeyProblem::WrongType,
            _ => KeyProblem::InvalidState,
        }
    }

    /// Returns the message as AWS's services quote it.
    pub(crate) fn relayed(&self) -> String {
        let Self {
            code,
            message,
            request_id,
        } = self;
        format!(
            "{message} (Service: AWSKMS; Status Code: 400; Error Code: {code}; \
             Request ID: {request_id}; Proxy: null)"
        )
    }
}

/// Separates definite refusals from outages, which say nothing about a key or a resource.
pub(crate) trait ResultExt<T> {
    /// Replaces a KMS error with the service's own.
    fn map_kms(self, translate: impl FnOnce(&KmsError) -> Error) -> Result<T>;

    /// Moves a KMS error into the inner result.
    fn split_kms(self) -> Result<Result<T, KmsError>>;

    /// Returns `None` if the cluster's IAM has no such entity. Any other refusal stays an error.
    fn unless_absent(self) -> Result<Option<T>>;

    /// Returns `None` if the emulator responded with a client error, such as "not found".
    fn optional(self) -> Result<Option<T>>;
}

impl<T> ResultExt<T> for Result<T> {
    fn map_kms(self, translate: impl FnOnce(&KmsError) -> Error) -> Result<T> {
        self.split_kms()?.map_err(|error| translate(&error))
    }

    fn split_kms(self) -> Result<Result<T, KmsError>> {
        match self {
            Err(Error::Kms(error)) => Ok(Err(error)),
            other => other.map(Ok),
        }
    }

    fn unless_absent(self) -> Result<Option<T>> {
        match self {
            Err(Error::Kms(error)) if ABSENT.contains(&error.code.as_str()) => Ok(None),
            other => other.map(Some),
        }
    }

    fn optional(self) -> Result<Option<T>> {
        match self {
            Err(Error::Emulator(response)) if response.status().is_client_error() => Ok(None),
            other => other.map(Some),
        }
    }
}

fn rejection_message(rejection: Rejection) -> &'static str {
    match rejection {
        Rejection::UnknownCredential => {
            "The access key or security token is unknown. `meridian local env` prints a valid key."
        }
        Rejection::Mismatch => {
            "The request signature we calculated does not match the signature you provided."
        }
        Rejection::ExpiredToken => "The security token included in the request is expired.",
        Rejection::NoSigningKey => {
            "This Region cannot verify credentials that predate --services. Create new ones."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_to_look_does_not_mean_that_an_entity_is_absent() {
        for (code, is_absent) in [
            ("NoSuchEntity", true),
            ("ValidationError", true),
            ("Throttling", false),
            ("AccessDenied", false),
            ("InvalidClientTokenId", false),
        ] {
            let error = KmsError {
                code: code.into(),
                message: String::new(),
                request_id: String::new(),
            };
            assert_eq!(
                Err::<(), _>(Error::Kms(error)).unless_absent().is_ok(),
                is_absent,
                "{code}"
            );
        }
    }
}
