//! Rules that alert only when their pattern matches repeatedly.

use kms_os::span::parse_duration;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

use crate::{
    envelope::check_field,
    json_path::{InvalidValue, JsonNode},
    pattern::values_at,
};

const MAX_COUNT: u64 = 1000;
/// The limit for all rules together. It bounds memory and the size of the checkpoint.
const MAX_COUNTERS: usize = 1000;
/// How many matches a counter keeps beyond its threshold. While the watcher catches up, one node's
/// records can be hours ahead of another's, so a match cannot be dropped for its age alone.
const EXTRA_MATCHES: usize = 100;

pub(crate) struct Threshold {
    count: usize,
    within_s: u64,
    pub(crate) group_by: Vec<String>,
}

/// The recent matches of one group of one rule.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Counter {
    /// In ascending order.
    times_s: Vec<u32>,
    alerted_s: Option<u32>,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Counters(BTreeMap<String, Counter>);

impl Threshold {
    pub(crate) fn parse(node: &JsonNode<'_>) -> Result<Self, InvalidValue> {
        node.check_members(&["Count", "Within", "GroupBy"])?;
        let count = node.require("Count")?;
        let count = count
            .value
            .as_u64()
            .filter(|count| (1..=MAX_COUNT).contains(count))
            .ok_or_else(|| count.invalid(format!("expected an integer from 1 to {MAX_COUNT}")))?;
        let within = node.require("Within")?;
        let within = parse_duration(within.text()?)
            .filter(|within| within.as_secs() > 0)
            .ok_or_else(|| within.invalid("expected a duration of at least 1s, such as 5m"))?;
        let mut group_by = Vec::new();
        for field in node
            .get("GroupBy")
            .map_or(Ok(Vec::new()), |list| list.items())?
        {
            check_field(field.text()?, &field)?;
            group_by.push(field.text()?.to_owned());
        }
        Ok(Self {
            count: count as usize,
            within_s: within.as_secs(),
            group_by,
        })
    }

    /// Identifies the event's counter. It is a hash, because callers choose the values.
    pub(crate) fn counter_id(&self, rule: &str, event: &Value) -> String {
        let values: Vec<_> = self
            .group_by
            .iter()
            .map(|field| values_at(event, field))
            .collect();
        hex::encode(Sha256::digest(json!([rule, values]).to_string()))
    }

    /// Counts a match, and returns whether it raises an alert.
    pub(crate) fn count(&self, counter: &mut Counter, time_s: u32) -> bool {
        let is_within = |one: u32, other| u64::from(one.abs_diff(other)) <= self.within_s;
        if counter
            .alerted_s
            .is_some_and(|alerted_s| is_within(alerted_s, time_s))
        {
            return false;
        }
        let times = &mut counter.times_s;
        let index = times.partition_point(|other| *other <= time_s);
        times.insert(index, time_s);
        let mut spans = times.iter().zip(times.iter().skip(self.count - 1));
        let is_reached = spans
            .any(|(first, last)| (*first..=*last).contains(&time_s) && is_within(*first, *last));
        if is_reached {
            times.retain(|other| !is_within(*other, time_s));
            counter.alerted_s = Some(time_s);
        } else if times.len() > self.count + EXTRA_MATCHES {
            times.sort_by_key(|other| other.abs_diff(time_s));
            times.pop();
            times.sort_unstable();
        }
        is_reached
    }
}

impl Counters {
    pub(crate) fn get(&self, id: &str) -> Counter {
        self.0.get(id).cloned().unwrap_or_default()
    }

    /// Stores a counter. At the limit, it replaces the one that has been idle for longest.
    pub(crate) fn set(&mut self, id: String, counter: Counter) {
        if self.0.len() >= MAX_COUNTERS && !self.0.contains_key(&id) {
            let last_s = |counter: &Counter| counter.times_s.last().copied().max(counter.alerted_s);
            let idle = self.0.iter().min_by_key(|(_, counter)| last_s(counter));
            if let Some(idle) = idle.map(|(id, _)| id.clone()) {
                self.0.remove(&idle);
            }
        }
        self.0.insert(id, counter);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const THREE_A_MINUTE: Threshold = Threshold {
        count: 3,
        within_s: 60,
        group_by: Vec::new(),
    };

    fn alerts(times_s: &[u32]) -> Vec<u32> {
        let mut counter = Counter::default();
        let times_s = times_s.iter().copied();
        times_s
            .filter(|time_s| THREE_A_MINUTE.count(&mut counter, *time_s))
            .collect()
    }

    #[test]
    fn the_window_slides_and_a_burst_alerts_once() {
        assert_eq!(
            alerts(&[0, 40, 80, 90, 91, 92, 93, 151, 152, 153]),
            [90, 153]
        );
    }

    #[test]
    fn matches_of_a_node_that_is_read_later_still_count() {
        assert_eq!(alerts(&[10, 30, 5000, 9000, 20]), [20]);
    }

    #[test]
    fn memory_is_bounded() {
        let mut counters = Counters::default();
        let mut counter = Counter::default();
        for n in 0..1100 {
            assert!(!THREE_A_MINUTE.count(&mut counter, n * 100));
            counters.set(n.to_string(), counter.clone());
        }
        assert_eq!(counters.0.len(), MAX_COUNTERS);
        assert_eq!(counters.get("99").times_s.len(), 0);
        assert_eq!(counters.get("1099").times_s.len(), 3 + EXTRA_MATCHES);
    }
}
