//! The format of metrics, traces, and the alarms of background tasks. Knows no service.

pub(crate) mod alarm_count;
pub(crate) mod metrics;
pub(crate) mod task_alarms;
pub(crate) mod traces;
