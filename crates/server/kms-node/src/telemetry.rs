//! Metrics and traces.

pub(crate) mod calls;
pub(crate) mod failover_risks;
pub(crate) mod metrics;
pub(crate) mod restricted_keys;
pub(crate) mod task_alarms;
pub(crate) mod traces;
