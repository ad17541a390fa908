//! Rules 6 and 7: an eviction or promotion spans many keys, and is reported once, when its last key
//! is settled.

use kms_types::KeyId;
use std::collections::{BTreeMap, BTreeSet};

use crate::{KeyResult, Output};

#[derive(Debug, Clone, Default)]
pub(crate) struct Requests(BTreeMap<u64, Request>);

#[derive(Debug, Clone, Default)]
struct Request {
    pending: BTreeSet<KeyId>,
    results: BTreeMap<KeyId, KeyResult>,
}

impl Requests {
    /// Begins a request; the report, if it is about no keys.
    pub(crate) fn open(&mut self, request: u64, keys: &[KeyId]) -> Option<Output> {
        let pending = keys.iter().copied().collect();
        let results = BTreeMap::new();
        self.0.insert(request, Request { pending, results });
        self.report_if_done(request)
    }

    /// Settles one key; the report, if it was the last one.
    pub(crate) fn finish(&mut self, request: u64, key: KeyId, result: KeyResult) -> Option<Output> {
        let open = self.0.get_mut(&request)?;
        if !open.pending.remove(&key) {
            return None;
        }
        open.results.insert(key, result);
        self.report_if_done(request)
    }

    fn report_if_done(&mut self, request: u64) -> Option<Output> {
        if !self.0.get(&request)?.pending.is_empty() {
            return None;
        }
        let Request { results, .. } = self.0.remove(&request)?;
        Some(Output::Report { request, results })
    }
}
