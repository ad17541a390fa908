//! `audit tail --follow`: polls for new records. Each Region dates its records by its own clocks,
//! so each has its own position.

use kms_audit::{Events, Filter};
use kms_os::say;
use std::{collections::BTreeMap, time::Duration};

use super::{Asked, Found, record, table, warn};
use crate::failure::Failure;

/// By how much a record may come later than its time says, in seconds.
const LATE_S: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Prints the `first` records, and then every new one.
pub(super) async fn run(
    mut asked: Asked,
    mut filter: Filter,
    first: &Found,
    json: bool,
) -> Result<(), Failure> {
    asked.clocks.start_ago(LATE_S);
    let mut tail = TailPosition {
        starts_s: asked.clocks.starts_s.clone(),
        shown: BTreeMap::new(),
    };
    filter.from_s = asked.clocks.filter().from_s;
    tail.print_new(&first.events, json);
    let mut gaps = table::gaps(&first.events.coverage, &first.unseen);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        asked.clocks.starts_s.clone_from(&tail.starts_s);
        let found = asked.newest(&filter, usize::MAX).await?;
        let gaps_now = table::gaps(&found.events.coverage, &found.unseen);
        warn(&gaps_now, &gaps);
        gaps = gaps_now;
        tail.print_new(&found.events, json);
    }
}

struct TailPosition {
    /// Where the next query of each Region starts.
    starts_s: BTreeMap<String, u32>,
    /// The Region and time of the printed events that a query can return again, by event id.
    shown: BTreeMap<String, (String, u32)>,
}

impl TailPosition {
    fn print_new(&mut self, events: &Events, json: bool) {
        for event in events.events.iter().rev() {
            let position = &event.position;
            if self.shown.contains_key(&position.event_id) {
                continue;
            }
            match json {
                true => say!("{}", kms_audit::escape_json(&event.record)),
                false => table::event(event),
            }
            let record = record(event);
            let region = record.get("awsRegion").and_then(|it| it.as_str());
            let region = region.unwrap_or_default().to_owned();
            let start_s = self.starts_s.entry(region.clone()).or_default();
            *start_s = position.time_s.saturating_sub(LATE_S).max(*start_s);
            let id = position.event_id.clone();
            self.shown.insert(id, (region, position.time_s));
        }
        self.shown
            .retain(|_, (region, time_s)| self.starts_s.get(region) <= Some(time_s));
    }
}
