//! Turns "five minutes ago" into a time for each Region, which dates its records by its own clocks.

use kms_admin::operator::NodeView;
use kms_audit::{Filter, Question};
use kms_os::{span::Span, system::now};
use kms_types::limits::MOST_CLOCK_STEP_MS;
use std::collections::BTreeMap;

use super::Unseen;

/// A Region's time advances in steps, so it can be this far behind a clock that agrees with it.
const AGREEING_MS: u64 = 2_000;

/// The Regions' times when a command began, and the period of its queries. Times are in seconds
/// since 1970.
pub(in crate::operate) struct RegionClocks {
    times_s: BTreeMap<String, u32>,
    /// Like `times_s`, but with the last known time instead of a guess.
    known_s: BTreeMap<String, u32>,
    /// The Regions whose time is a guess, and why.
    guessed: BTreeMap<String, &'static str>,
    operator_s: u32,
    /// Where a query of each Region starts. Empty if the period has no start.
    pub(super) starts_s: BTreeMap<String, u32>,
    until: Option<Span>,
}

impl RegionClocks {
    pub(super) fn new<'a>(
        views: impl Iterator<Item = &'a NodeView>,
        since: Option<Span>,
        until: Option<Span>,
    ) -> Self {
        let operator_ms = now().as_millis();
        let mut clocks = Self {
            times_s: BTreeMap::new(),
            known_s: BTreeMap::new(),
            guessed: BTreeMap::new(),
            operator_s: seconds(operator_ms),
            starts_s: BTreeMap::new(),
            until,
        };
        for (region, view) in most_current(views) {
            let limit_ms = view.region_time_ms.saturating_add(MOST_CLOCK_STEP_MS);
            let time_ms = match view.record_time_ms {
                // By clocks that have jumped, recent records would look old.
                Some(time_ms) if time_ms > limit_ms => {
                    let why = "its clocks have jumped; see `meridian region clock`";
                    clocks.guessed.insert(region.to_owned(), why);
                    view.region_time_ms
                }
                Some(time_ms) if time_ms.abs_diff(operator_ms) <= AGREEING_MS => operator_ms,
                Some(time_ms) => time_ms,
                None => {
                    let why = "its nodes lack a quorum or are catching up";
                    clocks.guessed.insert(region.to_owned(), why);
                    view.region_time_ms.max(operator_ms)
                }
            };
            clocks.times_s.insert(region.to_owned(), seconds(time_ms));
            let known_ms = view.record_time_ms.map_or(view.region_time_ms, |_| time_ms);
            clocks.known_s.insert(region.to_owned(), seconds(known_ms));
        }
        if let Some(since) = since {
            clocks.starts_s = earlier(&clocks.times_s, seconds(since.as_ms()));
        }
        clocks
    }

    /// Returns the Regions in which a query may cover another period than the user asked for.
    pub(super) fn gaps(&self) -> impl Iterator<Item = Unseen> {
        self.guessed.iter().map(|(region, why)| Unseen {
            region: region.clone(),
            node: None,
            why: format!("--since and --until use an estimate of its time, because {why}"),
            former: true,
            copied_until_s: None,
        })
    }

    pub(in crate::operate) fn slowest_s(&self) -> u32 {
        *self.times_s.values().min().unwrap_or(&self.operator_s)
    }

    /// Like [`Self::slowest_s`], but earlier if that is a guess.
    pub(in crate::operate) fn slowest_known_s(&self) -> u32 {
        *self.known_s.values().min().unwrap_or(&self.operator_s)
    }

    pub(super) fn fastest_s(&self) -> u32 {
        *self.times_s.values().max().unwrap_or(&self.operator_s)
    }

    pub(super) fn start_ago(&mut self, ago_s: u32) {
        self.starts_s = earlier(&self.known_s, ago_s);
    }

    /// Returns a filter that covers the periods of all Regions.
    pub(super) fn filter(&self) -> Filter {
        Filter {
            from_s: self.starts_s.values().min().copied(),
            until_s: self.end_s(self.fastest_s()),
            ..Filter::default()
        }
    }

    /// Returns `question` with the period of one Region.
    pub(super) fn question_for(&self, region: &str, question: &Question) -> Question {
        let mut question = question.clone();
        let filter = question.filter_mut();
        filter.from_s = self.starts_s.get(region).copied().or(filter.from_s);
        let end_s = self.times_s.get(region).and_then(|it| self.end_s(*it));
        filter.until_s = end_s.or(filter.until_s);
        question
    }

    fn end_s(&self, now_s: u32) -> Option<u32> {
        Some(now_s.saturating_sub(seconds(self.until?.as_ms())))
    }
}

fn earlier(times_s: &BTreeMap<String, u32>, by_s: u32) -> BTreeMap<String, u32> {
    times_s
        .iter()
        .map(|(region, time_s)| (region.clone(), time_s.saturating_sub(by_s)))
        .collect()
}

/// Returns the node of each Region that knows its time best.
pub(super) fn most_current<'a>(
    views: impl Iterator<Item = &'a NodeView>,
) -> BTreeMap<&'a str, &'a NodeView> {
    let mut views: Vec<_> = views.collect();
    views.sort_by_key(|view| (view.record_time_ms.is_some(), view.applied));
    views.into_iter().map(|it| (&*it.region, it)).collect()
}

pub(in crate::operate) fn seconds(ms: u64) -> u32 {
    u32::try_from(ms / 1000).unwrap_or(u32::MAX)
}
