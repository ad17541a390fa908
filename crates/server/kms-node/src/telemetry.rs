//! Metrics and traces.

pub(crate) mod metrics;
pub(crate) mod task_alarms;
pub(crate) mod traces;
