//! What the verdicts add up to. The JSON of a report is this structure; page, text and JUnit show
//! it.

pub(crate) mod html;
pub(crate) mod junit;
pub(crate) mod text;
pub(crate) mod words;

use kms_types::{AccountId, Region};
use serde::Serialize;
use serde_json::Value;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::{
    Error,
    judge::{
        Judge,
        cause::Cause,
        loss::Loss,
        verdict::{Doubt, Obstacle, Outcome, Verdict},
    },
    mend::{Plan, Step},
    progress::Progress,
    traffic::Call,
    twin_file::Twin,
};

const DAY_MS: f64 = 86_400_000.0;

#[derive(Serialize)]
pub(crate) struct Report<'a> {
    pub(crate) sentence: String,
    account: AccountId,
    lost: &'a Region,
    to: &'a Region,
    read_at: String,
    /// How long a time the records cover.
    days: f64,
    pub(crate) totals: Totals,
    /// The heaviest first.
    pub(crate) causes: Vec<Finding<'a>>,
    pub(crate) mends: Vec<Step>,
    /// By the reason.
    not_judged: BTreeMap<String, Callers<'a>>,
    left_aside: &'a BTreeMap<String, u64>,
    gaps: Vec<String>,
    calls: Vec<Judged<'a>>,
}

/// Calls in the lost Region.
#[derive(Default, Serialize)]
pub(crate) struct Totals {
    recorded: u64,
    pub(crate) stop: u64,
    pub(crate) survive: u64,
    failed_already: u64,
    not_judged: u64,
    /// With the Region alive the twin answers as AWS did.
    reproduced: u64,
    /// It answers otherwise. The rest could not be replayed.
    contradicted: u64,
}

#[derive(Default, Serialize)]
struct Callers<'a> {
    calls: u64,
    principals: BTreeMap<&'a str, u64>,
}

/// All that one cause stops. A call with several causes counts for each.
#[derive(Serialize)]
pub(crate) struct Finding<'a> {
    cause: Cause,
    title: &'static str,
    #[serde(flatten)]
    callers: Callers<'a>,
    calls_a_day: u64,
    errors: BTreeSet<&'static str>,
    facts: BTreeMap<String, Fact>,
    can_be_mended_after_loss: bool,
}

#[derive(Serialize)]
struct Fact {
    calls: u64,
    /// Where the statement stands.
    policy: Option<String>,
    /// The one that denies, or the one that allowed before the loss.
    statement: Option<Value>,
}

#[derive(Serialize)]
struct Judged<'a> {
    #[serde(flatten)]
    call: &'a Call,
    count: u64,
    outcome: &'static str,
    error: Option<&'static str>,
    causes: BTreeSet<Cause>,
    reason: Option<String>,
}

impl<'a> Report<'a> {
    pub(crate) fn of(twin: &'a Twin, loss: &'a Loss) -> Result<Self, Error> {
        let mut report = Self::empty(twin, loss);
        let mut plan = Plan::new(&twin.account, loss);
        let progress = Progress::start();
        for verdict in Judge::new(twin, loss)?.verdicts() {
            report.add(verdict, &mut plan);
            progress.show(format_args!(
                "{} different calls judged",
                report.calls.len()
            ));
        }
        if report.calls.is_empty() {
            return Err(Error::NoCalls(loss.region.clone()));
        }
        report.mends = plan.steps();
        report.weigh();
        report.sentence = words::sentence(&report, &twin.account);
        Ok(report)
    }

    fn empty(twin: &'a Twin, loss: &'a Loss) -> Self {
        let period_ms = twin
            .traffic
            .period
            .map_or(0, |(first, last)| last.millis_since(first));
        let days = period_ms as f64 / DAY_MS;
        Self {
            sentence: String::new(),
            account: twin.account.id,
            lost: &loss.region,
            to: &loss.to,
            read_at: twin.account.read_at.format("%Y-%m-%d %H:%M UTC"),
            days,
            totals: Totals::default(),
            causes: Vec::new(),
            mends: Vec::new(),
            not_judged: BTreeMap::new(),
            left_aside: &twin.traffic.left_aside,
            gaps: words::gaps(twin, days),
            calls: Vec::new(),
        }
    }

