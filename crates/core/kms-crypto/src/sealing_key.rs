//! What the root keys in a sealed file lie under, and how people open it: a passphrase, or some of
//! the shares of a secret. Files and their form are `kms-rootkey`'s matter.
//!
//! ```text
//!  passphrase ──Argon2id──► key ─┐
//!                                ├─seals──► SealingKey ──seals──► root keys
//!  m of n shares ──Shamir──► key ┘
//! ```

use argon2::{Algorithm, Argon2, Params, Version};
use kms_types::Entropy;
use std::fmt;
use vsss_rs::Gf256;
use zeroize::Zeroizing;

use crate::{
    CryptoError,
    aead::{self, NONCE_BYTES},
    entropy_rng::EntropyRng,
    primitives::hmac_sha256,
    transcript::Transcript,
};

const LABEL: &str = "meridian/v1/sealed-root-keys";

/// A random key of one file; wiped on drop.
///
/// ```compile_fail
/// fn copy(k: &kms_crypto::SealingKey) -> kms_crypto::SealingKey { k.clone() }
/// ```
/// ```compile_fail
/// fn write(k: &kms_crypto::SealingKey) -> String { serde_json::to_string(k).unwrap() }
/// ```
pub struct SealingKey(Box<Zeroizing<[u8; 32]>>);

/// How much work one guess of a passphrase is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PassphraseCost {
    /// Memory, in KiB.
    pub memory_kib: u32,
    /// Passes over it.
    pub passes: u32,
    /// Lanes that it is filled in.
    pub lanes: u32,
}

impl PassphraseCost {
    /// The second recommended choice of [RFC9106 §4]: it fits on every machine.
    pub const RECOMMENDED: Self = Self {
        memory_kib: 64 << 10,
        passes: 3,
        lanes: 4,
    };
    /// More is not computed, whatever a file says.
    const MOST: Self = Self {
        memory_kib: 1 << 20,
        passes: 16,
        lanes: 16,
    };
}

/// How many shares there are, and how many open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareCount {
    /// Any so many open.
    pub needed: u8,
    /// So many are made.
    pub made: u8,
}

/// A part of a secret that says nothing alone; wiped on drop. Its first byte is its number.
pub type Share = Zeroizing<Vec<u8>>;

impl SealingKey {
    /// A fresh random key.
    pub fn generate(entropy: &mut dyn Entropy) -> Self {
        let mut bytes = Box::new(Zeroizing::new([0; 32]));
        entropy.fill(bytes.as_mut_slice());
        Self(bytes)
    }

    /// The key with these 32 random bytes, which a PKCS#11 token keeps sealed.
    pub fn from_secret(secret: &[u8]) -> Option<Self> {
        let bytes: &[u8; 32] = secret.try_into().ok()?;
        Some(Self(Box::new(Zeroizing::new(*bytes))))
    }

    /// A short name of this key, by which a passphrase is known again at the cost of a guess.
    pub fn fingerprint(&self) -> [u8; 8] {
        let whole = hmac_sha256(self.0.as_slice(), &[b"meridian/v1/fingerprint"]);
        whole.first_chunk().copied().unwrap_or_default()
    }

    /// The key that a passphrase stands for.
    pub fn from_passphrase(
        passphrase: &str,
        salt: &[u8; 16],
        cost: PassphraseCost,
    ) -> Result<Self, CryptoError> {
        let PassphraseCost {
            memory_kib,
            passes,
            lanes,
        } = cost;
        let most = PassphraseCost::MOST;
        let failed = CryptoError::Primitive {
            primitive: "Argon2id",
        };
        if memory_kib > most.memory_kib || passes > most.passes || lanes > most.lanes {
            return Err(failed);
        }
        let params = Params::new(memory_kib, passes, lanes, Some(32));
        let params = params.map_err(|_| failed.clone())?;
        let mut key = Box::new(Zeroizing::new([0; 32]));
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(passphrase.as_bytes(), salt, key.as_mut_slice())
            .map_err(|_| failed)?;
        Ok(Self(key))
    }

