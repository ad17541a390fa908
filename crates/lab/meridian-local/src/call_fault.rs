//! Faults of single calls: what a client meets when KMS fails it, before a call has had its effect
//! or after. With the second a lost answer is rehearsed, and with it whether a program may send its
//! request again.

mod injector;
mod options;
mod selection;

pub use injector::{CallFaults, Disconnected, InjectedError, befall};
pub use options::{ConsistencyOptions, FailCallsOptions, RegionName};
pub use selection::{AliasTarget, Asked, Selection, key_name};

use serde::{Deserialize, Serialize};
use std::fmt;

use crate::links::{Latency, Share};

/// A fault of calls, as it is ordered and listed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallFault {
    /// What the client meets.
    #[serde(flatten)]
    pub outcome: Outcome,
    /// When it meets it.
    pub moment: Moment,
    /// Which calls.
    #[serde(flatten)]
    pub calls: Selection,
    /// Which share of them, in parts per million.
    pub share_ppm: u32,
    /// How many matching calls pass before the fault begins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skip: Option<u64>,
    /// How many more; without it no number ends the fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub times: Option<u64>,
    /// For how long, in milliseconds from when it was ordered; without it no time ends the fault.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ms: Option<u64>,
    /// The fault is on for so many milliseconds, then off for as long, and so on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flap_ms: Option<u64>,
}

/// What a client meets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "kebab-case")]
pub enum Outcome {
    /// This error of the API.
    Error {
        /// For example `ThrottlingException`.
        code: String,
    },
    /// The answer, so much later.
    Delay {
        /// Microseconds.
        delay_us: u64,
    },
    /// A connection that closes without an answer.
    Disconnect,
    /// No answer for as long as the client waits.
    Silence,
    /// A response that ignores recent changes.
    EventualConsistency {
        /// For how long a change is hidden, in microseconds.
        delay_us: u64,
        /// From how many requests that depend on it, at most.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        requests: Option<u32>,
        /// Whether every second one sees it.
        alternate: bool,
    },
}

impl CallFault {
    /// Returns a fault that affects all of `calls` before they take effect, until it is healed.
    pub fn new(outcome: Outcome, calls: Selection) -> Self {
        Self {
            outcome,
            moment: Moment::Before,
            calls,
            share_ppm: Share::ALL.ppm,
            skip: None,
            times: None,
            for_ms: None,
            flap_ms: None,
        }
    }

    /// Returns `false` while a flapping fault of this age lets requests pass.
    fn is_on(&self, age: std::time::Duration) -> bool {
        let turn = self
            .flap_ms
            .and_then(|ms| age.as_millis().checked_div(ms.into()));
        turn.is_none_or(|turn| turn % 2 == 0)
    }
}

/// Whether a call reaches its Region.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Moment {
    /// It does not: nothing has happened.
    #[default]
    Before,
    /// It does: it has had its effect, and the client does not hear of it.
    After,
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error { code } => f.write_str(code),
            Self::Delay { delay_us } => write!(f, "delay {}", Latency { us: *delay_us }),
            Self::Disconnect => f.write_str("disconnect"),
            Self::Silence => f.write_str("silence"),
            Self::EventualConsistency {
                delay_us,
                requests,
                alternate,
            } => {
                write!(f, "eventual consistency {}", Latency { us: *delay_us })?;
                if let Some(requests) = requests {
                    write!(f, " or {requests} requests")?;
                }
                f.write_str(if *alternate { ", alternating" } else { "" })
            }
        }
    }
}

impl fmt::Display for CallFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}  {}", self.outcome, self.calls)?;
        if self.moment == Moment::After {
            f.write_str(", after their effect")?;
        }
        if self.share_ppm < Share::ALL.ppm {
            let ppm = self.share_ppm;
            write!(f, ", {} of them", Share { ppm })?;
        }
        if let Some(ms) = self.flap_ms {
            write!(
                f,
                ", flapping every {}",
                Latency {
                    us: ms.saturating_mul(1_000)
                }
            )?;
        }
        if let Some(skip) = self.skip {
            write!(f, ", after {skip} calls")?;
        }
        match self.times {
            Some(times) => write!(f, ", {times} times more"),
            None => Ok(()),
        }
    }
}
