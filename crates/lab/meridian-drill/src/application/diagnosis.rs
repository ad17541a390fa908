//! Explains an outage of the application by its own requests. Pure.

use kms_failover::Cause;
use meridian_local::{
    key_use::uses_key,
    recording::{RequestResult, RequestTarget},
};
use meridian_replicas::{Obstacle, ObstacleKind};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::{
    evidence::GatewayEvidence,
    requests::{RequestSource, UserRequest, describe, is_essential, loss_at},
};
use crate::html::time;

/// A shorter wait for a silent Region is an ordinary timeout.
pub(super) const MIN_HANG_MS: u64 = 5_000;
/// The topic of the findings about whether and when the application fails over.
pub(super) const FAILOVER: &str = "failover";
/// A failover within this time of the first failure is not slow.
const PROMPT_MS: u64 = 1_000;

/// The cause of a failure, and its usual fix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// A stable name, such as `no-failover`.
    pub cause: &'static str,
    /// Why a survivor refuses the key, as the twin names it. `cause` may cover several of these.
    pub precise_cause: Option<Cause>,
    /// What the drill saw.
    pub detail: String,
    /// What to do.
    pub fix: &'static str,
    /// Equal for findings that describe one behavior, as different faults and requests show it.
    #[serde(skip)]
    pub(super) topic: Option<&'static str>,
}