    /// Splits this key. Fewer shares than are needed say nothing about it.
    pub fn split(
        &self,
        count: ShareCount,
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<Share>, CryptoError> {
        let ShareCount { needed, made } = count;
        let rng = EntropyRng(entropy);
        let shares = Gf256::split_bytes(needed.into(), made.into(), self.0.as_slice(), rng);
        let shares = shares.map_err(|_| CryptoError::Primitive {
            primitive: "secret sharing",
        })?;
        Ok(shares.into_iter().map(Zeroizing::new).collect())
    }

    /// The key that shares stand for. Too few, or such of another key, give another key, which
    /// opens nothing.
    pub fn combine(shares: &[Share]) -> Result<Self, CryptoError> {
        let failed = || CryptoError::InvalidWrappedKey;
        // The library takes plain vectors; it wipes none, so these are wiped here.
        let plain = Zeroizing::new(
            shares
                .iter()
                .map(|share| share.to_vec())
                .collect::<Vec<_>>(),
        );
        let secret = Gf256::combine_bytes(&*plain).map_err(|_| failed())?;
        let secret = Zeroizing::new(secret);
        let bytes: &[u8; 32] = secret.as_slice().try_into().map_err(|_| failed())?;
        Ok(Self(Box::new(Zeroizing::new(*bytes))))
    }

    /// Seals a secret; it opens with the same `about` only.
    pub fn seal(
        &self,
        about: &str,
        secret: &[u8],
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<u8>, CryptoError> {
        // Random nonces are safe here: a file is sealed a few times in its life.
        let nonce = entropy.array::<NONCE_BYTES>();
        let sealed = aead::seal_secret(&self.0, &nonce, &info(about), secret)?;
        Ok([&nonce[..], &sealed].concat())
    }

    /// Opens what [`Self::seal`] made.
    pub fn open(&self, about: &str, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (nonce, sealed) = sealed.split_first_chunk::<NONCE_BYTES>()?;
        aead::open_secret(&self.0, nonce, &info(about), sealed).ok()
    }

    /// Seals this key for whoever has another one.
    pub fn seal_for(
        &self,
        other: &Self,
        about: &str,
        entropy: &mut dyn Entropy,
    ) -> Result<Vec<u8>, CryptoError> {
        other.seal(about, self.0.as_slice(), entropy)
    }

    /// Opens what [`Self::seal_for`] made.
    pub fn opened_by(other: &Self, about: &str, sealed: &[u8]) -> Option<Self> {
        Self::from_secret(&other.open(about, sealed)?)
    }
}

fn info(about: &str) -> Vec<u8> {
    Transcript::new(LABEL).field(about.as_bytes()).into_bytes()
}

impl fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealingKey(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy_rng::test_entropy::Seeded;

    const CHEAP: PassphraseCost = PassphraseCost {
        memory_kib: 64,
        passes: 1,
        lanes: 1,
    };

    #[test]
    fn a_passphrase_gives_one_key_for_each_salt_and_cost() {
        let key = |passphrase, salt, cost| {
            let key = SealingKey::from_passphrase(passphrase, &[salt; 16], cost).unwrap();
            **key.0
        };
        let one = key("correct horse", 1, CHEAP);
        // As OpenSSL has it.
        let known = "f1bbbd8a6c0b0004ff416fe71708c5c71364bc9cc803468fd3a2cc558d1ca424";
        assert_eq!(hex::encode(one), known);
        assert_eq!(one, key("correct horse", 1, CHEAP));
        let dearer = PassphraseCost { passes: 2, ..CHEAP };
        for other in [
            key("correct horses", 1, CHEAP),
            key("correct horse", 2, CHEAP),
            key("correct horse", 1, dearer),
        ] {
            assert_ne!(one, other);
        }
        let endless = PassphraseCost {
            memory_kib: u32::MAX,
            ..CHEAP
        };
        assert!(SealingKey::from_passphrase("x", &[1; 16], endless).is_err());
    }

    #[test]
    fn any_so_many_shares_open_and_fewer_do_not() {
        let entropy = &mut Seeded::new(4);
        let key = SealingKey::generate(entropy);
        let sealed = key.seal("keys", b"secret", entropy).unwrap();
        let count = ShareCount { needed: 3, made: 5 };
        let shares = key.split(count, entropy).unwrap();
        assert_eq!(shares.len(), 5);
        let opens = |chosen: u8| {
            let chosen = (0..5).filter(|n| chosen >> n & 1 == 1);
            let chosen: Vec<Share> = chosen.map(|n: usize| shares[n].clone()).collect();
            let combined = SealingKey::combine(&chosen);
            combined.is_ok_and(|key| key.open("keys", &sealed).is_some())
        };
        for chosen in 0_u8..32 {
            assert_eq!(opens(chosen), chosen.count_ones() >= 3, "{chosen:05b}");
        }
        let twice = [shares[0].clone(), shares[0].clone(), shares[1].clone()];
        let twice = SealingKey::combine(&twice);
        assert!(twice.is_err() || twice.unwrap().open("keys", &sealed).is_none());
    }

    #[test]
    fn a_sealed_key_opens_for_its_holders_and_in_its_place() {
        let entropy = &mut Seeded::new(5);
        let key = SealingKey::generate(entropy);
        let person = SealingKey::generate(entropy);
        let sealed = key.seal_for(&person, "passphrase", entropy).unwrap();
        let opened = SealingKey::opened_by(&person, "passphrase", &sealed).unwrap();
        assert_eq!(**opened.0, **key.0);
        assert!(SealingKey::opened_by(&person, "shares", &sealed).is_none());
        assert!(SealingKey::opened_by(&key, "passphrase", &sealed).is_none());
        assert!(SealingKey::opened_by(&person, "passphrase", &sealed[..9]).is_none());
    }
}
