//! `audit tail --follow`: polls for new records. Each Region dates its records by its own clocks,
//! so each has its own position.

use futures::future::join;
use kms_admin::operator::NodeView;
use kms_audit::{Events, Filter};
use kms_os::{say, say_err};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use super::{Asked, Found, clocks::most_current, escape_text, record, seconds, table, warn};
use crate::failure::Failure;

/// By how much a record may come later than its time says, in seconds.
const LATE_S: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A restarted node recovers records, with their original dates, only after it has a quorum.
const RECOVERY_POLLS: u32 = 30;
/// Older events are remembered up to this number, for when a clock is set back or a node returns.
const MAX_REMEMBERED: usize = 100_000;

/// Prints the `first` records, and then every new one.
pub(super) async fn run(
    mut asked: Asked,
    mut filter: Filter,
    first: &Found,
    json: bool,
) -> Result<(), Failure> {
    let mut previous_poll = Instant::now();
    let mut clocks_read_at = BTreeMap::new();
    asked.clocks.start_ago(LATE_S);
    filter.from_s = asked.clocks.filter().from_s;
    let mut printed = PrintedEvents::default();
    printed.print_new(&first.events, json);
    let mut gaps = table::gaps(&first.events.coverage, &first.unseen);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let polled_at = Instant::now();
        let (found, views) = join(asked.newest(&filter, usize::MAX), asked.access.views()).await;
        let mut found = found?;
        found.keep_gaps_within(&filter);
        // The query reports the nodes that do not respond.
        let views = views.unwrap_or_default();
        let gaps_now = table::gaps(&found.events.coverage, &found.unseen);
        warn(&gaps_now, &gaps);
        gaps = gaps_now;
        let newest_s = printed.print_new(&found.events, json);
        remember_missed(&mut asked, &found, &views);
        let views = most_current(views.iter());
        for (region, start_s) in &mut asked.clocks.starts_s {
            let mut newest_s = newest_s.get(region).copied().unwrap_or_default();
            if let Some(now_ms) = views.get(&**region).and_then(|view| view.record_time_ms) {
                let read_at = clocks_read_at.insert(region.clone(), polled_at);
                let elapsed_s = (polled_at - read_at.unwrap_or(previous_poll)).as_secs();
                // The earliest date of a record from after the previous reading.
                let earliest_s = seconds(now_ms.saturating_sub(elapsed_s * 1000));
                if seconds(now_ms) < *start_s {
                    let region = escape_text(region);
                    say_err!("The clock of {region} was set back; older records may follow.");
                }
                if earliest_s < *start_s {
                    *start_s = earliest_s.saturating_sub(LATE_S);
                    continue;
                }
                // A clock that was ahead has left records with future dates.
                newest_s = newest_s.min(seconds(now_ms));
            }
            *start_s = newest_s.saturating_sub(LATE_S).max(*start_s);
        }
        previous_poll = polled_at;
        printed.forget_old(&asked);
    }
}

/// The other nodes move a Region's position on, past the last records of one that is down.
pub(super) struct MissedQueries {
    /// The earliest start of those queries.
    pub(super) from_s: u32,
    responds: bool,
    ready_polls: u32,
}

impl MissedQueries {
    /// Accounts for a poll from `start_s`. Returns whether the node may still have unseen records.
    fn update(&mut self, start_s: u32, was_searched: bool, is_ready: bool) -> bool {
        // The Region's position moves back with its clock.
        self.from_s = self.from_s.min(start_s);
        self.ready_polls = match is_ready {
            true => self.ready_polls + u32::from(was_searched),
            false => 0,
        };
        self.ready_polls < RECOVERY_POLLS
    }
}

fn remember_missed(asked: &mut Asked, found: &Found, views: &[NodeView]) {
    let unseen = found.unseen.iter().filter(|it| !it.former);
    let unseen = BTreeSet::from_iter(unseen.filter_map(|it| Some((it.region.clone(), it.node?))));
    for node in &unseen {
        asked.missed.entry(node.clone()).or_insert(MissedQueries {
            from_s: u32::MAX,
            responds: false,
            ready_polls: 0,
        });
    }
    asked.missed.retain(|key @ (region, node), missed| {
        let view = views
            .iter()
            .find(|it| it.region == *region && it.node == *node);
        missed.responds = view.is_some();
        let is_ready = view.is_some_and(|it| it.ready != Some(false));
        let start_s = asked.clocks.starts_s.get(region);
        start_s.is_some_and(|&start_s| missed.update(start_s, !unseen.contains(key), is_ready))
    });
}

/// The Region and time of events, by event id.
#[derive(Default)]
struct PrintedEvents(BTreeMap<String, (String, u32)>);

impl PrintedEvents {
    /// Returns the time of the newest event that it has printed for each Region.
    fn print_new(&mut self, events: &Events, json: bool) -> BTreeMap<String, u32> {
        let mut newest_s = BTreeMap::new();
        for event in events.events.iter().rev() {
            let position = &event.position;
            if self.0.contains_key(&position.event_id) {
                continue;
            }
            match json {
                true => say!("{}", kms_audit::escape_json(&event.record)),
                false => table::event(event),
            }
            let record = record(event);
            let region = record.get("awsRegion").and_then(|it| it.as_str());
            let region = region.unwrap_or_default().to_owned();
            newest_s.insert(region.clone(), position.time_s);
            let id = position.event_id.clone();
            self.0.insert(id, (region, position.time_s));
        }
        newest_s
    }

    fn forget_old(&mut self, asked: &Asked) {
        // A node that has returned sends older events again and again.
        let repeats = asked.missed.values().any(|missed| missed.responds);
        if self.0.len() > MAX_REMEMBERED && !repeats {
            let starts_s = &asked.clocks.starts_s;
            self.0
                .retain(|_, (region, time_s)| starts_s.get(region) <= Some(time_s));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_keeps_its_earliest_position_until_it_is_ready_and_its_searches_succeed() {
        let mut missed = MissedQueries {
            from_s: 1_000,
            responds: false,
            ready_polls: 0,
        };
        assert!((800..900).all(|start_s| missed.update(start_s, false, true)));
        assert!((900..1_100).all(|start_s| missed.update(start_s, true, false)));
        assert!((1..RECOVERY_POLLS).all(|_| missed.update(1_100, true, true)));
        assert!(missed.update(1_100, false, true));
        assert_eq!(missed.from_s, 800);
        assert!(!missed.update(1_100, true, true));
    }
}
