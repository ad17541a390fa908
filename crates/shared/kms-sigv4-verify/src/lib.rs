//! Verifies AWS Signature Version 4, in the header and presigned [SIGV4]. The canonical request is
//! that of the signer, `kms-sigv4`.
//!
//! SigV4A is not supported. Streaming and unsigned payloads are accepted only by [`delegated`].

use kms_sigv4::SERVICE;

mod authenticated;
mod authorization;
mod claim;
mod credential;
mod error;
mod service_caller;
mod signing_key;
mod verify;

#[cfg(test)]
mod negative_tests;
#[cfg(test)]
mod suite_tests;

pub use authenticated::{Authenticated, Caller};
pub use authorization::{ClaimedCaller, claimed_access_key_id, claimed_api, claimed_caller};
pub use claim::is_signed;
pub use credential::{Credential, Credentials, Validity};
pub use error::SignatureError;
pub use verify::{Authenticator, IamScopes, Unverified, delegated, verify_for_service};

/// The APIs on one port, told apart by the service name in the credential scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Api {
    /// Keys: JSON.
    Kms,
    /// Identities: Query and XML.
    Iam,
    /// Sessions: Query and XML.
    Sts,
    /// Records of calls: JSON.
    CloudTrail,
}

impl Api {
    /// The Region that clients sign IAM requests for, wherever they are.
    pub(crate) const GLOBAL_REGION: &str = kms_crypto::sigv4::GLOBAL_REGION;

    /// The API with this signing name.
    pub fn named(service: &str) -> Option<Self> {
        match service {
            SERVICE => Some(Self::Kms),
            "iam" => Some(Self::Iam),
            "sts" => Some(Self::Sts),
            "cloudtrail" => Some(Self::CloudTrail),
            _ => None,
        }
    }

    /// True where refusals and answers are JSON; elsewhere they are XML.
    pub fn speaks_json(self) -> bool {
        matches!(self, Self::Kms | Self::CloudTrail)
    }

    /// Its signing name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kms => SERVICE,
            Self::Iam => "iam",
            Self::Sts => "sts",
            Self::CloudTrail => "cloudtrail",
        }
    }
}
