//! Probes the application again and again, and keeps the results.

use std::{sync::Arc, time::Duration};
use tokio::{sync::watch, time::sleep};

use super::{probe::Probe, recovery::Sample};
use crate::observer::Observer;

/// The pause between the end of one probe and the start of the next.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(100);

/// The probes so far.
#[derive(Debug, Default)]
pub struct ProbeLog {
    pub(super) ended: Vec<Sample>,
    /// The start of the probe that is under way.
    pub(super) pending_ms: Option<u64>,
}

/// What the stop conditions need to know of the application.
#[derive(Debug, Clone, Copy, Default)]
pub struct ApplicationHealth {
    /// Its failed probes.
    pub errors: u64,
    /// For how long it has been probed without a success.
    pub down_ms: u64,
}

impl ProbeLog {
    /// Sums up the probes since `since_ms`.
    pub fn health(&self, since_ms: u64, now_ms: u64) -> ApplicationHealth {
        let failing = self.ended.iter().rev().take_while(|it| it.error.is_some());
        let down_since_ms = failing.last().map(|it| it.from_ms).or(self.pending_ms);
        ApplicationHealth {
            errors: self
                .ended
                .iter()
                .filter(|it| it.error.is_some() && it.to_ms >= since_ms)
                .count() as u64,
            down_ms: down_since_ms.map_or(0, |from_ms| now_ms.saturating_sub(from_ms)),
        }
    }

    /// Returns all probes, including the one that is under way.
    pub(super) fn samples(&self) -> Vec<Sample> {
        let pending = self.pending_ms.map(|from_ms| Sample {
            from_ms,
            to_ms: u64::MAX,
            error: None,
        });
        self.ended.iter().cloned().chain(pending).collect()
    }
}

pub(super) async fn keep_probing(
    mut probe: Probe,
    log: watch::Sender<ProbeLog>,
    observer: Arc<Observer>,
) {
    let mut is_failing = false;
    loop {
        log.send_modify(|log| log.pending_ms = probe.is_active().then(|| observer.now_ms()));
        let (started, result) = probe.check().await;
        if result.is_err() != is_failing {
            observer.event(match &result {
                Err(error) => format!("the application fails: {error}"),
                Ok(()) => "the application serves again".to_owned(),
            });
        }
        is_failing = result.is_err();
        log.send_modify(|log| {
            log.pending_ms = None;
            log.ended.push(Sample {
                from_ms: observer.at_ms(started),
                to_ms: observer.now_ms(),
                error: result.err(),
            });
        });
        sleep(PROBE_INTERVAL).await;
    }
}
