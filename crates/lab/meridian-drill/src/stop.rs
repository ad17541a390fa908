//! Ends a drill before its last step: for damage, or for taking too long. Whatever was broken is
//! mended, everything is checked as always, and the drill fails.

use std::time::{Duration, Instant};
use tokio::sync::watch;

use crate::{
    application::{ApplicationHealth, ProbeLog},
    definition::StopConditions,
    observer::{Counts, Observer},
};

const POLL: Duration = Duration::from_millis(100);

impl StopConditions {
    /// Ends with the reason once there is one.
    pub async fn watch(&self, observer: &Observer) -> String {
        let begin = Instant::now();
        loop {
            let reason = self.reason(
                begin.elapsed(),
                observer.violations().first(),
                &observer.counts(),
            );
            if let Some(reason) = reason {
                return reason;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Ends with the reason once the application suffers too much.
    pub async fn watch_application(
        &self,
        observer: &Observer,
        probes: Option<watch::Receiver<ProbeLog>>,
    ) -> String {
        let since_ms = observer.now_ms();
        loop {
            let health = probes
                .as_ref()
                .map(|it| it.borrow().health(since_ms, observer.now_ms()));
            if let Some(reason) = health.and_then(|it| self.application_reason(it)) {
                return reason;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    fn application_reason(&self, health: ApplicationHealth) -> Option<String> {
        // Zero stops at the first error, and not at once.
        if let Some(limit) = self
            .app_errors
            .filter(|limit| health.errors >= 1.max(*limit))
        {
            return Some(format!(
                "{} probes of the application failed, and the drill stops at {limit}",
                health.errors
            ));
        }
        let limit = self
            .app_rto
            .filter(|limit| health.down_ms > limit.as_ms())?;
        Some(format!(
            "the application has had no successful probe for {limit}"
        ))
    }

    fn reason(
        &self,
        elapsed: Duration,
        violation: Option<&String>,
        counts: &Counts,
    ) -> Option<String> {
        if let Some(violation) = violation.filter(|_| self.undecryptable) {
            return Some(violation.clone());
        }
        if let Some(limit) = self
            .failed_calls
            .filter(|limit| counts.failed_operations >= *limit)
        {
            return Some(format!(
                "{} operations were served by no Region, and the drill stops at {limit}",
                counts.failed_operations
            ));
        }
        (elapsed >= self.time_limit.duration())
            .then(|| format!("the time limit of {} has passed", self.time_limit))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOON: Duration = Duration::from_secs(1);

    #[test]
    fn nothing_ends_a_drill_without_a_reason() {
        assert_eq!(
            StopConditions::default().reason(SOON, None, &Counts::default()),
            None
        );
    }

    #[test]
    fn violation_ends_it_unless_the_definition_says_otherwise() {
        let violation = "a call was refused".to_owned();
        let counts = Counts::default();
        let stop = StopConditions::default();
        assert_eq!(
            stop.reason(SOON, Some(&violation), &counts),
            Some(violation.clone())
        );
        let stop = StopConditions {
            undecryptable: false,
            ..stop
        };
        assert_eq!(stop.reason(SOON, Some(&violation), &counts), None);
    }

    #[test]
    fn the_application_stops_a_drill_by_its_errors_or_by_its_time_without_a_success() {
        let stops = |table: &str, errors, down_ms| {
            let stop: StopConditions = toml::from_str(table).unwrap();
            stop.application_reason(ApplicationHealth { errors, down_ms })
                .is_some()
        };
        assert!(!stops("", 1_000, 60_000));
        assert!(!stops("app-errors = 3", 2, 60_000) && stops("app-errors = 3", 3, 0));
        assert!(!stops("app-errors = 0", 0, 0) && stops("app-errors = 0", 1, 0));
        assert!(!stops("app-rto = '2s'", 50, 2_000) && stops("app-rto = '2s'", 0, 2_001));
    }

    #[test]
    fn time_and_failed_calls_are_limited() {
        let stop = StopConditions {
            failed_calls: Some(3),
            ..StopConditions::default()
        };
        let counts = |failed_operations| Counts {
            failed_operations,
            ..Counts::default()
        };
        assert_eq!(stop.reason(SOON, None, &counts(2)), None);
        assert!(
            stop.reason(SOON, None, &counts(3))
                .unwrap()
                .contains("3 operations")
        );
        assert!(
            stop.reason(Duration::from_secs(900), None, &counts(0))
                .unwrap()
                .contains("900 s")
        );
    }
}
