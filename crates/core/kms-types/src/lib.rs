//! Identifiers, API enumerations and limits shared by every Meridian crate.
//!
//! Everything here is parsed once, at the edge, and is never a bare `String` afterwards. Nothing
//! here reads a clock, draws randomness or touches a file.

mod account;
mod alias;
mod arn;
mod availability;
mod encryption_context;
mod entropy;
mod epoch;
mod grant_id;
mod grant_principal;
mod ids;
mod key_enums;
mod key_id;
mod key_ref;
mod key_spec;
pub mod limits;
mod material_id;
mod network;
mod operation;
pub mod percent;
mod principal;
mod quotas;
mod region;
mod region_mode;
mod signing_algorithm;
mod time;

pub use account::AccountId;
pub use alias::AliasName;
pub use arn::{AliasArn, KeyArn};
pub use availability::Availability;
pub use encryption_context::EncryptionContext;
pub use entropy::Entropy;
pub use epoch::{Epoch, RecordVersion};
pub use grant_id::GrantId;
pub use grant_principal::{GrantPrincipal, IdentityArn, IdentityForm, ServiceName};
pub use ids::{DeploymentId, HistoryId, Incarnation, NodeId, ProposalId, RequestId};
pub use key_enums::{
    ConnectionErrorCode, ConnectionState, CustomKeyStoreType, CustomerKeyManager, DataKeyPairSpec,
    DataKeySpec, DryRunModifier, EncapsulationAlgorithm, EncryptionAlgorithm, ExpirationModel,
    GrantOperation, ImportState, ImportType, IncludeKeyMaterial, KeyAgreementAlgorithm,
    KeyEncryptionMechanism, KeyMaterialState, KeyOrigin, KeySpec, KeyState, KeyUsage, MacAlgorithm,
    MessageType, MultiRegionKeyType, ResourceOwner, RotationType, SigningAlgorithm, UsageOperation,
    WrappingAlgorithm, WrappingKeySpec, XksProxyConnectivity,
};
pub use key_id::{KeyId, KeyIdKind};
pub use key_ref::{KeyRef, KeyRefError};
pub use material_id::MaterialId;
pub use network::Network;
pub use operation::{Accounts, AuditClass, KeyStates, Operation, RateClass};
pub use principal::{
    Author, OnBehalfOf, Principal, RoleSession, ServicePrincipal, UserPrincipal, WebIdentity,
};
pub use quotas::{QuotaError, Quotas};
pub use region::Region;
pub use region_mode::{ModeMismatch, RegionMode};
pub use time::Timestamp;

/// The AWS services that a node provides, by signing name. Others need an emulator.
pub const OWN_SERVICES: [&str; 4] = ["cloudtrail", "iam", "kms", "sts"];

/// A text that is not a well-formed identifier; quotes the input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{input}` is not a valid {what}: {rule}")]
pub struct ParseError {
    /// What was expected, for example `region name`.
    pub what: &'static str,
    /// The rule that the input breaks.
    pub rule: &'static str,
    /// The input, cut to 128 characters.
    pub input: String,
}

impl ParseError {
    pub(crate) fn new(what: &'static str, rule: &'static str, input: &str) -> Self {
        Self {
            what,
            rule,
            input: input.chars().take(128).collect(),
        }
    }
}

/// Serde through the text form, so that decoding runs the one constructor.
/// `$text` is a shorter way to that text than `Display`.
macro_rules! text_identifier {
    ($name:ident) => {
        crate::text_identifier!($name, |id| &crate::text_of(id, &mut [0; 128]));
    };
    ($name:ident, |$id:ident| $text:expr) => {
        impl TryFrom<String> for $name {
            type Error = crate::ParseError;
            fn try_from(text: String) -> Result<Self, Self::Error> {
                text.parse()
            }
        }
        impl From<$name> for String {
            fn from(value: $name) -> String {
                value.to_string()
            }
        }
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                let $id = self;
                to.serialize_str($text)
            }
        }
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }
    };
}
pub(crate) use text_identifier;

/// What an identifier has written of itself.
fn as_text(ascii: &[u8]) -> &str {
    str::from_utf8(ascii).unwrap_or_default()
}

/// The text of a value, in `room` if it fits there: a stored key has a dozen identifiers.
fn text_of<'a>(value: &dyn std::fmt::Display, room: &'a mut [u8]) -> std::borrow::Cow<'a, str> {
    use std::io::Write;
    let all = room.len();
    let mut free = &mut *room;
    let used = write!(free, "{value}").ok().map(|()| all - free.len());
    let text = used.and_then(|used| std::str::from_utf8(room.get(..used)?).ok());
    text.map_or_else(|| value.to_string().into(), Into::into)
}

/// An id of 32 bytes whose text form is 64 lower-case hex digits. `$what` names it in errors.
macro_rules! hex_identifier {
    ($name:ident, $what:literal) => {
        crate::text_identifier!($name, |id| crate::key_id::hex_text(&id.0, &mut [0; 64]));

        impl $name {
            /// The id with exactly these bytes.
            pub fn from_bytes(bytes: [u8; 32]) -> Self {
                Self(bytes)
            }

            /// The 32 bytes.
            pub fn bytes(&self) -> &[u8; 32] {
                &self.0
            }
        }

        impl std::str::FromStr for $name {
            type Err = crate::ParseError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                let error = || crate::ParseError::new($what, "64 lower-case hex digits", text);
                crate::key_id::parse_hex(text).map(Self).ok_or_else(error)
            }
        }

        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(crate::key_id::hex_text(&self.0, &mut [0; 64]))
            }
        }
    };
}
pub(crate) use hex_identifier;

/// Follows `AKIA` or `ASIA` in the access key ids that a local cluster issues. A drop-in thereby
/// tells them from placeholders, even after they are deleted.
pub const LOCAL_KEY_MARK: &str = "MRDN";