    fn add(&mut self, verdict: Verdict<'a>, plan: &mut Plan<'_>) {
        let outcome = self.totals.add(&verdict);
        let Verdict { call, count, .. } = verdict;
        let mut judged = Judged {
            call,
            count,
            outcome,
            error: None,
            causes: BTreeSet::new(),
            reason: None,
        };
        match verdict.outcome {
            Outcome::Survives | Outcome::FailedAlready => {}
            Outcome::NotJudged(doubt) => {
                self.not_judged
                    .entry(doubt.to_string())
                    .or_default()
                    .add(call, count);
                judged.reason = Some(doubt.to_string());
            }
            Outcome::Stops { error, obstacles } => {
                judged.error = Some(error);
                for obstacle in obstacles {
                    self.add_obstacle(&mut judged, &obstacle);
                    plan.add(obstacle.cause, obstacle.mend);
                }
            }
        }
        self.calls.push(judged);
    }

    fn add_obstacle(&mut self, judged: &mut Judged<'a>, obstacle: &Obstacle) {
        let known = self
            .causes
            .iter()
            .position(|finding| finding.cause == obstacle.cause);
        let mut finding = known.map_or_else(
            || Finding::new(obstacle.cause),
            |index| self.causes.swap_remove(index),
        );
        if judged.causes.insert(obstacle.cause) {
            finding.callers.add(judged.call, judged.count);
            finding.errors.extend(judged.error);
        }
        let cited = obstacle.statement.as_ref();
        let fact = finding
            .facts
            .entry(obstacle.fact.clone())
            .or_insert_with(|| Fact {
                calls: 0,
                policy: cited.map(|cited| cited.policy.place.to_string()),
                statement: cited.map(|cited| cited.json().clone()),
            });
        increase(&mut fact.calls, judged.count);
        self.causes.push(finding);
    }

    fn weigh(&mut self) {
        let mut causes = std::mem::take(&mut self.causes);
        for finding in &mut causes {
            finding.calls_a_day = self.a_day(finding.callers.calls);
            finding.can_be_mended_after_loss = self
                .mends_of(finding.cause)
                .all(|step| step.only_before.is_none());
        }
        causes.sort_by_key(|finding| (Reverse(finding.callers.calls), finding.cause));
        self.causes = causes;
    }

    /// A part of a day is not projected: it may be the busiest or the quietest.
    fn a_day(&self, calls: u64) -> u64 {
        (calls as f64 / self.days.max(1.0)).ceil() as u64
    }

    fn mends_of(&self, cause: Cause) -> impl Iterator<Item = &Step> {
        self.mends
            .iter()
            .filter(move |step| step.causes.contains(&cause))
    }
}

impl Totals {
    /// Returns the name of the outcome.
    fn add(&mut self, verdict: &Verdict<'_>) -> &'static str {
        increase(&mut self.recorded, verdict.count);
        if verdict.is_reproduced {
            increase(&mut self.reproduced, verdict.count);
        } else if let Outcome::NotJudged(Doubt::Disagrees { .. }) = verdict.outcome {
            increase(&mut self.contradicted, verdict.count);
        }
        let (name, total) = match verdict.outcome {
            Outcome::Survives => ("survives", &mut self.survive),
            Outcome::FailedAlready => ("failed-already", &mut self.failed_already),
            Outcome::NotJudged(_) => ("not-judged", &mut self.not_judged),
            Outcome::Stops { .. } => ("stops", &mut self.stop),
        };
        increase(total, verdict.count);
        name
    }
}

impl Finding<'_> {
    fn new(cause: Cause) -> Self {
        Self {
            cause,
            title: cause.title(),
            callers: Callers::default(),
            calls_a_day: 0,
            errors: BTreeSet::new(),
            facts: BTreeMap::new(),
            can_be_mended_after_loss: false,
        }
    }

    fn heaviest_facts(&self) -> Vec<(&String, &Fact)> {
        let mut facts: Vec<_> = self.facts.iter().collect();
        facts.sort_by_key(|(_, fact)| Reverse(fact.calls));
        facts
    }
}

impl<'a> Callers<'a> {
    fn add(&mut self, call: &'a Call, count: u64) {
        increase(&mut self.calls, count);
        increase(self.principals.entry(&call.principal).or_default(), count);
    }

    fn heaviest(&self) -> Vec<(&'a str, u64)> {
        let mut principals: Vec<_> = self.principals.clone().into_iter().collect();
        principals.sort_by_key(|(_, calls)| Reverse(*calls));
        principals
    }
}

/// The result of a query may claim any number of calls.
fn increase(sum: &mut u64, by: u64) {
    *sum = sum.saturating_add(by);
}
