//! The number of alarms in this node's status, so that none lacks a metric.

use parking_lot::Mutex;

use super::metrics::{Page, whole};

/// Written periodically, because some alarms need I/O and a scrape must not wait for that.
#[derive(Default)]
pub(crate) struct AlarmCount(Mutex<Option<u64>>);

impl AlarmCount {
    pub(crate) fn set(&self, count: usize) {
        *self.0.lock() = Some(count as u64);
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let Some(count) = *self.0.lock() else {
            return;
        };
        page.gauge(
            "meridian_node_alarms",
            "Alarms that `meridian status` shows for this node, counted every 15 seconds.",
            whole(count),
        );
    }
}
