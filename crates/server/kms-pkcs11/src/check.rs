//! Finds out what a token supports by running the operations that a node would run.

use serde::Serialize;

use crate::{Operation, Token, TokenError};

/// The largest plaintext of the KMS API.
const PLAINTEXT: &[u8] = &[0x5a; 4096];

/// A use of a token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Holding the keys of a custom key store.
    KeyStore,
    /// Unlocking a root key file.
    RootKey,
}

/// The result of checking a [`Feature`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "status", content = "detail", rename_all = "lowercase")]
pub enum Support {
    /// It works, with these mechanisms.
    Supported(String),
    /// The token lacks or refuses something.
    Unsupported(String),
    /// The check did not finish.
    Unchecked(String),
}

impl Token {
    /// Tries `feature` with a temporary key, whose label `key` must be unused. Needs a login.
    pub async fn check(&self, feature: Feature, key: &str) -> Support {
        let result = match feature {
            Feature::KeyStore => self.try_key_store(key).await,
            Feature::RootKey => self
                .protect_secret(key, &[0x5a; 32])
                .await
                .map(|secret| secret.mechanisms),
        };
        match (result, self.run(Operation::DestroyKey(key.into())).await) {
            (Ok(mechanisms), Ok(_)) => Support::Supported(mechanisms),
            (Err(error), Ok(_)) if error.is_refusal() => Support::Unsupported(error.to_string()),
            (Err(error), Ok(_)) => Support::Unchecked(error.to_string()),
            (Err(error), Err(_)) | (Ok(_), Err(error)) => {
                Support::Unchecked(format!("{error}; delete the key `{key}` if it remains"))
            }
        }
    }

    async fn try_key_store(&self, key: &str) -> Result<String, TokenError> {
        let derivation = self.mechanisms.derivation()?;
        let sealed = self.seal_under_new_key(key, b"right", PLAINTEXT).await?;
        let open = |aad: &[u8]| {
            self.run(Operation::Open {
                key: key.into(),
                aad: aad.into(),
                sealed: sealed.clone(),
            })
        };
        if *open(b"right").await? != PLAINTEXT {
            return Err(TokenError::InvalidCiphertext);
        }
        match open(b"wrong").await {
            Err(TokenError::InvalidCiphertext) => Ok(derivation.to_string()),
            Err(error) => Err(error),
            Ok(_) => Err(TokenError::Module(
                "the token ignores authenticated data".into(),
            )),
        }
    }
}
