//! Explains an outage of the application by its own requests.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use super::{
    FailureCause, Obstacle, OutageHistory, RequestResult, RequestSource, RequestTarget,
    UserRequest, is_essential, loss_at, uses_key,
};

/// A shorter wait for a silent Region is an ordinary timeout.
pub const MIN_HANG_MS: u64 = 5_000;
/// A failover within this time of the first failure is not slow.
const PROMPT_MS: u64 = 1_000;

/// The cause of a failure, with the request that shows it.
#[derive(Debug, Clone)]
pub struct Diagnosis<'a> {
    pub cause: FailureCause,
    pub request: &'a UserRequest,
    pub sequel: Sequel,
    /// The key or resource that the cause is about, if any.
    pub subject: Option<&'a str>,
}

/// What followed a request that did not succeed.
#[derive(Debug, Clone)]
pub enum Sequel {
    Unknown,
    Waited { ms: u64 },
    NeedsBothRegions,
    OthersFailedOver,
    NotSentElsewhere,
    ServedElsewhereAfter { ms: u64 },
    SometimesFailedOver,
    Obstacle(Obstacle),
}

/// Returns what keeps a survivor from serving a request that it refuses with this code.
pub type ObstacleFinder<'a> = &'a dyn Fn(&RequestTarget, &str) -> Vec<Obstacle>;

/// Explains why the application or its check failed in `period`. `has_relapsed` is set if it
/// failed on and off, and `wait_ms` is its longest probe in that time.
pub fn diagnose<'a>(
    history: OutageHistory<'a>,
    obstacles: ObstacleFinder<'_>,
    source: RequestSource,
    period: Range<u64>,
    has_relapsed: bool,
    wait_ms: u64,
) -> Vec<Diagnosis<'a>> {
    let all = history.requests.of(source);
    let during = Vec::from_iter(all.clone().filter(|it| period.contains(&it.at_ms)));
    let failed = during.iter().filter(|it| it.has_failed());
    let failing = BTreeSet::from_iter(failed.clone().map(|it| &it.target.region));
    let losses = history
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
    let calm_ms = history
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
        let found = explain_refusal(history, obstacles, request);
        explained.extend((!found.is_empty()).then(|| request.purpose()));
        findings.extend(found);
    }

    let mut in_lost: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for request in failed.clone().filter(|it| lost.contains(&it.target.region)) {
        in_lost.entry(request.purpose()).or_default().push(*request);
    }
    let outage = Outage {
        history,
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
                > usize::from(!first.target.is_emulated())
                || outage.waited_ms(first) >= MIN_HANG_MS)
        {
            findings.push(outage.explain(first));
        }
    }
    if !findings.is_empty() {
        return findings;
    }
    let worst = in_lost.values().flatten().max_by_key(|it| {
        (
            is_essential(&it.target),
            !served.contains(it.purpose()),
            // Another service comes before KMS. Its first failure may have failed over at once.
            (it.target.service != "kms").then(|| in_lost.get(it.purpose()).map(Vec::len)),
            std::cmp::Reverse(it.at_ms),
        )
    });
    match worst {
        Some(worst) => vec![outage.explain(worst)],
        None => Vec::from_iter(failed.take(1).map(|it| {
            // These failed outside the lost Regions, so a copy in another one would not help.
            let is_data_plane = it.target.service == "kms" || it.target.is_emulated();
            let cause = match is_data_plane || served.contains(it.purpose()) {
                true => FailureCause::FailedRequests,
                false => FailureCause::of_unmet(&it.target),
            };
            found(cause, it, Sequel::Unknown)
        })),
    }
}

/// A time in which the application failed.
struct Outage<'a> {
    history: OutageHistory<'a>,
    source: RequestSource,
    period: Range<u64>,
    has_relapsed: bool,
    wait_ms: u64,
}

impl<'a> Outage<'a> {
    /// Returns the longest wait in this time for a response to a request of this kind.
    fn waited_ms(&self, request: &UserRequest) -> u64 {
        let same = self.history.requests.of(self.source).filter(|it| {
            it.result == RequestResult::NoResponse
                && it.purpose() == request.purpose()
                && it.end_ms() > self.period.start
        });
        let waits = same.map(|it| it.end_ms().min(self.period.end).saturating_sub(it.at_ms));
        waits.max().unwrap_or(0)
    }

