//! Finds a job that stays in a lost Region while others with the same key fail over. Only its
//! encryption context tells it from them. Pure.

use meridian_local::recording::{RecordedRequest, RequestResult};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use super::requests::{RegionLoss, purpose};

const MAX_PAIRS: usize = 100_000;
/// Stands for the pairs beyond a limit. No real pair lacks the `=`.
const UNRECORDED: &str = "";

/// For each kind of operation, what became of each pair of a context during the losses.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct ContextLog(BTreeMap<String, BTreeMap<String, PairResults>>);

#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
struct PairResults {
    /// The starts of the losses in which it failed.
    failed_in: BTreeSet<u64>,
    was_served: bool,
}

impl ContextLog {
    pub(super) fn add(&mut self, request: &RecordedRequest, loss: &RegionLoss) {
        let is_lost = loss.lost.contains(&request.target.region);
        let has_succeeded = request.result == RequestResult::Succeeded;
        if request.took_ms.is_none() || is_lost == has_succeeded {
            return;
        }
        let pairs = self
            .0
            .entry(purpose(&request.target).to_owned())
            .or_default();
        let mut is_cut = request.is_context_cut;
        for pair in &request.context {
            if pairs.len() < MAX_PAIRS || pairs.contains_key(pair) {
                let results = pairs.entry(pair.clone()).or_default();
                results.was_served |= has_succeeded;
                results.failed_in.extend(is_lost.then_some(loss.from_ms));
            } else {
                is_cut = true;
            }
        }
        if is_cut && is_lost {
            pairs.entry(UNRECORDED.to_owned()).or_default();
        }
    }

    /// Returns each operation with a job that may have stayed in the lost Region, and the reason.
    pub(super) fn doubts(&self) -> impl Iterator<Item = (&str, String)> {
        self.0.iter().filter_map(|(operation, pairs)| {
            // A pair that failed in only one loss may be the id of one record.
            let unserved = pairs
                .iter()
                .find(|(_, it)| !it.was_served && it.failed_in.len() > 1);
            let reason = match unserved {
                Some((pair, _)) => format!(
                    "No other Region served the application's {operation} with the encryption \
                     context {pair}; check that nothing depends on that"
                ),
                None if pairs.contains_key(UNRECORDED) => format!(
                    "The encryption contexts of the application's {operation} exceed what a drill \
                     records; check that each job with a context of its own fails over"
                ),
                None => return None,
            };
            Some((operation.as_str(), reason))
        })
    }
}