impl Finding {
    /// Returns the cause for a person: the precise one, with the stable name if that differs.
    pub(crate) fn title(&self) -> String {
        match self
            .precise_cause
            .map(Cause::name)
            .filter(|name| *name != self.cause)
        {
            Some(precise) => format!("{} ({precise})", self.cause),
            None => self.cause.to_owned(),
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum FailureCause {
    Key(ObstacleKind),
    NoFailover,
    SlowFailover,
    PartialFailover,
    ReadsOnlyAtHome,
    WritesNeedBoth,
    Hang,
    PinnedArn,
    UnknownRegion,
    StsDependency,
    IamDependency,
    Promotion,
    Crash,
    FailedRequests,
    RefusedRequests,
    Unexplained,
}

impl FailureCause {
    pub(super) fn because(self, detail: impl Into<String>) -> Finding {
        let (cause, fix) = match self {
            Self::Key(kind @ ObstacleKind::SingleRegionKey) => ("single-region-key", kind.fix()),
            Self::Key(kind @ ObstacleKind::NoReplica) => ("no-replica", kind.fix()),
            Self::Key(kind @ ObstacleKind::AliasMissing) => ("alias-missing", kind.fix()),
            Self::Key(kind @ ObstacleKind::GrantMissing) => ("grant-missing", kind.fix()),
            Self::Key(kind @ ObstacleKind::PolicyMissing) => ("policy-missing", kind.fix()),
            Self::NoFailover => (
                "no-failover",
                "Send the request to another Region when it fails or times out.",
            ),
            Self::SlowFailover => (
                "slow-failover",
                "Fail over sooner: after fewer errors, retries or health checks.",
            ),
            Self::PartialFailover => (
                "partial-failover",
                "Fail over every request, on errors and on timeouts, also at startup. Return to a \
                 Region only when it has been stable for a while.",
            ),
            Self::ReadsOnlyAtHome => (
                "partial-failover",
                "Read a record in any Region that has its key, and not only in the one that wrote \
                 it. In the AWS Encryption SDK, use a multi-Region-aware keyring.",
            ),
            Self::WritesNeedBoth => (
                "partial-failover",
                "Let a write succeed if only one of its Regions responds, or use one multi-Region \
                 key and fail over.",
            ),
            Self::Hang => (
                "hang",
                "Set connect and read timeouts of a few seconds, and few retries, before failover.",
            ),
            Self::PinnedArn => ("pinned-arn", Cause::PinnedArn.fix()),
            Self::UnknownRegion => (
                "unknown-region",
                "Name your application's Regions with --regions.",
            ),
            Self::StsDependency => (
                "sts-dependency",
                "Call the Regional STS endpoint of the Region that you fail over to.",
            ),
            Self::IamDependency => (
                "iam-dependency",
                "Create users, roles and policies in advance. On AWS, the IAM API needs us-east-1.",
            ),
            Self::Promotion => (
                "promotion",
                "Use the replicas as they are. On AWS, only the primary's Region can hand it over.",
            ),
            Self::Crash => ("crash", "Handle KMS errors instead of exiting."),
            Self::FailedRequests => (
                "failed-requests",
                "Retry throttling and server errors with backoff, and handle other errors.",
            ),
            Self::RefusedRequests => (
                "failed-requests",
                "A retry will not help. Correct the request, or the key or credentials that it \
                 uses in that Region.",
            ),
            Self::Unexplained => ("unexplained", "Read the application's log for that time."),
        };
        Finding {
            cause,
            precise_cause: matches!(self, Self::PinnedArn).then_some(Cause::PinnedArn),
            detail: detail.into(),
            fix,
            topic: match self {
                Self::NoFailover | Self::SlowFailover | Self::PartialFailover => Some(FAILOVER),
                Self::ReadsOnlyAtHome | Self::WritesNeedBoth | Self::Hang | Self::StsDependency => {
                    Some(fix)
                }
                _ => None,
            },
        }
    }

    pub(super) fn name(self) -> &'static str {
        self.because("").cause
    }

    /// Returns the cause if nothing made up for a request to a lost Region.
    pub(super) fn of_unmet(target: &RequestTarget) -> Self {
        match target.service.as_str() {
            "sts" => Self::StsDependency,
            "iam" => Self::IamDependency,
            _ if target.operation == "UpdatePrimaryRegion" => Self::Promotion,
            _ => Self::NoFailover,
        }
    }
}

impl From<Obstacle> for Finding {
    fn from(obstacle: Obstacle) -> Self {
        Self {
            precise_cause: obstacle.cause,
            fix: obstacle.fix(),
            ..FailureCause::Key(obstacle.kind).because(obstacle.detail)
        }
    }
}

/// Explains why the application or its check failed in `period`. `has_relapsed` is set if it
/// failed on and off, and `wait_ms` is its longest probe in that time.
pub(super) fn diagnose(
    evidence: &GatewayEvidence,
    source: RequestSource,
    period: Range<u64>,
    has_relapsed: bool,
    wait_ms: u64,
) -> Vec<Finding> {
    let all = evidence.requests.of(source);
    let during = Vec::from_iter(all.clone().filter(|it| period.contains(&it.at_ms)));
    let failed = during.iter().filter(|it| it.has_failed());
    let failing = BTreeSet::from_iter(failed.clone().map(|it| &it.target.region));
    let losses = evidence
        .losses
        .iter()
        .filter(|it| it.from_ms < period.end && period.start < it.to_ms);
    let lost = BTreeSet::from_iter(
        losses
            .flat_map(|it| &it.lost)
            .filter(|it| failing.contains(it)),
    );
    let is_elsewhere = |it: &UserRequest| it.has_succeeded() && !lost.contains(&it.target.region);
    let served = BTreeSet::from_iter(
        during
            .iter()
            .filter(|it| is_elsewhere(it))
            .map(|it| it.purpose()),
    );

    // A refusal that it also gets without a fault is one that it expects.
    let calm_ms = evidence
        .losses
        .first()
        .map_or(period.start, |it| it.from_ms.min(period.start));
    let usual = BTreeSet::from_iter(
        all.clone()
            .filter(|it| it.at_ms < calm_ms)
            .map(|it| (&it.target, &it.result)),
    );
    let mut seen = BTreeSet::new();
    let refused = during.iter().filter(|it| {
        let is_expected = usual.contains(&(&it.target, &it.result))
            && (served.contains(it.purpose()) || !is_essential(&it.target));
        !is_expected && seen.insert((&it.target, &it.result))
    });
    let mut findings = Vec::new();
    let mut explained = served.clone();
    for request in refused {
        let found = explain_refusal(evidence, request);
        explained.extend((!found.is_empty()).then(|| request.purpose()));
        findings.extend(found);
    }

    let mut in_lost: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for request in failed.clone().filter(|it| lost.contains(&it.target.region)) {
        in_lost.entry(request.purpose()).or_default().push(*request);
    }
    let outage = Outage {
        evidence,
        source,
        period,
        has_relapsed,
        wait_ms,
    };
    for (purpose, requests) in &in_lost {
        // A single failure may be the second half of a job whose first half fails from then on.
        if let Some(first) = requests.iter().min_by_key(|it| it.at_ms)
            && is_essential(&first.target)
            && !explained.contains(purpose)
            && (requests
                .iter()
                .filter(|it| it.end_ms() < outage.period.end)
                .count()
                > 1
                || outage.waited_ms(first) >= MIN_HANG_MS)
        {
            findings.push(outage.explain(first));
        }
    }
    if !findings.is_empty() {
        return findings;
    }
    let worst = in_lost.into_values().flatten().max_by_key(|it| {
        (
            is_essential(&it.target),
            !served.contains(it.purpose()),
            it.target.service != "kms",
            std::cmp::Reverse(it.at_ms),
        )
    });
    match worst {
        Some(worst) => vec![outage.explain(worst)],
        None => Vec::from_iter(failed.take(1).map(|it| {
            match it.target.service == "kms" || served.contains(it.purpose()) {
                true => FailureCause::FailedRequests.because(outcome(it)),
                false => FailureCause::of_unmet(&it.target).because(outcome(it)),
            }
        })),
    }
}

/// A time in which the application failed.
struct Outage<'a> {
    evidence: &'a GatewayEvidence,
    source: RequestSource,
    period: Range<u64>,
    has_relapsed: bool,
    wait_ms: u64,
}

impl Outage<'_> {
    /// Returns the longest wait in this time for a response to a request of this kind.
    fn waited_ms(&self, request: &UserRequest) -> u64 {
        let same = self.evidence.requests.of(self.source).filter(|it| {
            it.result == RequestResult::NoResponse
                && it.purpose() == request.purpose()
                && it.end_ms() > self.period.start
        });
        let waits = same.map(|it| it.end_ms().min(self.period.end).saturating_sub(it.at_ms));
        waits.max().unwrap_or(0)
    }

