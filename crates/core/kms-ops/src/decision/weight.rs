//! How long a decision computes, so that a node can keep long ones away from the threads that serve
//! everything else. `meridian bench operations` measures each operation and key spec.

use kms_types::{EncryptionAlgorithm, KeySpec, SigningAlgorithm};

use crate::Request;

/// What deciding a request costs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    /// Symmetric cryptography or none, which is a small part of what any request costs.
    Light,
    /// Other public-key cryptography than [`Self::Heavy`]: from about the cost of a whole light
    /// request, as for Ed25519, to about a millisecond, as for P-521.
    Medium,
    /// An RSA private operation, of up to several milliseconds, or a new RSA key, of up to seconds.
    Heavy,
}

impl Request {
    /// Judged by what is asked alone: which key it is about is not known before it is decided.
    pub fn weight(&self) -> Weight {
        match self {
            Self::CreateKey(r) => r
                .key_spec
                .or(r.customer_master_key_spec)
                .map_or(Weight::Light, of_new_key),
            Self::GenerateDataKeyPair(r) => of_new_key(r.key_pair_spec.key_spec()),
            Self::GenerateDataKeyPairWithoutPlaintext(r) => of_new_key(r.key_pair_spec.key_spec()),
            // The wrapping key is an RSA key, whatever the spec of the KMS key is.
            Self::GetParametersForImport(_) | Self::ImportKeyMaterial(_) => Weight::Heavy,
            Self::Sign(r) => of_signing(r.signing_algorithm),
            Self::Verify(_)
            | Self::DeriveSharedSecret(_)
            | Self::Encapsulate(_)
            | Self::Decapsulate(_) => Weight::Medium,
            Self::Decrypt(r) if is_rsa(r.encryption_algorithm) => Weight::Heavy,
            Self::ReEncrypt(r) if is_rsa(r.source_encryption_algorithm) => Weight::Heavy,
            Self::Encrypt(r) if is_rsa(r.encryption_algorithm) => Weight::Medium,
            Self::ReEncrypt(r) if is_rsa(r.destination_encryption_algorithm) => Weight::Medium,
            // An attestation document comes with a chain of P-384 certificates.
            Self::Decrypt(r) if r.recipient.is_some() => Weight::Medium,
            Self::GenerateDataKey(r) if r.recipient.is_some() => Weight::Medium,
            Self::GenerateRandom(r) if r.recipient.is_some() => Weight::Medium,
            _ => Weight::Light,
        }
    }
}

fn of_new_key(spec: KeySpec) -> Weight {
    match (spec.modulus_bits(), spec.is_asymmetric()) {
        (Some(_), _) => Weight::Heavy,
        (None, true) => Weight::Medium,
        (None, false) => Weight::Light,
    }
}

fn of_signing(algorithm: SigningAlgorithm) -> Weight {
    use SigningAlgorithm as A;
    match algorithm {
        A::RsassaPssSha256 | A::RsassaPssSha384 | A::RsassaPssSha512 => Weight::Heavy,
        A::RsassaPkcs1V15Sha256 | A::RsassaPkcs1V15Sha384 | A::RsassaPkcs1V15Sha512 => {
            Weight::Heavy
        }
        A::EcdsaSha256 | A::EcdsaSha384 | A::EcdsaSha512 | A::Sm2dsa => Weight::Medium,
        A::MlDsaShake256 | A::Ed25519Sha512 | A::Ed25519PhSha512 => Weight::Medium,
    }
}

fn is_rsa(algorithm: Option<EncryptionAlgorithm>) -> bool {
    matches!(
        algorithm,
        Some(EncryptionAlgorithm::RsaesOaepSha1 | EncryptionAlgorithm::RsaesOaepSha256)
    )
}
