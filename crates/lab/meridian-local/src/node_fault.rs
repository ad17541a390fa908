//! Faults of single nodes that keep running: full or slow disks, and wrong clocks.

use kms_os::span::Span;
use serde::{Deserialize, Serialize};
use std::{fmt, str::FromStr};

/// What can be wrong with a node that runs, and the ends of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "kebab-case")]
pub enum NodeFault {
    /// None of its files can grow.
    DiskFull,
    /// Ends every fault of the disk. A node that exited for lack of space is started.
    DiskFree,
    /// Each write to a log takes longer. Zero ends this fault and the next.
    DiskSlow {
        /// Milliseconds.
        delay_ms: u64,
    },
    /// No write to a log returns.
    DiskHang,
    /// Its clock is ahead of the machine's by so much, or behind; zero ends it.
    Skew {
        /// Milliseconds.
        skew_ms: i64,
    },
}

impl NodeFault {
    pub(crate) fn is_repair(self) -> bool {
        matches!(
            self,
            Self::DiskFree | Self::DiskSlow { delay_ms: 0 } | Self::Skew { skew_ms: 0 }
        )
    }

    /// Whether this sets what `other` has set.
    pub(crate) fn overrides(self, other: Self) -> bool {
        match other {
            Self::Skew { .. } => matches!(self, Self::Skew { .. }),
            Self::DiskFull | Self::DiskFree => matches!(self, Self::DiskFull | Self::DiskFree),
            Self::DiskSlow { .. } | Self::DiskHang => matches!(
                self,
                Self::DiskSlow { .. } | Self::DiskHang | Self::DiskFree
            ),
        }
    }
}

impl fmt::Display for NodeFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::DiskFull => f.write_str("disk full"),
            Self::DiskFree => f.write_str("disk free"),
            Self::DiskSlow { delay_ms } => write!(f, "disk slow {delay_ms}ms"),
            Self::DiskHang => f.write_str("disk hung"),
            Self::Skew { skew_ms } => write!(f, "clock {}", Skew { ms: skew_ms }),
        }
    }
}

/// How far a clock is ahead, or behind: `+90s`, `-5m`, `0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skew {
    /// Milliseconds.
    pub ms: i64,
}

impl FromStr for Skew {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (sign, span) = match text.split_at_checked(1) {
            _ if text == "0" => return Ok(Self { ms: 0 }),
            Some(("+", span)) => (1, span),
            Some(("-", span)) => (-1, span),
            _ => (1, text),
        };
        let span: Span = span
            .parse()
            .map_err(|_| format!("`{text}` is not a clock offset: write +90s, -5m or 0"))?;
        i64::try_from(span.as_ms())
            .map(|ms| Self { ms: sign * ms })
            .map_err(|error| error.to_string())
    }
}

impl fmt::Display for Skew {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.ms < 0 { '-' } else { '+' };
        write!(f, "{sign}{}", Span::from_ms(self.ms.unsigned_abs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_read_and_written() {
        for (text, ms) in [
            ("+90s", 90_000),
            ("-5m", -300_000),
            ("1h", 3_600_000),
            ("0", 0),
            ("5 m", 300_000),
            ("-1d12h", -129_600_000),
        ] {
            assert_eq!(text.parse::<Skew>().unwrap().ms, ms, "{text}");
        }
        assert_eq!(Skew { ms: 90_000 }.to_string(), "+1m30s");
        assert_eq!(Skew { ms: -300_000 }.to_string(), "-5m");
        for text in ["", "+", "-", "90", "fast", "+-5m", "5 x"] {
            assert!(text.parse::<Skew>().is_err(), "{text}");
        }
    }
}