    /// Explains a request that a lost Region left unanswered.
    fn explain(&self, request: &'a UserRequest) -> Diagnosis<'a> {
        let waited_ms = self.wait_ms.max(self.waited_ms(request));
        if request.result == RequestResult::NoResponse && waited_ms >= MIN_HANG_MS {
            return found(
                FailureCause::Hang,
                request,
                Sequel::Waited { ms: waited_ms },
            );
        }
        let losses = self
            .history
            .losses
            .iter()
            .filter(|it| it.from_ms < self.period.end);
        let moved = losses.flat_map(|it| self.history.served_in(self.source, it));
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
        let is_prompt = self.history.requests.of(self.source).any(|it| {
            it.has_succeeded()
                && is_same(&&it)
                && it.target.region != request.target.region
                && around.contains(&it.at_ms)
        });
        let is_kms = request.target.service == "kms";
        let moves_others = is_kms && now.iter().any(|it| uses_key(&it.target.operation));
        // A health check may encrypt in each Region, beside a job that only generates data keys.
        let is_other_job = request.target.operation != "Encrypt"
            && self.history.requests.of(self.source).any(|it| {
                it.target.operation == "Encrypt" && it.target.region == request.target.region
            });
        let writes_in_both = !is_other_job
            && loss_at(self.history.losses, request.at_ms).is_some_and(|it| {
                request.purpose() == "Encrypt" && self.history.writes_in_both(it)
            });
        let (cause, sequel) = match first_move_ms {
            _ if writes_in_both && !self.has_relapsed && (is_prompt || first_move_ms.is_none()) => {
                let is_partial = moves_others;
                (
                    FailureCause::WritesNeedBoth { is_partial },
                    Sequel::NeedsBothRegions,
                )
            }
            None if moves_others => match request.purpose() {
                "Decrypt" => (FailureCause::ReadsOnlyAtHome, Sequel::OthersFailedOver),
                _ => (FailureCause::PartialFailover, Sequel::OthersFailedOver),
            },
            None if !is_kms || !earlier.iter().any(|it| is_same(&it)) => {
                let resource = request.target.key.as_deref().filter(|_| !is_kms);
                let cause = FailureCause::of_unmet(&request.target);
                return found(cause, request, Sequel::NotSentElsewhere).about(resource);
            }
            Some(at_ms) if !self.has_relapsed && !is_prompt => {
                let ms = at_ms - self.period.start;
                (
                    FailureCause::SlowFailover,
                    Sequel::ServedElsewhereAfter { ms },
                )
            }
            _ => (FailureCause::PartialFailover, Sequel::SometimesFailedOver),
        };
        found(cause, request, sequel)
    }
}

fn explain_refusal<'a>(
    history: OutageHistory<'_>,
    obstacles: ObstacleFinder<'_>,
    request: &'a UserRequest,
) -> Vec<Diagnosis<'a>> {
    let RequestResult::Refused(code) = &request.result else {
        return Vec::new();
    };
    let RequestTarget { region, key, .. } = &request.target;
    let named_region = key.as_deref().and_then(|name| name.split(':').nth(3));
    let cause = match loss_at(history.losses, request.at_ms) {
        Some(loss) if loss.lost.contains(region) => return Vec::new(),
        Some(loss) if !loss.survivors.contains(region) => FailureCause::UnknownRegion,
        None => FailureCause::RefusedRequests,
        Some(_) if request.target.is_emulated() && is_about_missing_resource(code) => {
            FailureCause::ServiceDependency
        }
        Some(_) if request.target.service != "kms" => FailureCause::RefusedRequests,
        Some(_) if named_region.is_some_and(|named| named != region.as_str()) => {
            FailureCause::PinnedArn
        }
        Some(_) => match obstacles(&request.target, code).as_slice() {
            [] => FailureCause::RefusedRequests,
            obstacles => {
                let finding = |obstacle: &Obstacle| {
                    found(obstacle.into(), request, Sequel::Obstacle(obstacle.clone()))
                        .about(Some(request.key_name()))
                };
                return obstacles.iter().map(finding).collect();
            }
        },
    };
    vec![found(cause, request, Sequel::Unknown).about(Some(request.key_name()))]
}

/// Each service has its own code, such as `NoSuchBucket` or `ParameterNotFound`.
fn is_about_missing_resource(code: &str) -> bool {
    let parts = ["NoSuch", "NotFound", "NonExistent", "DoesNotExist", "404"];
    parts.iter().any(|part| code.contains(part))
}

fn found(cause: FailureCause, request: &UserRequest, sequel: Sequel) -> Diagnosis<'_> {
    Diagnosis {
        cause,
        request,
        sequel,
        subject: None,
    }
}

impl<'a> Diagnosis<'a> {
    fn about(self, subject: Option<&'a str>) -> Self {
        Self { subject, ..self }
    }
}
