//! Values that expire by the cluster's virtual clock.

use kms_types::Timestamp;
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use std::collections::HashMap;

pub(crate) const MINUTE_MS: u64 = 60_000;
/// A full cache is emptied, which only causes more KMS calls.
const MAX_ENTRIES: usize = 50_000;

#[derive(Default)]
pub(crate) struct Cache(Mutex<HashMap<String, (Timestamp, Value)>>);

impl Cache {
    pub(crate) fn get<T: DeserializeOwned>(&self, name: &str, now: Timestamp) -> Option<T> {
        let entries = self.0.lock();
        let (_, value) = entries.get(name).filter(|(expiry, _)| now < *expiry)?;
        T::deserialize(value).ok()
    }

    pub(crate) fn insert(&self, name: String, value: &impl Serialize, expiry: Timestamp) {
        let mut entries = self.0.lock();
        if entries.len() >= MAX_ENTRIES {
            entries.clear();
        }
        entries.insert(name, (expiry, json!(value)));
    }

    pub(crate) fn remove_all(&self, prefix: &str) {
        self.0.lock().retain(|name, _| !name.starts_with(prefix));
    }

    pub(crate) fn clear(&self) {
        self.0.lock().clear();
    }
}
