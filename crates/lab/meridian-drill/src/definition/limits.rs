//! What a drill must reach, and what ends it early.

use serde::Deserialize;

use crate::definition::Time;

/// Targets; one that is absent is not judged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Targets {
    /// The longest time that calls and shared changes may stand still: both of the next two.
    pub rto: Option<Time>,
    /// The longest time that the clients of any Region may have no success.
    pub crypto_rto: Option<Time>,
    /// The longest time from the fault until a shared change is acknowledged again.
    pub control_rto: Option<Time>,
    /// The most acknowledged changes that may be missing.
    pub rpo: Option<usize>,
    /// The longest time until probes notice the fault.
    pub detection: Option<Time>,
    /// The most operations under multi-Region keys that no Region may have served.
    pub failed_calls: Option<u64>,
    /// The 99th percentile of what clients wait for an answer, failover included.
    pub p99: Option<Time>,
    /// The maximum number of failed probes of the application.
    pub app_errors: Option<u64>,
    /// The longest time that the application may go without a successful probe.
    pub app_rto: Option<Time>,
    /// Whether the application must recover while each fault lasts, and stay up.
    pub app_recovery: Option<bool>,
    /// The maximum number of its ciphertexts that it cannot decrypt without a lost Region.
    pub app_unreadable: Option<u64>,
}

impl Targets {
    /// These, with what `other` names put in their place.
    pub fn or(self, other: Targets) -> Targets {
        Targets {
            rto: other.rto.or(self.rto),
            crypto_rto: other.crypto_rto.or(self.crypto_rto),
            control_rto: other.control_rto.or(self.control_rto),
            rpo: other.rpo.or(self.rpo),
            detection: other.detection.or(self.detection),
            failed_calls: other.failed_calls.or(self.failed_calls),
            p99: other.p99.or(self.p99),
            app_errors: other.app_errors.or(self.app_errors),
            app_rto: other.app_rto.or(self.app_rto),
            app_recovery: other.app_recovery.or(self.app_recovery),
            app_unreadable: other.app_unreadable.or(self.app_unreadable),
        }
    }
}

/// When to stop.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct StopConditions {
    /// How long the steps may take in all.
    pub time_limit: Time,
    /// Stop at a ciphertext that does not open, a call that is refused and must not be, a wrong
    /// plaintext.
    pub undecryptable: bool,
    /// Stop at an acknowledged change that is missing, as soon as a `check` step sees it.
    pub missing_change: bool,
    /// Stop once this many operations under multi-Region keys were served by no Region.
    pub failed_calls: Option<u64>,
    /// Stop once this many probes of the application have failed.
    pub app_errors: Option<u64>,
    /// Stop once the application has gone this long without a successful probe.
    pub app_rto: Option<Time>,
}

impl Default for StopConditions {
    fn default() -> Self {
        Self {
            time_limit: Time::from_ms(15 * 60_000),
            undecryptable: true,
            missing_change: true,
            failed_calls: None,
            app_errors: None,
            app_rto: None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_replace_targets_of_the_file_one_by_one() {
        let file = Targets {
            rpo: Some(0),
            rto: Some(Time::from_ms(1)),
            ..Targets::default()
        };
        let flags = Targets {
            rto: Some(Time::from_ms(2)),
            ..Targets::default()
        };
        assert_eq!(
            file.or(flags),
            Targets {
                rpo: Some(0),
                rto: Some(Time::from_ms(2)),
                ..Targets::default()
            }
        );
    }
}
