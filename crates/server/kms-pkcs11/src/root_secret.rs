//! Protects the secret of a root key file with the best mechanism that works on a token.
//!
//! The result is either a ciphertext of [`Operation::Seal`], which has 124 bytes, or the
//! discriminant of a [`Wrapping`] followed by the wrapped secret, which never has that length.

use crate::{Operation, Token, TokenError, Wrapping};

const AAD: &[u8] = b"meridian/v1/root-key-token";
const SEALED_BYTES: usize = 124;

/// A secret that only its token can recover.
#[derive(Debug)]
pub struct ProtectedSecret {
    /// The input of [`Operation::recover_secret`].
    pub bytes: Vec<u8>,
    /// The names of the mechanisms used.
    pub mechanisms: String,
}

impl Operation {
    /// Returns the operation that reverses [`Token::protect_secret`].
    pub fn recover_secret(key: &str, protected: &[u8]) -> Result<Self, TokenError> {
        let key = key.to_owned();
        if protected.len() == SEALED_BYTES {
            return Ok(Self::Open {
                key,
                aad: AAD.to_vec(),
                sealed: protected.to_vec(),
            });
        }
        let (tag, wrapped) = protected
            .split_first()
            .ok_or(TokenError::InvalidCiphertext)?;
        let wrapping = Wrapping::ALL.into_iter().find(|one| *one as u8 == *tag);
        Ok(Self::Unwrap {
            key,
            wrapping: wrapping.ok_or(TokenError::InvalidCiphertext)?,
            wrapped: wrapped.to_vec(),
        })
    }
}

impl Token {
    /// Creates a key with the unused label `key`, and encrypts `secret` under it.
    ///
    /// A token's list of mechanisms shows neither which hashes OAEP accepts nor what its policy
    /// forbids. So each candidate is tried, until one recovers the secret.
    pub async fn protect_secret(
        &self,
        key: &str,
        secret: &[u8; 32],
    ) -> Result<ProtectedSecret, TokenError> {
        let derived = self
            .mechanisms
            .derivations
            .first()
            .map(|one| (one.to_string(), None));
        let wrapped = self
            .mechanisms
            .wrappings
            .iter()
            .map(|one| (one.to_string(), Some(*one)));
        let mut failures = Vec::new();
        for (mechanisms, wrapping) in derived.into_iter().chain(wrapped) {
            match self.protect_with(wrapping, key, secret).await {
                Ok(bytes) => return Ok(ProtectedSecret { bytes, mechanisms }),
                Err(error) if error.is_refusal() => failures.push(format!("{mechanisms}: {error}")),
                Err(error) => return Err(error),
            }
            self.run(Operation::DestroyKey(key.into())).await?;
        }
        Err(TokenError::Module(match failures.is_empty() {
            true => {
                "the token lacks a mechanism: it needs RSA-OAEP, AES key wrap, or AES-GCM with \
                     key derivation, and must be able to generate the key"
                    .into()
            }
            false => failures.join("; "),
        }))
    }

    async fn protect_with(
        &self,
        wrapping: Option<Wrapping>,
        key: &str,
        secret: &[u8; 32],
    ) -> Result<Vec<u8>, TokenError> {
        let protected = match wrapping {
            Some(wrapping) => {
                let wrap = Operation::Wrap {
                    key: key.into(),
                    wrapping,
                    secret: secret.to_vec().into(),
                };
                [&[wrapping as u8], self.run(wrap).await?.as_slice()].concat()
            }
            None => self.seal_under_new_key(key, AAD, secret).await?,
        };
        let recovered = self
            .run(Operation::recover_secret(key, &protected)?)
            .await?;
        match *recovered == secret {
            true => Ok(protected),
            false => Err(TokenError::InvalidCiphertext),
        }
    }

    pub(crate) async fn seal_under_new_key(
        &self,
        key: &str,
        aad: &[u8],
        plaintext: &[u8],
    ) -> Result<Vec<u8>, TokenError> {
        self.run(Operation::CreateKey(key.into())).await?;
        let seal = Operation::Seal {
            key: key.into(),
            aad: aad.into(),
            plaintext: plaintext.to_vec().into(),
        };
        Ok(self.run(seal).await?.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_secret_is_recognized_by_its_length_and_then_by_its_tag() {
        let recover = |bytes: &[u8]| match Operation::recover_secret("root", bytes) {
            Ok(Operation::Open { sealed, .. }) => Ok((None, sealed.len())),
            Ok(Operation::Unwrap {
                wrapping, wrapped, ..
            }) => Ok((Some(wrapping), wrapped.len())),
            other => Err(other.err()),
        };
        for (tag, wrapping, length) in [
            (1, Wrapping::Aes, 40),
            (2, Wrapping::AesPadded, 48),
            (3, Wrapping::RsaOaepSha256, 384),
            (4, Wrapping::RsaOaepSha1, 256),
        ] {
            let stored = vec![tag; 1 + length];
            assert_eq!(recover(&stored), Ok((Some(wrapping), length)));
            // A ciphertext starts with a random salt, which may look like a tag.
            assert_eq!(recover(&[tag; 124]), Ok((None, 124)));
        }
        for damaged in [&[][..], &[0; 41], &[5; 41]] {
            assert_eq!(recover(damaged), Err(Some(TokenError::InvalidCiphertext)));
        }
    }
}
