//! Parsed private keys, kept for seconds. Preparing an RSA key costs more than signing (ADR 0015).

use kms_crypto::KeyMaterial;
use kms_types::{KeySpec, MaterialId};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const LIFETIME: Duration = Duration::from_secs(2);
const MAX_KEYS: usize = 256;

/// Keeps nothing until [`Self::run`] has started. An id is a hash of the key's id and its material.
#[derive(Default)]
pub(crate) struct PrivateKeyCache(Mutex<Option<Keys>>);

type Keys = BTreeMap<MaterialId, Arc<KeyMaterial>>;

/// Switches the cache off when its task ends, because nothing would expire the keys any more.
struct Running<'a>(&'a PrivateKeyCache);

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.0.replace(None);
    }
}

impl PrivateKeyCache {
    /// Empties the cache at an interval, so that an idle node wipes its keys too.
    pub(crate) async fn run(&self) {
        let _running = Running(self);
        loop {
            self.replace(Some(Keys::new()));
            tokio::time::sleep(LIFETIME).await;
        }
    }

    /// Returns the old keys, so that they are wiped outside the lock.
    fn replace(&self, keys: Option<Keys>) -> Option<Keys> {
        std::mem::replace(&mut self.0.lock(), keys)
    }

    pub(crate) fn share(&self, id: MaterialId, material: KeyMaterial) -> Arc<KeyMaterial> {
        // Only these keep a parsed form.
        let pays = material.spec().modulus_bits().is_some()
            || matches!(
                material.spec(),
                KeySpec::EccNistP256
                    | KeySpec::EccNistP384
                    | KeySpec::EccNistP521
                    | KeySpec::EccSecgP256k1
            );
        let material = Arc::new(material);
        match &mut *self.0.lock() {
            Some(keys) if pays && (keys.len() < MAX_KEYS || keys.contains_key(&id)) => {
                keys.entry(id).or_insert(material).clone()
            }
            _ => material,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy::OsEntropy;
    use tokio::time::{sleep, timeout};

    #[tokio::test(start_paused = true)]
    async fn a_limited_number_of_keys_is_kept_for_a_limited_time() {
        let cache = PrivateKeyCache::default();
        let key = "00000000-0000-4000-8000-000000000000".parse().unwrap();
        let add = || {
            let material = KeyMaterial::generate(KeySpec::EccNistP256, &mut OsEntropy).unwrap();
            Arc::downgrade(&cache.share(kms_crypto::material_id(&key, &material), material))
        };
        assert_eq!(add().strong_count(), 0, "it is switched off");
        let check = async {
            sleep(LIFETIME / 2).await;
            let keys: Vec<_> = (0..=MAX_KEYS).map(|_| add()).collect();
            let alive = || keys.iter().map(|it| it.strong_count()).sum::<usize>();
            assert_eq!(alive(), MAX_KEYS);
            sleep(LIFETIME).await;
            assert_eq!(alive(), 0);
            add()
        };
        let (_, last) = tokio::join!(timeout(LIFETIME * 7 / 4, cache.run()), check);
        assert_eq!(last.strong_count(), 0, "its task has ended");
        assert_eq!(add().strong_count(), 0);
    }
}
