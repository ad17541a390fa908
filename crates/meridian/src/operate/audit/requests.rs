//! Collects the recent requests of a Region from its nodes, for `status --if-lost`.

use kms_audit::{Coverage, Filter, Page, Question, Term, TermKind};
use kms_client::sweep::Progress;
use kms_failover::{
    grouping::{Grouper, RequestGroups},
    tested::Tested,
};
use kms_os::span::Span;
use kms_types::{NodeId, Region};
use std::{collections::BTreeSet, mem};

use super::{Asked, Found, Place, Unseen, seconds, table};
use crate::{failure::Failure, operate::target::Target};

/// A long log is read in parts of about this size, so that each stays within the time limit.
const RECORDS_PER_QUERY: u64 = 200_000;
const MAX_QUERIES: u32 = 200;
/// About 170,000 kinds of request in one Region.
const MAX_GROUP_BYTES: usize = 64 << 20;
/// The longest session of a role.
const MAX_SESSION_S: u32 = 43_200;

/// Which records are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::operate) enum Selection {
    All,
    /// The sessions that may have been used in the period, in this Region or another.
    Sessions,
}

/// The requests of one Region.
#[derive(Default)]
pub(in crate::operate) struct RecentRequests {
    pub(in crate::operate) groups: RequestGroups,
    /// Why some may be missing.
    pub(in crate::operate) gaps: BTreeSet<String>,
    /// The time of the oldest record, if that is within the period.
    pub(in crate::operate) log_begins_s: Option<u32>,
}

pub(in crate::operate) struct RequestReader<'a> {
    asked: Asked,
    nodes: Vec<(String, NodeId, String)>,
    tested: &'a Tested,
    period: Span,
    progress: Progress,
}

impl<'a> RequestReader<'a> {
    pub(in crate::operate) async fn open(
        target: &Target,
        period: Span,
        tested: &'a Tested,
    ) -> Result<Self, Failure> {
        let place = Place {
            since: Some(period),
            ..Place::everywhere(target.clone(), false)
        };
        let mut asked = Asked::of(&place).await?;
        Ok(Self {
            nodes: mem::take(&mut asked.nodes),
            asked,
            tested,
            period,
            progress: Progress::start(),
        })
    }

    /// Returns the first and the last second of the period.
    pub(in crate::operate) fn period_s(&self) -> (u32, u32) {
        let clocks = &self.asked.clocks;
        (
            clocks
                .slowest_s()
                .saturating_sub(seconds(self.period.as_ms())),
            clocks.fastest_s(),
        )
    }

    pub(in crate::operate) async fn read(
        &mut self,
        region: &Region,
        selection: Selection,
    ) -> RecentRequests {
        let nodes = self.nodes.iter().filter(|(own, ..)| own == region.as_str());
        self.asked.nodes = nodes.cloned().collect();
        let mut recent = RecentRequests::default();
        let mut grouper = Grouper::new(self.tested, MAX_GROUP_BYTES);
        if let Err(error) = self
            .read_into(region, selection, &mut grouper, &mut recent)
            .await
        {
            recent.gaps.insert(format!(
                "the audit log of {region} cannot be read: {}",
                error.explain()
            ));
        }
        recent.groups = grouper.finish();
        recent
    }

