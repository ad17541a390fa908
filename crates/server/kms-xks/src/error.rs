//! The errors of the protocol: what a proxy says, and what a client makes of it.

use http::StatusCode;
use kms_ops::key_stores::StoreFault;

/// A refusal by a proxy.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {message}", name.as_str())]
pub struct XksError {
    /// `errorName`.
    pub name: ErrorName,
    /// `errorMessage`: under 512 printable ASCII characters.
    pub message: String,
}

macro_rules! error_names {
    ($($name:ident $status:ident $fault:ident;)+) => {
        /// `errorName`, without `Exception`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum ErrorName { $($name),+ }

        impl ErrorName {
            pub(crate) const ALL: &[Self] = &[$(Self::$name),+];

            /// As the protocol spells it.
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => concat!(stringify!($name), "Exception")),+ }
            }

            pub(crate) fn status(self) -> StatusCode {
                match self { $(Self::$name => StatusCode::$status),+ }
            }

            pub(crate) fn fault(self) -> StoreFault {
                match self { $(Self::$name => StoreFault::$fault),+ }
            }
        }
    };
}

error_names! {
    Validation            BAD_REQUEST            InvalidResponse;
    InvalidState          BAD_REQUEST            KeyUnfit;
    InvalidCiphertext     BAD_REQUEST            InvalidCiphertext;
    InvalidKeyUsage       BAD_REQUEST            KeyUnfit;
    AuthenticationFailed  UNAUTHORIZED           Unauthenticated;
    AccessDenied          FORBIDDEN              AccessDenied;
    KeyNotFound           NOT_FOUND              KeyNotFound;
    InvalidUriPath        NOT_FOUND              InvalidPath;
    Throttling            TOO_MANY_REQUESTS      ProxyThrottled;
    Internal              INTERNAL_SERVER_ERROR  ProxyFailed;
    UnsupportedOperation  NOT_IMPLEMENTED        Unsupported;
    DependencyTimeout     SERVICE_UNAVAILABLE    TimedOut;
}

impl ErrorName {
    /// The refusal, with as much of a text as the protocol allows.
    pub fn because(self, message: impl ToString) -> XksError {
        let text = message.to_string();
        let printable = text.chars().filter(|c| (' '..='~').contains(c));
        XksError {
            name: self,
            message: printable.take(511).collect(),
        }
    }
}

impl From<kms_ops::Error> for XksError {
    fn from(error: kms_ops::Error) -> Self {
        use kms_ops::Error as E;
        let name = match &error {
            E::KeyNotFound { .. } | E::InvalidKeyId { .. } => ErrorName::KeyNotFound,
            E::AccessDenied { .. } => ErrorName::AccessDenied,
            E::Disabled { .. } | E::InvalidState { .. } => ErrorName::InvalidState,
            E::InvalidKeyUsage { .. }
            | E::IncompatibleAlgorithm { .. }
            | E::UnsupportedOrigin { .. } => ErrorName::InvalidKeyUsage,
            E::InvalidCiphertext => ErrorName::InvalidCiphertext,
            E::Unavailable(_) | E::KeyUnavailable { .. } => ErrorName::DependencyTimeout,
            // The others are of operations that a proxy does not have.
            _ => ErrorName::Internal,
        };
        name.because(error)
    }
}
