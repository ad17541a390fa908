//! The requests of the user's programs, each attributed to its source. Pure.

use kms_types::Region;
use meridian_local::{
    key_use::{encrypts, may_write, uses_key},
    recording::{RecordedRequest, RequestResult, RequestTarget},
};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Equal requests that arrive within this time share an entry, if it is among the newest.
const MERGE_MS: u64 = 100;
const MERGE_DEPTH: usize = 32;
const MAX_ENTRIES: usize = 200_000;

/// Who sent a request. The drill's own requests are not recorded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum RequestSource {
    /// The application's setup command.
    Setup,
    /// The application, or its probe command.
    Application,
    /// The command of a `run` step.
    Runbook,
    /// Another program that uses the same cluster.
    Other,
}

/// One request, or several equal ones.
#[derive(Debug, Clone)]
pub(super) struct UserRequest {
    pub(super) source: RequestSource,
    pub(super) at_ms: u64,
    /// Absent while it is pending.
    pub(super) took_ms: Option<u64>,
    pub(super) target: RequestTarget,
    pub(super) result: RequestResult,
    pub(super) count: u64,
}

/// A period in which the same Regions were unavailable.
#[derive(Debug, Clone)]
pub(super) struct RegionLoss {
    pub(super) lost: BTreeSet<Region>,
    pub(super) survivors: Vec<Region>,
    pub(super) from_ms: u64,
    /// `u64::MAX` while it lasts.
    pub(super) to_ms: u64,
}

/// Requests that needed a lost Region, and that no other Region made up for.
#[derive(Debug, Clone, Serialize)]
pub struct UnmetRequest {
    /// Who sent them.
    pub source: RequestSource,
    /// What they asked.
    #[serde(flatten)]
    pub target: RequestTarget,
    /// How many there were.
    pub count: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct RequestLog {
    ended: Vec<UserRequest>,
    pending: BTreeMap<u64, UserRequest>,
}

impl RequestLog {
    /// Returns `false` if the log is full.
    pub(super) fn add(&mut self, source: RequestSource, request: &RecordedRequest) -> bool {
        let new = UserRequest {
            source,
            at_ms: request.at_ms,
            took_ms: request.took_ms,
            target: request.target.clone(),
            result: request.result.clone(),
            count: 1,
        };
        if new.took_ms.is_none() {
            self.pending.insert(request.id, new);
            return true;
        }
        self.pending.remove(&request.id);
        let is_full = self.ended.len() >= MAX_ENTRIES;
        let equal = self.ended.iter_mut().rev().take(MERGE_DEPTH).find(|it| {
            it.at_ms.abs_diff(new.at_ms) < MERGE_MS
                && (it.source, &it.target, &it.result) == (source, &new.target, &new.result)
        });
        match equal {
            Some(equal) => equal.count += 1,
            None if is_full => return false,
            None => self.ended.push(new),
        }
        true
    }

    /// Attributes what has so far counted as the application's to other programs.
    pub(super) fn disown(&mut self) {
        let all = self.ended.iter_mut().chain(self.pending.values_mut());
        all.filter(|it| it.source == RequestSource::Application)
            .for_each(|it| it.source = RequestSource::Other);
    }

    pub(super) fn of(&self, source: RequestSource) -> impl Iterator<Item = &UserRequest> + Clone {
        self.ended
            .iter()
            .chain(self.pending.values())
            .filter(move |it| it.source == source)
    }

    /// Counts the KMS requests of `source` that have ended and match.
    pub(super) fn count(
        &self,
        source: RequestSource,
        matches: impl Fn(&UserRequest) -> bool,
    ) -> u64 {
        let ended = self
            .of(source)
            .filter(|it| it.took_ms.is_some() && it.target.service == "kms");
        ended.filter(|it| matches(it)).map(|it| it.count).sum()
    }

    pub(super) fn unmet(&self, losses: &[RegionLoss]) -> Vec<UnmetRequest> {
        let mut counts: BTreeMap<_, u64> = BTreeMap::new();
        for source in [RequestSource::Application, RequestSource::Runbook] {
            for loss in losses {
                let is_lost = |it: &UserRequest| loss.lost.contains(&it.target.region);
                // An application may have prepared its standby Region before the fault.
                let is_timely = |it: &UserRequest| {
                    source == RequestSource::Application || it.at_ms >= loss.from_ms
                };
                let served = self
                    .of(source)
                    .filter(|it| it.has_succeeded() && !is_lost(it) && is_timely(it));
                let served = BTreeSet::from_iter(served.map(UserRequest::purpose));
                let failed = self.of(source).filter(|it| {
                    it.has_failed() && is_lost(it) && (loss.from_ms..loss.to_ms).contains(&it.at_ms)
                });
                for request in failed.filter(|it| !served.contains(it.purpose())) {
                    *counts.entry((source, request.target.clone())).or_default() += request.count;
                }
            }
        }
        counts
            .into_iter()
            .map(|((source, target), count)| UnmetRequest {
                source,
                target,
                count,
            })
            .collect()
    }
}

impl UserRequest {
    pub(super) fn has_succeeded(&self) -> bool {
        self.result == RequestResult::Succeeded
    }

    /// Whether it met an outage, as opposed to a refusal.
    pub(super) fn has_failed(&self) -> bool {
        matches!(
            self.result,
            RequestResult::Failed(_) | RequestResult::NoResponse
        )
    }

    /// Equal for operations that can replace each other.
    pub(super) fn purpose(&self) -> &str {
        match self.target.operation.as_str() {
            operation if encrypts(operation) => "Encrypt",
            operation => operation,
        }
    }
}

impl UnmetRequest {
    /// Returns `false` for what a program can often do without, such as a health check.
    pub(super) fn is_essential(&self) -> bool {
        let operation = &self.target.operation;
        is_essential(&self.target) || self.source == RequestSource::Runbook && may_write(operation)
    }

    pub(super) fn in_words(&self) -> String {
        let owner = if self.source == RequestSource::Runbook {
            "runbook"
        } else {
            "application"
        };
        format!("the {owner}'s {}", describe(&self.target))
    }
}

/// Whether a request uses a key or fetches credentials.
pub(super) fn is_essential(target: &RequestTarget) -> bool {
    uses_key(&target.operation)
        || target.service == "sts" && target.operation != "GetCallerIdentity"
}

/// Returns a phrase such as "Encrypt with alias/orders in us-east-1".
pub(super) fn describe(target: &RequestTarget) -> String {
    let RequestTarget {
        service,
        operation,
        region,
        key,
    } = target;
    match key {
        Some(key) => format!("{operation} with {key} in {region}"),
        None => format!("{service}:{operation} in {region}"),
    }
}
