//! The mechanisms that Meridian can use, and which of them a token offers.

use cryptoki::{context::Pkcs11, mechanism::MechanismType, slot::Slot};
use serde::{Deserialize, Serialize};
use std::{ffi::c_ulong, fmt};

use crate::TokenError;

/// Vendor-defined mechanisms of AWS CloudHSM [CLOUDHSM].
pub(crate) const CLOUDHSM_COUNTER_KDF: c_ulong = 0x8000_0001;
const CLOUDHSM_AES_GCM: c_ulong = 0x8000_1087;

/// How a token protects the secret of a root key file without deriving a key.
///
/// The discriminants are stored in root key files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wrapping {
    /// `CKM_AES_KEY_WRAP`.
    Aes = 1,
    /// `CKM_AES_KEY_WRAP_PAD`.
    AesPadded = 2,
    /// `CKM_RSA_PKCS_OAEP` with SHA-256.
    RsaOaepSha256 = 3,
    /// `CKM_RSA_PKCS_OAEP` with SHA-1, the only hash that some tokens accept.
    RsaOaepSha1 = 4,
}

/// How a token derives the AES-GCM key of one message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Derivation {
    AesCbc,
    CounterKdf,
    CloudHsmCounterKdf,
}

/// The usable mechanisms of one token, in order of preference.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Mechanisms {
    pub(crate) derivations: Vec<Derivation>,
    pub(crate) wrappings: Vec<Wrapping>,
    pub(crate) rsa_bits: c_ulong,
}

impl Wrapping {
    pub(crate) const ALL: [Self; 4] = [
        Self::Aes,
        Self::AesPadded,
        Self::RsaOaepSha256,
        Self::RsaOaepSha1,
    ];

    fn requires(self) -> [MechanismType; 2] {
        use MechanismType as M;
        match self {
            Self::Aes => [M::AES_KEY_GEN, M::AES_KEY_WRAP],
            Self::AesPadded => [M::AES_KEY_GEN, M::AES_KEY_WRAP_PAD],
            Self::RsaOaepSha256 | Self::RsaOaepSha1 => [M::RSA_PKCS_KEY_PAIR_GEN, M::RSA_PKCS_OAEP],
        }
    }
}

impl Mechanisms {
    pub(crate) fn of(library: &Pkcs11, slot: Slot) -> Result<Self, TokenError> {
        use MechanismType as M;
        let listed = library.get_mechanism_list(slot)?;
        let lists = |needed: &[M]| needed.iter().all(|one| listed.contains(one));
        // cryptoki leaves vendor-defined mechanisms out of the list, so they are queried by number.
        // Tokens differ in the code that they return for an unknown one.
        let info = |mechanism| match library
            .get_mechanism_info(slot, mechanism)
            .map_err(TokenError::from)
        {
            Err(TokenError::Module(_)) => Ok(None),
            info => info.map(Some),
        };
        let mut derivations = Vec::new();
        if lists(&[M::AES_KEY_GEN, M::AES_GCM]) {
            // Another vendor may use the KDF's number for something else, so two must match.
            let is_cloudhsm = info(M::new_vendor_defined(CLOUDHSM_COUNTER_KDF)?)?.is_some()
                && info(M::new_vendor_defined(CLOUDHSM_AES_GCM)?)?.is_some();
            // AES-CBC comes first, because it is the only one that every release can decrypt.
            derivations.extend(lists(&[M::AES_CBC_ENCRYPT_DATA]).then_some(Derivation::AesCbc));
            derivations
                .extend(lists(&[M::SP800_108_COUNTER_KDF]).then_some(Derivation::CounterKdf));
            derivations.extend(is_cloudhsm.then_some(Derivation::CloudHsmCounterKdf));
        }
        let wrappings = Wrapping::ALL
            .into_iter()
            .filter(|one| lists(&one.requires()));
        let rsa_bits = match info(M::RSA_PKCS_KEY_PAIR_GEN)? {
            Some(rsa) if rsa.max_key_size() >= 3072 => 3072,
            _ => 2048,
        };
        Ok(Self {
            derivations,
            wrappings: wrappings.collect(),
            rsa_bits,
        })
    }

    /// Returns the derivation that encrypts, or an error that names what the token needs.
    pub(crate) fn derivation(&self) -> Result<Derivation, TokenError> {
        let needed = "the token lacks a mechanism: it needs CKM_AES_KEY_GEN, CKM_AES_GCM, and \
                      either CKM_AES_CBC_ENCRYPT_DATA or the SP 800-108 counter KDF";
        self.derivations
            .first()
            .copied()
            .ok_or_else(|| TokenError::Module(needed.into()))
    }
}

impl fmt::Display for Wrapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Aes => "CKM_AES_KEY_WRAP",
            Self::AesPadded => "CKM_AES_KEY_WRAP_PAD",
            Self::RsaOaepSha256 => "CKM_RSA_PKCS_OAEP with SHA-256",
            Self::RsaOaepSha1 => "CKM_RSA_PKCS_OAEP with SHA-1",
        })
    }
}

impl fmt::Display for Derivation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::AesCbc => "CKM_AES_CBC_ENCRYPT_DATA",
            Self::CounterKdf => "CKM_SP800_108_COUNTER_KDF",
            Self::CloudHsmCounterKdf => "CKM_CLOUDHSM_SP800_108_COUNTER_KDF",
        };
        write!(f, "{name} and CKM_AES_GCM")
    }
}
