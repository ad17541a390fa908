//! Where the application's data was written, and where it was read later. Pure.

use kms_failover::outage::RegionLoss;
use kms_types::{KeyArn, KeyId, Region};
use meridian_local::key_use::KeyUse;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Younger data may be what a probe has just written and reads back.
const MIN_AGE_MS: u64 = 1_000;
const MAX_ENTRIES: usize = 200_000;

/// Ciphertexts, MACs and signatures.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct DataHistory {
    /// By fingerprint.
    #[serde(skip)]
    origins: HashMap<u64, Origin>,
    /// Since when each key has data that the application may need. Zero stands for the setup.
    keys: BTreeMap<KeyArn, u64>,
    /// The keys with data from before the recording, which may come from any of their Regions.
    older_keys: BTreeSet<KeyId>,
    reads: Vec<Read>,
}

#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
struct Origin {
    /// Absent for data from before the recording.
    key: Option<KeyArn>,
    at_ms: u64,
    /// Whether it was made again, as the MAC of the same text is.
    #[serde(default)]
    is_repeated: bool,
}

/// A successful use of existing data by the application.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct Read {
    pub(super) at_ms: u64,
    /// In the Region that served it.
    pub(super) key: KeyArn,
    /// Its ciphertext's place in the ledger.
    pub(super) item: Option<usize>,
    pub(super) fingerprint: Option<u64>,
    origin: Origin,
}

/// Whether the operation makes or checks something that only KMS can verify later.
pub(super) fn needs_kms_to_verify(operation: &str) -> bool {
    matches!(operation, "GenerateMac" | "VerifyMac" | "Verify")
}

impl DataHistory {
    /// Notes where a successful use of any program has made data, if it has.
    pub(super) fn add_origin(&mut self, used: &KeyUse, at_ms: u64) {
        let is_new = !used.is_presented && !used.request.operation.starts_with("Verify");
        // Anybody with the public key can encrypt, so an unknown ciphertext need not be old.
        let may_be_new = is_new
            || used.ciphertext.is_some()
                && used
                    .algorithm
                    .as_ref()
                    .is_some_and(|it| it != "SYMMETRIC_DEFAULT");
        if let Some(fingerprint) = used
            .fingerprint
            .filter(|_| self.origins.len() < MAX_ENTRIES)
        {
            let known = self
                .origins
                .entry(fingerprint)
                .and_modify(|it| it.is_repeated |= is_new);
            known.or_insert(Origin {
                key: is_new.then(|| used.key.clone()),
                at_ms: if may_be_new { at_ms } else { 0 },
                is_repeated: false,
            });
        }
    }

    /// Notes a successful use of the application, or at time zero of its setup.
    pub(super) fn add_use(&mut self, used: &KeyUse, at_ms: u64, item: Option<usize>) {
        let needs_kms = used.ciphertext.is_some() || needs_kms_to_verify(&used.request.operation);
        let Some(fingerprint) = used.fingerprint.filter(|_| needs_kms) else {
            return;
        };
        let Some(origin) = self.origins.get(&fingerprint) else {
            // Beyond the limit, a read shows nothing, but its key must still be shown readable.
            self.keys.entry(used.key.clone()).or_insert(at_ms);
            return;
        };
        let key = origin.key.as_ref().unwrap_or(&used.key);
        self.keys.entry(key.clone()).or_insert(at_ms);
        if origin.key.is_none() && key.key.is_multi_region() {
            self.older_keys.insert(key.key);
        }
        // A program may verify a MAC by computing it again, so that counts too.
        if at_ms > 0 && origin.is_before(at_ms) && self.reads.len() < MAX_ENTRIES {
            self.reads.push(Read {
                at_ms,
                key: used.key.clone(),
                item,
                fingerprint: Some(fingerprint),
                origin: origin.clone(),
            });
        }
    }

    /// Whether one of these Regions is known to have made the data.
    pub(super) fn is_from(&self, fingerprint: u64, regions: &[Region]) -> bool {
        let key = self
            .origins
            .get(&fingerprint)
            .and_then(|it| it.key.as_ref());
        key.is_some_and(|it| regions.contains(&it.region))
    }

    /// Whether the use only verifies a signature that has just been made, as a self-test does.
    pub(super) fn is_self_test(&self, used: &KeyUse, at_ms: u64) -> bool {
        let origin = used.fingerprint.and_then(|it| self.origins.get(&it));
        used.request.operation == "Verify" && origin.is_some_and(|it| !it.is_before(at_ms))
    }

    /// Forgets what has so far counted as the application's.
    pub(super) fn disown(&mut self) {
        self.keys.retain(|_, since_ms| *since_ms == 0);
        self.older_keys.clear();
        self.reads.clear();
    }

    /// Returns the keys whose earlier data the loss puts at risk.
    pub(super) fn keys_at_risk(&self, loss: &RegionLoss) -> BTreeSet<KeyId> {
        let written = self.keys.iter().filter(|(key, since_ms)| {
            loss.affects(&key.region) && **since_ms <= loss.from_ms.saturating_sub(MIN_AGE_MS)
        });
        let written = written.map(|(key, _)| key.key);
        written.chain(self.older_keys.iter().copied()).collect()
    }

    /// Returns the reads at any time in the Regions that survive the loss.
    pub(super) fn reads_elsewhere<'a>(
        &'a self,
        loss: &'a RegionLoss,
    ) -> impl Iterator<Item = &'a Read> {
        self.reads
            .iter()
            .filter(|it| !loss.lost.contains(&it.key.region))
    }

    /// Returns the places in the ledger of what was read since `from_ms`.
    pub(super) fn items_read_since(&self, from_ms: u64) -> BTreeSet<usize> {
        let later = self.reads.iter().filter(|it| it.at_ms >= from_ms);
        later.filter_map(|it| it.item).collect()
    }

    /// Returns the places in the ledger of what one of these Regions has ever decrypted.
    pub(super) fn items_read_in(&self, regions: &BTreeSet<Region>) -> BTreeSet<usize> {
        let there = self
            .reads
            .iter()
            .filter(|it| regions.contains(&it.key.region));
        there.filter_map(|it| it.item).collect()
    }

    /// Returns those during the loss of data from before it.
    pub(super) fn reads_in<'a>(&'a self, loss: &'a RegionLoss) -> impl Iterator<Item = &'a Read> {
        self.reads_elsewhere(loss)
            .filter(|it| loss.contains(it.at_ms) && it.origin.is_before(loss.from_ms))
    }
}

impl Origin {
    fn is_before(&self, at_ms: u64) -> bool {
        self.at_ms <= at_ms.saturating_sub(MIN_AGE_MS)
    }
}

impl Read {
    /// Whether a health check may have made the same data just now.
    pub(super) fn may_be_new(&self) -> bool {
        self.origin.is_repeated
    }

    /// Whether the data was written in a lost Region, or may have been.
    pub(super) fn is_of_lost_data(&self, loss: &RegionLoss) -> bool {
        match &self.origin.key {
            Some(key) => loss.affects(&key.region),
            None => loss.lost.is_empty() || self.key.key.is_multi_region(),
        }
    }
}
