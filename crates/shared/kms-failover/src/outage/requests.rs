//! The requests of the user's programs, each attributed to its source.

use kms_types::Region;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use super::{RequestResult, RequestTarget, key_name, purpose};

/// Equal requests that arrive within this time share an entry, if it is among the newest.
const MERGE_MS: u64 = 100;
const MERGE_DEPTH: usize = 32;
/// The first ones keep their own times, so that a check's request does not count for a probe.
const EXACT_ENTRIES: usize = 10_000;
const MAX_ENTRIES: usize = 200_000;
const MAX_BUCKETS: u64 = 200;
const MIN_BUCKET_MS: u64 = 250;

/// Who sent a request. The drill's own requests are not recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RequestSource {
    /// The application's setup command.
    Setup,
    /// The application, or its probe command.
    Application,
    /// The application's check, if it calls KMS itself.
    Check,
    /// The command of a `run` step.
    Runbook,
    /// Another program that uses the same cluster.
    Other,
}

/// One request, or several equal ones.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UserRequest {
    pub source: RequestSource,
    pub at_ms: u64,
    /// Absent while it is pending.
    pub took_ms: Option<u64>,
    pub target: RequestTarget,
    /// The names in its encryption context.
    #[serde(default)]
    pub context: Vec<String>,
    /// Whether a service such as S3 has sent it, with success, for the program.
    #[serde(default)]
    pub is_by_service: bool,
    /// Digests of the objects, items or ciphertexts that it has read, if they may be settings.
    #[serde(default)]
    pub items: Vec<u64>,
    pub result: RequestResult,
    pub count: u64,
}

/// A period in which the same Regions were unavailable.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RegionLoss {
    pub lost: BTreeSet<Region>,
    pub survivors: Vec<Region>,
    pub from_ms: u64,
    /// `u64::MAX` while it lasts.
    pub to_ms: u64,
}

/// The application's requests to one Region in a short time, by result.
#[derive(Debug, Clone, Serialize)]
pub struct RequestBucket {
    /// The Region.
    pub region: Region,
    /// The start.
    pub from_ms: u64,
    /// The end.
    pub to_ms: u64,
    /// The count of each result that occurred.
    pub results: BTreeMap<&'static str, u64>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RequestLog {
    ended: Vec<UserRequest>,
    pending: BTreeMap<u64, UserRequest>,
}

impl RequestLog {
    /// Returns `false` if the log is full.
    pub fn add(&mut self, id: u64, new: UserRequest) -> bool {
        if new.took_ms.is_none() {
            self.pending.insert(id, new);
            return true;
        }
        self.pending.remove(&id);
        let is_full = self.ended.len() >= MAX_ENTRIES;
        let later = self.ended.iter_mut().skip(EXACT_ENTRIES);
        let equal = later.rev().take(MERGE_DEPTH).find(|it| {
            it.at_ms.abs_diff(new.at_ms) < MERGE_MS
                && (&it.context, &it.items) == (&new.context, &new.items)
                && (it.source, &it.target, &it.result) == (new.source, &new.target, &new.result)
        });
        match equal {
            Some(equal) => equal.count += 1,
            None if is_full => return false,
            None => self.ended.push(new),
        }
        true
    }

    /// Attributes what has so far counted as the application's to other programs.
    pub fn disown(&mut self) {
        let all = self.ended.iter_mut().chain(self.pending.values_mut());
        all.filter(|it| it.source == RequestSource::Application)
            .for_each(|it| it.source = RequestSource::Other);
    }

    pub fn of(&self, source: RequestSource) -> impl Iterator<Item = &UserRequest> + Clone {
        self.ended
            .iter()
            .chain(self.pending.values())
            .filter(move |it| it.source == source)
    }

    /// Counts the KMS requests of `source` that have ended and match.
    pub fn count(&self, source: RequestSource, matches: impl Fn(&UserRequest) -> bool) -> u64 {
        let ended = self
            .of(source)
            .filter(|it| it.took_ms.is_some() && it.target.service == "kms");
        ended.filter(|it| matches(it)).map(|it| it.count).sum()
    }

    /// Sums up the application's requests for a chart.
    pub fn buckets(&self, end_ms: u64) -> Vec<RequestBucket> {
        let length_ms = (end_ms / MAX_BUCKETS + 1).next_multiple_of(MIN_BUCKET_MS);
        let mut buckets: BTreeMap<_, BTreeMap<_, u64>> = BTreeMap::new();
        for request in self.of(RequestSource::Application) {
            let result = match request.result {
                RequestResult::Succeeded => "succeeded",
                RequestResult::Refused(_) => "refused",
                RequestResult::Failed(_) => "failed",
                RequestResult::NoResponse => "no-response",
            };
            let bucket = buckets.entry((&request.target.region, request.at_ms / length_ms));
            *bucket.or_default().entry(result).or_default() += request.count;
        }
        let bucket = |((region, number), results): ((&Region, u64), _)| RequestBucket {
            region: region.clone(),
            from_ms: number * length_ms,
            to_ms: (number + 1) * length_ms,
            results,
        };
        buckets.into_iter().map(bucket).collect()
    }
}

impl RegionLoss {
    pub fn contains(&self, at_ms: u64) -> bool {
        (self.from_ms..self.to_ms).contains(&at_ms)
    }

    /// Whether the Region is lost. A fault that loses none may affect any.
    pub fn affects(&self, region: &Region) -> bool {
        self.lost.is_empty() || self.lost.contains(region)
    }
}

impl UserRequest {
    pub fn has_succeeded(&self) -> bool {
        self.result == RequestResult::Succeeded
    }

    /// Whether it met an outage, as opposed to a refusal.
    pub fn has_failed(&self) -> bool {
        matches!(
            self.result,
            RequestResult::Failed(_) | RequestResult::NoResponse
        )
    }

    /// Whether it has found that an object, a parameter or a secret does not exist. A program may
    /// cache that too.
    pub fn is_miss(&self) -> bool {
        const CODES: [&str; 4] = [
            "NoSuchKey",
            "404",
            "ParameterNotFound",
            "ResourceNotFoundException",
        ];
        (self.target.reads_setting() || self.target.operation == "HeadObject")
            && matches!(&self.result, RequestResult::Refused(code) if CODES.iter().any(|it| code.ends_with(it)))
    }

    /// Returns `u64::MAX` while it is pending.
    pub fn end_ms(&self) -> u64 {
        self.took_ms.map_or(u64::MAX, |ms| self.at_ms + ms)
    }

    pub fn key_name(&self) -> &str {
        key_name(self.target.key.as_deref().unwrap_or_default())
    }

    pub fn purpose(&self) -> &str {
        purpose(&self.target)
    }
}

pub fn loss_at(losses: &[RegionLoss], at_ms: u64) -> Option<&RegionLoss> {
    losses.iter().find(|it| it.contains(at_ms))
}
