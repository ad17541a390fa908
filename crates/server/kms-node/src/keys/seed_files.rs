//! Reads the signing keys and the recovery key, whose files hold seeds in hexadecimal.

use kms_admin::delivery::KeyBytes;
use kms_crypto::{CryptoError, RecoveryKey, SigningKey, VerifyingKey};
use kms_engine::signing_keys::SigningKeys;
use kms_os::file::read_secret;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use zeroize::Zeroizing;

use crate::config::NodeConfig;
use crate::config::delivered::{Delivered, SIGNING_KEY};

const RECENT_SIGNING_KEYS: usize = 4;

/// A key file that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("key `{}`: {why}", path.display())]
pub struct SeedFileError {
    path: PathBuf,
    why: String,
}

/// A line of 64 hex digits for each key, the newest first.
pub fn read_signing_keys(path: &Path) -> Result<SigningKeys, SeedFileError> {
    signing_keys(read_seeds(path)?, path)
}

fn signing_keys(seeds: Vec<KeyBytes>, path: &Path) -> Result<SigningKeys, SeedFileError> {
    let mut keys = seeds
        .into_iter()
        .map(|it| Arc::new(SigningKey::from_seed(it)));
    let newest = keys.next().ok_or_else(|| SeedFileError {
        path: path.to_owned(),
        why: "it is empty".into(),
    })?;
    Ok(SigningKeys::new(newest, keys.collect()))
}

/// A node's two signing key files: the configured one, and the one that the kit has delivered.
#[derive(Clone)]
pub(crate) struct SigningKeyFiles {
    pub(super) configured: PathBuf,
    delivered: Delivered,
}

impl SigningKeyFiles {
    pub(crate) fn of(config: &NodeConfig) -> Self {
        Self {
            configured: config.signing_key.clone(),
            delivered: config.delivered.clone(),
        }
    }

    /// Returns the keys of both. The Region's directory says which one is in use.
    pub(crate) fn read(&self) -> Result<SigningKeys, SeedFileError> {
        signing_keys(self.seeds(Vec::new())?, &self.configured)
    }

    fn seeds(&self, mut all: Vec<KeyBytes>) -> Result<Vec<KeyBytes>, SeedFileError> {
        for path in self.delivered.both(SIGNING_KEY, &self.configured) {
            for seed in read_seeds(&path)? {
                all.extend((!all.contains(&seed)).then_some(seed));
            }
        }
        Ok(all)
    }

    /// Stores `new` in front of the most recent keys, which may be coming into use or still open
    /// sessions from other Regions.
    pub(super) fn store(
        &self,
        new: Vec<KeyBytes>,
        in_use: Option<VerifyingKey>,
    ) -> Result<(), SeedFileError> {
        let mut text = Zeroizing::new(String::with_capacity(65 * (RECENT_SIGNING_KEYS + 1)));
        for (position, seed) in self.seeds(new)?.into_iter().enumerate() {
            let line = Zeroizing::new(hex::encode(seed.as_slice()));
            let name = SigningKey::from_seed(seed).verifying();
            if position < RECENT_SIGNING_KEYS || Some(name) == in_use {
                text.extend([&line, "\n"]);
            }
        }
        let stored = self
            .delivered
            .store(SIGNING_KEY, &self.configured, text.as_bytes());
        stored.map_err(|error| SeedFileError {
            path: self.delivered.path(SIGNING_KEY),
            why: kms_os::error::explain(&error),
        })
    }
}

/// Only a local cluster has its recovery key on its nodes.
pub(crate) fn read_recovery_key(
    config: &NodeConfig,
) -> Result<Option<Arc<RecoveryKey>>, SeedFileError> {
    let path = config.local.as_ref().and_then(|l| l.recovery_key.as_ref());
    let Some(path) = path else { return Ok(None) };
    let fail = |error: CryptoError| SeedFileError {
        path: path.clone(),
        why: error.to_string(),
    };
    let seeds = read_seeds(path)?;
    let seed = seeds.first().ok_or_else(|| SeedFileError {
        path: path.clone(),
        why: "it is empty".into(),
    })?;
    let key = RecoveryKey::from_seed(seed).map_err(fail)?;
    Ok(Some(Arc::new(key)))
}

fn read_seeds(path: &Path) -> Result<Vec<Zeroizing<[u8; 32]>>, SeedFileError> {
    let fail = |why: String| SeedFileError {
        path: path.to_owned(),
        why,
    };
    let text = Zeroizing::new(read_secret(path).map_err(|e| fail(e.to_string()))?);
    let seeds = text.trim().lines().map(|line| {
        let mut seed = Zeroizing::new([0; 32]);
        let decoded = hex::decode_to_slice(line.trim(), seed.as_mut_slice());
        decoded.map_err(|_| fail("not 64 hex digits".into()))?;
        Ok(seed)
    });
    seeds.collect()
}