    /// Explains a request that a lost Region left unanswered.
    fn explain(&self, request: &UserRequest) -> Finding {
        let seen = outcome(request);
        let waited_ms = self.wait_ms.max(self.waited_ms(request));
        if request.result == RequestResult::NoResponse && waited_ms >= MIN_HANG_MS {
            let waited = time(waited_ms);
            return FailureCause::Hang.because(format!(
                "{seen}, and the application waited {waited} or more"
            ));
        }
        let losses = self
            .evidence
            .losses
            .iter()
            .filter(|it| it.from_ms < self.period.end);
        let moved = losses.flat_map(|it| self.evidence.served_in(self.source, it));
        let (now, earlier): (Vec<_>, Vec<_>) = moved
            .filter(|it| it.at_ms < self.period.end)
            .partition(|it| it.at_ms >= self.period.start);
        let is_same = |it: &&&UserRequest| it.purpose() == request.purpose();
        let first_move_ms = now.iter().filter(is_same).map(|it| it.at_ms).min();
        let around = request
            .at_ms
            .saturating_sub(PROMPT_MS)
            .max(self.period.start)
            ..request.end_ms().saturating_add(PROMPT_MS);
        let is_prompt = self.evidence.requests.of(self.source).any(|it| {
            it.has_succeeded()
                && is_same(&&it)
                && it.target.region != request.target.region
                && around.contains(&it.at_ms)
        });
        let is_kms = request.target.service == "kms";
        let moves_others = is_kms && now.iter().any(|it| uses_key(&it.target.operation));
        let writes_in_both = loss_at(&self.evidence.losses, request.at_ms)
            .is_some_and(|it| request.purpose() == "Encrypt" && self.evidence.writes_in_both(it));
        match first_move_ms {
            _ if writes_in_both && !self.has_relapsed && (is_prompt || first_move_ms.is_none()) => {
                let mut finding = FailureCause::WritesNeedBoth
                    .because(format!("{seen}; it writes in two Regions, and needs both"));
                if !moves_others {
                    finding.cause = FailureCause::NoFailover.name();
                }
                finding
            }
            None if moves_others => {
                let cause = match request.purpose() {
                    "Decrypt" => FailureCause::ReadsOnlyAtHome,
                    _ => FailureCause::PartialFailover,
                };
                cause.because(format!(
                    "{seen}; other operations failed over, but this one did not"
                ))
            }
            None if !is_kms || !earlier.iter().any(|it| is_same(&it)) => {
                FailureCause::of_unmet(&request.target)
                    .because(format!("{seen}, and was not sent to another Region"))
            }
            Some(at_ms) if !self.has_relapsed && !is_prompt => {
                FailureCause::SlowFailover.because(format!(
                    "{seen}; another Region first served it {} after the fault",
                    time(at_ms - self.period.start)
                ))
            }
            _ => FailureCause::PartialFailover
                .because(format!("{seen}; it failed over only some of the time")),
        }
    }
}

fn explain_refusal(evidence: &GatewayEvidence, request: &UserRequest) -> Vec<Finding> {
    let RequestResult::Refused(code) = &request.result else {
        return Vec::new();
    };
    let RequestTarget { region, key, .. } = &request.target;
    let named_region = key.as_deref().and_then(|name| name.split(':').nth(3));
    let seen = outcome(request);
    let cause = match loss_at(&evidence.losses, request.at_ms) {
        Some(loss) if loss.lost.contains(region) => return Vec::new(),
        Some(loss) if !loss.survivors.contains(region) => FailureCause::UnknownRegion,
        None => FailureCause::RefusedRequests,
        Some(_) if request.target.service != "kms" => FailureCause::RefusedRequests,
        Some(_) if named_region.is_some_and(|named| named != region.as_str()) => {
            FailureCause::PinnedArn
        }
        Some(_) => match evidence
            .refusals
            .obstacles(&request.target, code)
            .as_slice()
        {
            [] => FailureCause::RefusedRequests,
            obstacles => {
                let finding = |obstacle: &Obstacle| {
                    let detail = format!("{seen}: {}", obstacle.detail);
                    Finding::from(Obstacle {
                        detail,
                        ..obstacle.clone()
                    })
                };
                return obstacles.iter().map(finding).collect();
            }
        },
    };
    vec![cause.because(seen)]
}

fn outcome(request: &UserRequest) -> String {
    let result = match &request.result {
        RequestResult::Refused(code) | RequestResult::Failed(code) => code,
        RequestResult::NoResponse => "no response",
        RequestResult::Succeeded => "a response",
    };
    format!("{} got {result}", describe(&request.target))
}
