//! Generates the keys that a new Region and a new account start with.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_crypto::SigningKey;
use kms_os::{
    error::{FileError, cannot_create},
    file::write_private,
};
use kms_rootkey::FileProvider;
use kms_types::Entropy;
use serde::{Deserialize, Serialize};
use std::{fmt, path::Path};
use zeroize::Zeroizing;

/// An access key of an account's root user.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootCredential {
    /// The public half.
    pub access_key_id: String,
    /// The secret half.
    pub secret_access_key: String,
}

impl fmt::Debug for RootCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RootCredential({}, ..)", self.access_key_id)
    }
}

impl RootCredential {
    /// In the form of AWS's own: `AKIA` and 16 characters, a secret of 40.
    pub fn draw(entropy: &mut dyn Entropy) -> Self {
        const ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
        let symbol = |byte: &u8| {
            let symbol = ALPHABET.get(usize::from(byte % 32));
            symbol.map(|symbol| char::from(*symbol))
        };
        let id: String = entropy.array::<16>().iter().filter_map(symbol).collect();
        Self {
            access_key_id: format!("AKIA{id}"),
            secret_access_key: draw_secret(entropy),
        }
    }
}

/// Writes the signing key of a new Region, and the root key of one that holds key material; the
/// answer is the public half of the former, in hex. Never over a key that is there.
pub fn write_region_keys(
    signing_key: &Path,
    root_key: Option<&Path>,
    entropy: &mut dyn Entropy,
) -> Result<String, FileError> {
    let seed = Zeroizing::new(entropy.array::<32>());
    let text = Zeroizing::new(hex::encode(seed.as_slice()));
    write_private(signing_key, text.as_bytes())?;
    if let Some(path) = root_key {
        let what = format!("the root key `{}`", path.display());
        FileProvider::create(path, entropy).map_err(cannot_create(what))?;
    }
    Ok(hex::encode(SigningKey::from_seed(seed).verifying().0))
}

/// Returns a new secret access key.
pub fn draw_secret(entropy: &mut dyn Entropy) -> String {
    STANDARD.encode(entropy.array::<30>())
}
