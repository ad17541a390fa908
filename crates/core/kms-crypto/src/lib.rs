//! Secret types, key wrapping and derivation, the ciphertext format and the Region envelopes.
//!
//! Everything here is a function of its arguments. Deliberately absent: a clock, a randomness
//! source (callers hand in [`kms_types::Entropy`]), files, and any decision about who may use a
//! key.
//!
//! ```text
//! RootKey ──wraps──► DomainKey ──wraps──► KeyMaterial ──derives──► one key, nonce and commitment per message
//!   (provider)         (versioned)          (one per rotation)        (ciphertext)
//!                                               └── travels between Regions only inside an Envelope
//! ```

mod access_secret;
mod aead;
pub mod agreement;
mod asymmetric;
pub mod attestation;
pub mod backup;
pub mod ciphertext;
pub mod cms;
mod domain_key;
mod entropy_rng;
pub mod envelope;
mod error;
mod grant_token;
mod hash;
mod hpke_text;
pub mod import;
pub mod kem;
pub mod key_pair;
mod key_pin;
pub mod mac;
mod marker;
mod material;
pub mod modules;
#[cfg_attr(feature = "fips", path = "primitives_fips.rs")]
mod primitives;
mod region_text;
mod root_key;
pub mod rsa_oaep;
mod sealing_key;
mod secret_text;
mod self_test;
pub mod session_token;
pub mod signature;
pub mod signing;
pub mod sigv4;
mod stack;
mod transcript;
mod wrapped;
#[cfg(test)]
mod wycheproof_tests;
pub mod xks;

pub use access_secret::{RecoveryKey, RecoveryPublic};
pub use ciphertext::{Header, SealRequest};
pub use domain_key::DomainKey;
pub use envelope::{Envelope, EnvelopeBinding, ReceiverKey, ReceiverPublic, seal_envelope};
pub use error::CryptoError;
pub use grant_token::GrantToken;
pub use hash::{Hashing, Sha256, sha256};
pub use key_pin::{KeyPin, NotAPin};
pub use marker::Marker;
pub use material::{KeyMaterial, commitment, material_id};
pub use region_text::RegionReceiver;
pub use root_key::RootKey;
pub use sealing_key::{PassphraseCost, SealingKey, Share, ShareCount};
pub use secret_text::SecretText;
pub use self_test::{SelfTestCheck, SelfTestError, self_test};
pub use signing::{Signature, SigningKey, VerifyingKey};
pub use wrapped::{Commitment, NotARecipient, RecipientId, WrappedDomainKey, WrappedMaterial};