    async fn read_into(
        &mut self,
        region: &Region,
        selection: Selection,
        grouper: &mut Grouper<'_>,
        recent: &mut RecentRequests,
    ) -> Result<(), Failure> {
        let (from_s, _) = self.period_s();
        let (from_s, terms) = match selection {
            Selection::All => (from_s, Vec::new()),
            Selection::Sessions => (
                from_s.saturating_sub(MAX_SESSION_S),
                vec![Term::new(TermKind::EventSource, "sts.amazonaws.com")],
            ),
        };
        let page = Page {
            limit: 0,
            before: None,
        };
        let whole = self
            .ask(region, from_s, &Question::Events(Filter::default(), page))
            .await?;
        let coverage = &whole.events.coverage;
        recent
            .gaps
            .extend(gaps(region, from_s, coverage, &whole.unseen));
        recent.log_begins_s = coverage.since_s.filter(|since_s| *since_s > from_s);
        let windows = windows(
            from_s,
            coverage.since_s.zip(coverage.until_s),
            coverage.records,
        );
        for (done, (start_s, until_s)) in windows.iter().enumerate() {
            let percent = done * 100 / windows.len();
            self.progress.show(format_args!(
                "Reading the requests of {region}: {percent} %"
            ));
            let filter = Filter {
                until_s: *until_s,
                terms: terms.clone(),
                ..Filter::default()
            };
            let question = Question::Requests(filter, self.tested.clone().into());
            let found = self.ask(region, *start_s, &question).await?;
            let mut coverage = Coverage::default();
            for log in found.requests {
                coverage.add(&log.coverage);
                log.groups
                    .into_iter()
                    .for_each(|(request, count)| grouper.add(request, count));
            }
            recent
                .gaps
                .extend(gaps(region, from_s, &coverage, &found.unseen));
        }
        Ok(())
    }

    async fn ask(
        &mut self,
        region: &Region,
        from_s: u32,
        question: &Question,
    ) -> Result<Found, Failure> {
        self.asked
            .clocks
            .starts_s
            .insert(region.to_string(), from_s);
        self.asked.ask(question, 0).await
    }
}

/// Divides the time from `from_s` on into periods, the last of which has no end. `log` has the
/// times of the first and the last of `records`.
fn windows(from_s: u32, log: Option<(u32, u32)>, records: u64) -> Vec<(u32, Option<u32>)> {
    let (first_s, last_s) = log.unwrap_or((from_s, from_s));
    let first_s = first_s.max(from_s);
    let length_s = last_s.saturating_sub(first_s);
    let count = u32::try_from(records.div_ceil(RECORDS_PER_QUERY)).unwrap_or(u32::MAX);
    let count = count.min(MAX_QUERIES).min(length_s).max(1);
    let start = |number: u32| match number {
        0 => from_s,
        _ => first_s + length_s / count * number,
    };
    let window = |number: u32| {
        (
            start(number),
            (number + 1 < count).then(|| start(number + 1) - 1),
        )
    };
    (0..count).map(window).collect()
}

/// Returns what may be missing of the records of `region` since `from_s`.
fn gaps(region: &Region, from_s: u32, coverage: &Coverage, unseen: &[Unseen]) -> Vec<String> {
    let unseen = unseen
        .iter()
        .filter(|log| log.region == region.as_str() && log.may_lack_records_from(from_s));
    let logs = unseen.map(|log| match log.node {
        Some(node) => format!(
            "the log of node {node} of {region} may be incomplete: {}",
            log.why
        ),
        None => format!("the log of {region} may be incomplete: {}", log.why),
    });
    let damage = coverage
        .gaps
        .iter()
        .filter(|gap| gap.overlaps(Some(from_s), None));
    logs.chain(damage.map(|gap| format!("in {region}, {}", table::describe_gap(gap))))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_second_of_the_period_is_in_exactly_one_window() {
        for (from_s, log) in [
            (100, None),
            (100, Some((0, 50))),
            (100, Some((0, 400))),
            (0, Some((300, 302))),
        ] {
            for records in [0, 1, RECORDS_PER_QUERY + 1, 7 * RECORDS_PER_QUERY, u64::MAX] {
                let windows = windows(from_s, log, records);
                for second in 0..500 {
                    let has = |(start_s, end_s): &&(u32, Option<u32>)| {
                        (*start_s..=end_s.unwrap_or(u32::MAX)).contains(&second)
                    };
                    assert_eq!(
                        windows.iter().filter(has).count(),
                        usize::from(second >= from_s),
                        "{windows:?}"
                    );
                }
            }
        }
    }
}
