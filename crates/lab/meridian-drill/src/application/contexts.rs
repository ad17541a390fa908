//! Finds a job that stays in a lost Region while others with the same key fail over. Only its
//! encryption context tells it from them. Pure.

use kms_failover::outage::{RegionLoss, purpose};
use meridian_local::recording::{RecordedRequest, RequestResult};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

const MAX_PAIRS: usize = 100_000;
/// The AWS Encryption SDK draws this anew for each message, so also when it fails over.
pub(super) const SIGNING_KEY_NAME: &str = "aws-crypto-public-key";
/// Stands for the pairs beyond a limit.
const UNRECORDED: &str = "";
/// A pair that fails only for a moment of one loss may be the id of one record.
const MIN_JOB_MS: u64 = 2_000;

/// For each kind of operation, what became of each pair of a context, and of each set of names.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct ContextLog(BTreeMap<String, BTreeMap<String, PairResults>>);

#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
struct PairResults {
    /// The starts of the losses in which it failed.
    failed_in: BTreeSet<u64>,
    /// Those in which a survivor served it.
    served_in: BTreeSet<u64>,
    first_failure_ms: Option<u64>,
    last_failure_ms: u64,
    /// Whether a survivor has served it only once, and after every failure.
    #[serde(default)]
    is_served_last: bool,
}

impl ContextLog {
    pub(super) fn add(&mut self, request: &RecordedRequest, loss: &RegionLoss) {
        let is_lost = loss.lost.contains(&request.target.region);
        let has_succeeded = request.result == RequestResult::Succeeded;
        let operation = purpose(&request.target);
        if request.took_ms.is_none()
            || is_lost == has_succeeded
            || !matches!(operation, "Encrypt" | "Decrypt" | "ReEncrypt")
        {
            return;
        }
        let pairs = self.0.entry(operation.to_owned()).or_default();
        let names = context_names(request);
        let names = format!("{{{}}}", Vec::from_iter(names).join(", "));
        let mut is_cut = request.is_context_cut;
        let lasting = request
            .context
            .iter()
            .filter(|it| it.split('=').next() != Some(SIGNING_KEY_NAME));
        for pair in lasting.chain([&names]) {
            if pairs.len() >= MAX_PAIRS && !pairs.contains_key(pair) {
                is_cut = true;
                continue;
            }
            let results = pairs.entry(pair.clone()).or_default();
            results.is_served_last = !is_lost && results.served_in.is_empty();
            if is_lost {
                results.failed_in.insert(loss.from_ms);
                results.first_failure_ms.get_or_insert(request.at_ms);
                results.last_failure_ms = request.at_ms;
            } else {
                results.served_in.insert(loss.from_ms);
            }
        }
        if is_cut && is_lost {
            pairs.entry(UNRECORDED.to_owned()).or_default();
        }
    }

    /// Returns each operation with a job that may have stayed in the lost Region, and a pair of
    /// its context unless that was not recorded. `kinds` has the starts of the losses of each kind
    /// of steady fault.
    pub(super) fn doubts(&self, kinds: &[BTreeSet<u64>]) -> Vec<(&String, Option<&String>)> {
        let doubts = self.0.iter().filter_map(|(operation, pairs)| {
            // An operation that no survivor served at all is an unmet request.
            let mut served = kinds
                .iter()
                .filter(|kind| pairs.values().any(|it| !it.served_in.is_disjoint(kind)));
            let stuck = served.find_map(|kind| pairs.iter().find(|(_, it)| it.is_stuck_in(kind)));
            let pair = stuck.map(|(pair, _)| pair);
            (pair.is_some() || pairs.contains_key(UNRECORDED)).then_some((operation, pair))
        });
        doubts.collect()
    }
}

pub(super) fn context_names(request: &RecordedRequest) -> impl Iterator<Item = &str> {
    request.context.iter().filter_map(|it| it.split('=').next())
}

impl PairResults {
    fn is_stuck_in(&self, losses: &BTreeSet<u64>) -> bool {
        // One record's failover may end only in the next loss.
        let is_one_record = self.is_served_last && self.failed_in.len() == 1;
        let is_of_job = self.failed_in.union(&self.served_in).count() > 1 && !is_one_record
            || self
                .first_failure_ms
                .is_some_and(|ms| ms + MIN_JOB_MS <= self.last_failure_ms);
        is_of_job && !self.failed_in.is_disjoint(losses) && self.served_in.is_disjoint(losses)
    }
}
