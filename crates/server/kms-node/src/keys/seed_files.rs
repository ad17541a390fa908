//! Reads the signing keys and the recovery key, whose files hold seeds in hexadecimal.

use kms_crypto::{CryptoError, RecoveryKey, SigningKey};
use kms_engine::signing_keys::SigningKeys;
use kms_os::file::read_secret;
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};
use zeroize::Zeroizing;

use crate::config::NodeConfig;

/// A key file that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("key `{}`: {why}", path.display())]
pub struct SeedFileError {
    path: PathBuf,
    why: String,
}

/// A line of 64 hex digits for each key, the newest first.
pub fn read_signing_keys(path: &Path) -> Result<SigningKeys, SeedFileError> {
    let keys = read_seeds(path)?.into_iter();
    let mut keys = keys.map(|seed| Arc::new(SigningKey::from_seed(seed)));
    let newest = keys.next().ok_or_else(|| SeedFileError {
        path: path.to_owned(),
        why: "it is empty".into(),
    })?;
    Ok(SigningKeys::new(newest, keys.collect()))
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
