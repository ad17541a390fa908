//! Which library computes what in this build, for `meridian version --crypto` (ADR 0007).

use serde::Serialize;

/// One algorithm, and where it is computed.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Algorithm {
    /// As its standard names it.
    pub name: &'static str,
    /// The operations that need it.
    pub used_by: &'static str,
    /// Who computes it.
    pub library: &'static str,
    /// Why it is no approved use of a FIPS module; none where we know of no such reason.
    pub outside: Option<&'static str>,
}

/// The version of AWS-LC's FIPS module, if this build has it and it has passed its self-tests.
pub fn fips_module() -> Option<&'static str> {
    aws_lc_rs::try_fips_mode()
        .ok()
        .map(|()| aws_lc_rs::awslc_version())
}

const IS_FIPS: bool = cfg!(feature = "fips");
const AWS_LC: &str = if IS_FIPS { "AWS-LC FIPS" } else { "AWS-LC" };
const NO_MODULE: &str = "not in a FIPS module";

const fn other(name: &'static str, library: &'static str, used_by: &'static str) -> Algorithm {
    Algorithm {
        name,
        used_by,
        library,
        outside: Some(NO_MODULE),
    }
}

const fn aws_lc(name: &'static str, used_by: &'static str) -> Algorithm {
    Algorithm {
        outside: if IS_FIPS { None } else { Some(NO_MODULE) },
        ..other(name, AWS_LC, used_by)
    }
}

/// One of `primitives.rs`, which the feature `fips` moves.
const fn primitive(name: &'static str, library: &'static str, used_by: &'static str) -> Algorithm {
    if IS_FIPS {
        aws_lc(name, used_by)
    } else {
        other(name, library, used_by)
    }
}

impl Algorithm {
    /// In the module, and not in its approved mode.
    const fn but(self, why: &'static str) -> Self {
        match self.outside {
            Some(_) => self,
            None => Self {
                outside: Some(why),
                ..self
            },
        }
    }
}

/// Every algorithm of the program.
#[rustfmt::skip]
pub const ALGORITHMS: &[Algorithm] = &[
    primitive("AES-256-GCM seal", "aes-gcm", "Encrypt, ReEncrypt, GenerateDataKey*")
        .but("the nonce is derived, and not drawn by the module"),
    primitive("AES-256-GCM seal", "aes-gcm", "material at rest, backups, XKS proxy")
        .but("the nonce is not drawn by the module"),
    primitive("AES-256-GCM open", "aes-gcm", "Decrypt, ReEncrypt, material at rest, XKS proxy")
        .but("through the interface that takes any nonce"),
    primitive("HKDF-SHA-2", "hkdf", "the key of each message, grant tokens"),
    primitive("HMAC-SHA-256", "hmac", "SigV4, material ids, markers"),
    primitive("SHA-256", "sha2", "SigV4, contexts in custom key stores, XKS"),
    aws_lc("HMAC-SHA-2", "GenerateMac, VerifyMac"),
    aws_lc("RSA PSS, PKCS#1", "Sign, Verify").but("the message is hashed in a call of its own"),
    aws_lc("RSA OAEP", "Encrypt, Decrypt, ImportKeyMaterial, Recipient")
        .but("no approved service of the module"),
    aws_lc("ECDSA, NIST curves", "Sign, Verify").but("the message is hashed in a call of its own"),
    aws_lc("ECDSA secp256k1", "Sign, Verify").but("no approved curve"),
    aws_lc("ECDH", "DeriveSharedSecret"),
    aws_lc("Ed25519", "Sign, Verify, sessions, messages between Regions"),
    aws_lc("ML-DSA", "Sign, Verify"),
    aws_lc("AES-KWP, AES-CBC", "ImportKeyMaterial, Recipient"),
    aws_lc("TLS", "every port").but("rustls is not restricted to approved suites"),
    aws_lc("AES-256-GCM", "`meridian encrypt`").but("frames number the nonces"),
    other("HKDF-SHA-512", "hkdf", "`meridian encrypt`, `meridian decrypt`"),
    other("Ed25519ph", "ed25519-dalek", "Sign, Verify"),
    other("ML-DSA, external mu", "ml-dsa", "Sign, Verify"),
    other("ML-KEM", "ml-kem", "Encapsulate, Decapsulate"),
    other("HPKE", "hpke", "material between Regions, sessions, backups"),
    other("Argon2id, Shamir", "argon2, vsss-rs", "sealed root keys"),
    other("SHA-256", "sha2", "audit trees, snapshots, pins, votes of Regions"),
    other("random bytes", "the kernel", "CreateKey but RSA, data keys, GenerateRandom"),
];
