//! One execution of a command.

use std::{fmt, process::ExitStatus, time::Duration};

use crate::{files::changes::FileChange, trace::Call};

#[derive(Clone, Default)]
pub(crate) struct Run {
    pub(crate) ending: Ending,
    pub(crate) calls: Vec<Call>,
    pub(crate) duration: Duration,
    /// Not yet redacted.
    pub(crate) output: Vec<u8>,
    /// Compared with the state from which all runs start.
    pub(crate) files: Vec<FileChange>,
    /// When KMS first failed, in milliseconds since the epoch.
    pub(crate) failed_at_ms: Option<u64>,
    /// Whether it may have changed KMS or IAM.
    pub(crate) has_written: bool,
    /// Whether it has reset the cluster, under `--drop-in`.
    pub(crate) has_reset: bool,
    /// The user's check of what this run has left.
    pub(crate) check: Option<Box<Run>>,
    /// After a failure: the same command again, without the fault and without a reset.
    pub(crate) rerun: Option<Box<Run>>,
}

/// Unless the command has exited, it was stopped. `call` is an index into its calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Ending {
    Exited(ExitStatus),
    /// The attempts of one request have waited too long for a response.
    Waiting {
        call: usize,
        time: Duration,
    },
    /// Nothing has followed a failed request.
    Idle {
        call: usize,
        time: Duration,
    },
    /// One request is sent again and again.
    Repeating {
        call: usize,
    },
    /// At the limit of time or of requests.
    #[default]
    OverLimit,
}

impl Run {
    pub(crate) fn has_succeeded(&self) -> bool {
        matches!(self.ending, Ending::Exited(status) if status.success())
    }

    pub(crate) fn has_failed(&self) -> bool {
        matches!(self.ending, Ending::Exited(status) if !status.success())
    }

    pub(crate) fn failed_check(&self) -> Option<&Run> {
        self.check.as_deref().filter(|check| !check.has_succeeded())
    }

    /// Returns `true` if the command exited with 0, and its check did too.
    pub(crate) fn is_correct(&self) -> bool {
        self.has_succeeded() && self.failed_check().is_none()
    }

    /// Counts the selected requests that KMS has carried out.
    pub(crate) fn effects(&self, is_selected: impl Fn(&Call) -> bool) -> usize {
        self.calls
            .iter()
            .filter(|call| call.took_effect && is_selected(call))
            .count()
    }

    /// Returns this run, its rerun and their checks.
    pub(crate) fn with_followers(&self) -> impl Iterator<Item = &Run> {
        let runs = [self].into_iter().chain(self.rerun.as_deref());
        runs.flat_map(|run| [run].into_iter().chain(run.check.as_deref()))
    }
}

/// Says how the command and its check ended.
impl fmt::Display for Run {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ending {
            Ending::Exited(status) => match status.code() {
                Some(code) => write!(f, "exited with {code}")?,
                None => write!(f, "ended by {status}")?,
            },
            Ending::Waiting { time, .. } => {
                write!(f, "waited over {} s for a response", time.as_secs())?
            }
            Ending::Idle { time, .. } => {
                write!(f, "did nothing for {} s after an error", time.as_secs())?
            }
            Ending::Repeating { .. } => write!(f, "kept repeating a request until it was stopped")?,
            Ending::OverLimit => write!(
                f,
                "was stopped after {:.0?} and {} requests",
                self.duration,
                self.calls.len()
            )?,
        }
        match self.failed_check() {
            Some(check) if self.has_succeeded() => write!(f, ", but the check {check}"),
            Some(check) => write!(f, ", and the check {check}"),
            None => Ok(()),
        }
    }
}
