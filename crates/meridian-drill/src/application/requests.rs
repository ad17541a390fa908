//! The requests of the user's programs, each attributed to its source. Pure.

use kms_types::Region;
use meridian_local::{
    call_fault::key_name,
    key_use::{encrypts, may_write, uses_key},
    recording::{RecordedRequest, RequestResult, RequestTarget},
};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// Equal requests that arrive within this time share an entry, if it is among the newest.
const MERGE_MS: u64 = 100;
const MERGE_DEPTH: usize = 32;
const MAX_ENTRIES: usize = 200_000;
/// A program repeats a failed request elsewhere within this time.
const FAILOVER_MS: u64 = 1_000;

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
    /// `false` for what may be a health check: a query, or one key while others failed over.
    pub essential: bool,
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
        let sources = [RequestSource::Application, RequestSource::Runbook];
        sources
            .into_iter()
            .flat_map(|source| self.unmet_of(source, losses))
            .collect()
    }

    fn unmet_of(&self, source: RequestSource, losses: &[RegionLoss]) -> Vec<UnmetRequest> {
        let mut ever_served = BTreeSet::new();
        let mut served_keys: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for request in self.of(source).filter(|it| it.has_succeeded()) {
            ever_served.insert((request.purpose(), &request.target.region));
            if loss_at(losses, request.at_ms)
                .is_some_and(|it| !it.lost.contains(&request.target.region))
            {
                served_keys
                    .entry(request.purpose())
                    .or_default()
                    .insert(request.key_name());
            }
        }
        let mut failed: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for request in self.of(source).filter(|it| it.has_failed()) {
            let Some(loss) = loss_at(losses, request.at_ms)
                .filter(|it| it.lost.contains(&request.target.region))
            else {
                continue;
            };
            // Credentials for a standby Region may be older than the outage, and the failover of
            // its last requests may come after it.
            let is_last = request.at_ms + request.took_ms.unwrap_or(0) + FAILOVER_MS > loss.to_ms;
            let is_timeless = source == RequestSource::Application
                && (is_last || request.target.service == "sts");
            if !is_timeless
                || !loss
                    .survivors
                    .iter()
                    .any(|it| ever_served.contains(&(request.purpose(), it)))
            {
                failed.entry(request.purpose()).or_default().push(request);
            }
        }
        let mut unmet = BTreeMap::new();
        for (purpose, requests) in failed {
            let served = served_keys.remove(purpose).unwrap_or_default();
            // A key may have another name in the other Region, so only their numbers compare.
            if BTreeSet::from_iter(requests.iter().map(|it| it.key_name())).len() <= served.len() {
                continue;
            }
            for UserRequest { target, count, .. } in requests
                .into_iter()
                .filter(|it| !served.contains(it.key_name()))
            {
                let is_needed = is_essential(target)
                    || source == RequestSource::Runbook && may_write(&target.operation);
                let new = UnmetRequest {
                    source,
                    target: target.clone(),
                    count: 0,
                    essential: is_needed && served.is_empty(),
                };
                unmet.entry(target).or_insert(new).count += count;
            }
        }
        unmet.into_values().collect()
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

    fn key_name(&self) -> &str {
        key_name(self.target.key.as_deref().unwrap_or_default())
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
    pub(super) fn in_words(&self) -> String {
        let owner = if self.source == RequestSource::Runbook {
            "runbook"
        } else {
            "application"
        };
        format!("the {owner}'s {}", describe(&self.target))
    }
}

pub(super) fn loss_at(losses: &[RegionLoss], at_ms: u64) -> Option<&RegionLoss> {
    losses
        .iter()
        .find(|it| (it.from_ms..it.to_ms).contains(&at_ms))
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
