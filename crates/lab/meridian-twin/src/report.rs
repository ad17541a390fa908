//! What the verdicts add up to. The JSON of a report is this structure; page, text and JUnit show
//! it.

pub(crate) mod html;
pub(crate) mod junit;
#[cfg(test)]
pub(crate) mod tests;
pub(crate) mod text;
pub(crate) mod unchecked;
pub(crate) mod words;

use kms_client::sweep::Progress;
use kms_failover::{
    judge::{
        Judge,
        cause::Cause,
        draft::FailedCall,
        loss::Loss,
        verdict::{Doubt, Obstacle, Outcome, Verdict},
    },
    mend::{Plan, Step},
    traffic::{Call, Sources, increase},
};
use kms_types::{AccountId, Region};
use serde::{Serialize, Serializer};
use serde_json::Value;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use crate::{Error, twin_file::Twin};
use unchecked::Unchecked;

pub(crate) use meridian_report::Verdict as Conclusion;

const DAY_MS: f64 = 86_400_000.0;

#[derive(Serialize)]
pub(crate) struct Report<'a> {
    pub(crate) sentence: String,
    #[serde(serialize_with = "serialize_verdict")]
    pub(crate) verdict: Conclusion,
    /// The share of calls that were not judged, or of sources that were skipped if that is larger.
    /// Rounded up.
    unjudged_percent: f64,
    allowed_unjudged_percent: f64,
    unchecked: Vec<Unchecked>,
    allowed_unchecked: &'a [Unchecked],
    sources: &'a Sources,
    is_sample: bool,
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
    /// By the reason. Includes calls that stop for lack of a key and could not be judged otherwise.
    not_judged: BTreeMap<String, Callers<'a>>,
    left_aside: &'a BTreeMap<String, u64>,
    gaps: Vec<String>,
    calls: Vec<Judged<'a>>,
}

fn serialize_verdict<S: Serializer>(verdict: &Conclusion, output: S) -> Result<S::Ok, S::Error> {
    output.serialize_str(match verdict {
        Conclusion::Passed => "survives",
        Conclusion::Failed => "fails",
        Conclusion::Inconclusive => "inconclusive",
    })
}

/// Calls in the lost Region.
#[derive(Default, Serialize)]
pub(crate) struct Totals {
    recorded: u64,
    pub(crate) stop: u64,
    pub(crate) survive: u64,
    failed_already: u64,
    only_describe: u64,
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
    pub(crate) fn of(
        twin: &'a Twin,
        loss: &'a Loss,
        allowed_unjudged_percent: f64,
        allowed_unchecked: &'a [Unchecked],
    ) -> Result<Self, Error> {
        let mut report = Self {
            allowed_unjudged_percent,
            allowed_unchecked,
            ..Self::empty(twin, loss)
        };
        let judge = Judge::new(&twin.account, &twin.traffic, loss)?;
        let mut plan = Plan::new(&judge);
        let progress = Progress::start();
        for verdict in judge.verdicts() {
            report.add(verdict, &mut plan);
            progress.show(format_args!("{} distinct calls judged", report.calls.len()));
        }
        for (reason, count) in twin.traffic.not_understood_in(Some(&loss.region)) {
            report
                .not_judged
                .entry(reason.to_owned())
                .or_default()
                .calls = count;
            increase(&mut report.totals.recorded, count);
            increase(&mut report.totals.not_judged, count);
        }
        if report.totals.recorded == 0 && report.sources.skipped == 0 {
            return Err(Error::NoCalls(loss.region.clone()));
        }
        report.mends = plan.steps();
        report.weigh();
        report.conclude();
        report.sentence = words::sentence(&report, &twin.account);
        Ok(report)
    }

    /// Returns the further flags that would accept everything that was not judged or checked.
    pub(crate) fn flags_to_pass(&self) -> Vec<String> {
        let share = (self.unjudged_percent > self.allowed_unjudged_percent)
            .then(|| format!("--allow-unjudged {}", self.unjudged_percent));
        let checks = self
            .unchecked
            .iter()
            .filter(|check| !self.allowed_unchecked.contains(check))
            .map(|check| format!("--allow-unchecked {}", check.name()));
        share.into_iter().chain(checks).collect()
    }

    fn empty(twin: &'a Twin, loss: &'a Loss) -> Self {
        let period_ms = twin
            .traffic
            .period
            .map_or(0, |(first, last)| last.millis_since(first));
        let days = period_ms as f64 / DAY_MS;
        Self {
            sentence: String::new(),
            verdict: Conclusion::Inconclusive,
            unjudged_percent: 100.0,
            allowed_unjudged_percent: 0.0,
            unchecked: Unchecked::find(twin, loss),
            allowed_unchecked: &[],
            sources: &twin.traffic.sources,
            is_sample: twin.traffic.is_sample,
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
        judged.reason = verdict.doubt.map(|doubt| {
            format!(
                "{doubt}; the call would fail anyway, because the failover Region lacks its key"
            )
        });
        match verdict.outcome {
            Outcome::Survives | Outcome::FailedAlready | Outcome::OnlyDescribes => {}
            Outcome::NotJudged(doubt) => judged.reason = Some(doubt.to_string()),
            Outcome::Stops {
                error,
                obstacles,
                moved,
            } => {
                judged.error = Some(error);
                obstacles
                    .iter()
                    .for_each(|it| self.add_obstacle(&mut judged, it));
                plan.add(
                    Some(FailedCall {
                        recorded: call,
                        moved: moved.as_deref(),
                    }),
                    obstacles,
                );
            }
        }
        if let Some(reason) = judged.reason.clone() {
            self.not_judged.entry(reason).or_default().add(call, count);
        }
        self.calls.push(judged);
    }

    fn unjudged_calls(&self) -> u64 {
        self.not_judged
            .values()
            .map(|callers| callers.calls)
            .fold(0, u64::saturating_add)
    }

    fn conclude(&mut self) {
        let percent =
            |part: u64, whole: u64| (part as f64 * 10_000.0 / whole.max(1) as f64).ceil() / 100.0;
        // Inventory tools must not dilute the share.
        let uses = self
            .totals
            .recorded
            .saturating_sub(self.totals.only_describe);
        self.unjudged_percent = percent(self.unjudged_calls(), uses)
            .max(percent(self.sources.skipped, self.sources.total));
        self.verdict = match (self.totals.stop, self.totals.survive) {
            (1.., _) => Conclusion::Failed,
            (0, 1..) if self.flags_to_pass().is_empty() => Conclusion::Passed,
            (0, _) => Conclusion::Inconclusive,
        };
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
        } else if matches!(verdict.outcome, Outcome::NotJudged(Doubt::Disagrees { .. }))
            || matches!(verdict.doubt, Some(Doubt::Disagrees { .. }))
        {
            increase(&mut self.contradicted, verdict.count);
        }
        let (name, total) = match verdict.outcome {
            Outcome::Survives => ("survives", &mut self.survive),
            Outcome::FailedAlready => ("failed-already", &mut self.failed_already),
            Outcome::OnlyDescribes => ("only-describes", &mut self.only_describe),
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
