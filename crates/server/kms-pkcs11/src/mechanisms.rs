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
        Self::choose(&library.get_mechanism_list(slot)?, |mechanism| {
            Ok(library.get_mechanism_info(slot, mechanism)?.max_key_size())
        })
    }

    fn choose(
        listed: &[MechanismType],
        max_key_size: impl Fn(MechanismType) -> Result<usize, TokenError>,
    ) -> Result<Self, TokenError> {
        use MechanismType as M;
        let lists = |needed: &[M]| needed.iter().all(|one| listed.contains(one));
        // cryptoki leaves vendor-defined mechanisms out of the list, so they are queried by number.
        // Tokens differ in the code that they return for an unknown one.
        let info = |mechanism| match max_key_size(mechanism) {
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
            Some(3072..) => 3072,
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

#[cfg(test)]
mod tests {
    use super::*;
    use MechanismType as M;

    /// The choice for a token that also responds to queries for the `vendor` numbers.
    fn chosen(listed: &[M], vendor: &[c_ulong], max_key_size: usize) -> Mechanisms {
        let query = |mechanism| match listed.contains(&mechanism) || vendor.contains(&mechanism) {
            true => Ok(max_key_size),
            false => Err(TokenError::Module("unknown mechanism".into())),
        };
        Mechanisms::choose(listed, query).unwrap()
    }

    #[test]
    fn derivations_need_gcm_and_aes_cbc_is_preferred() {
        use Derivation::{AesCbc, CloudHsmCounterKdf, CounterKdf};
        let all = [
            M::AES_KEY_GEN,
            M::SP800_108_COUNTER_KDF,
            M::AES_CBC_ENCRYPT_DATA,
            M::AES_GCM,
        ];
        let cloudhsm = [CLOUDHSM_COUNTER_KDF, CLOUDHSM_AES_GCM];
        let derivations = |listed, vendor| chosen(listed, vendor, 32).derivations;
        let ranked = [AesCbc, CounterKdf, CloudHsmCounterKdf];
        assert_eq!(derivations(&all, &cloudhsm), ranked);
        assert_eq!(derivations(&all, &cloudhsm[..1]), [AesCbc, CounterKdf]);
        assert_eq!(derivations(&all[1..], &cloudhsm), []);
        assert_eq!(derivations(&all[..3], &cloudhsm), []);
    }

    #[test]
    fn a_wrapping_needs_its_key_generation_and_rsa_keys_fit_the_token() {
        use Wrapping::{AesPadded, RsaOaepSha1, RsaOaepSha256};
        let aes = [M::AES_KEY_GEN, M::AES_KEY_WRAP_PAD, M::RSA_PKCS_OAEP];
        assert_eq!(chosen(&aes, &[], 32).wrappings, [AesPadded]);
        let rsa = [M::RSA_PKCS_KEY_PAIR_GEN, M::RSA_PKCS_OAEP, M::AES_KEY_WRAP];
        let wrappings = chosen(&rsa, &[], 2048).wrappings;
        assert_eq!(wrappings, [RsaOaepSha256, RsaOaepSha1]);
        let bits = [2048, 3071, 3072, 16384].map(|max| chosen(&rsa, &[], max).rsa_bits);
        assert_eq!(bits, [2048, 2048, 3072, 3072]);
    }

    #[test]
    fn a_lost_device_is_not_taken_for_a_missing_mechanism() {
        let lost = TokenError::Lost("removed".into());
        let chosen = Mechanisms::choose(&[], |_| Err(lost.clone()));
        assert_eq!(chosen.err(), Some(lost));
    }
}
