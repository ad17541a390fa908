//! AWS Signature Version 4: the canonical request and the signer [SIGV4].
//!
//! `kms-sigv4-verify` uses the same canonical request. SigV4A and streaming signatures are not
//! supported.

pub mod canonical;
pub mod scope;
pub mod sign;

pub use canonical::PathForm;
pub use sign::{SignError, SigningContext, presign_request, sign_request};

/// The only signature algorithm that is spoken here.
pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// The service name in the credential scope of a KMS request.
pub const SERVICE: &str = "kms";

/// Lower-case hex of the SHA-256 of `bytes`.
pub fn sha256_hex(bytes: &[u8]) -> String {
    // `hex::encode` makes a character of each digit, which takes longer than the hash.
    let mut digits = vec![0; 64];
    let _ = hex::encode_to_slice(kms_crypto::sha256(&[bytes]), &mut digits);
    String::from_utf8(digits).unwrap_or_default()
}
