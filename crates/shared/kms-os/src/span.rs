//! Durations as people type them: `400d`, `1d12h30m`, `1.5s`, `250ms`, `900us`.

use jiff::SpanRelativeTo;
use std::{fmt, str::FromStr, time::Duration};

/// Parses one or more numbers with units. This is the grammar of every duration in flags and files.
///
/// A day has 24 hours. Returns `None` for a number without a unit, and for months and years.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut total = None;
    let mut rest = text.trim();
    // jiff reads one term at a time, so that units may come in any order.
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        if !number.contains(|c: char| c.is_ascii_digit()) {
            return None;
        }
        let term = format!(
            "0{}{}",
            number.strip_suffix('.').unwrap_or(number),
            unit.trim()
        );
        let term = term.parse::<jiff::Span>().ok()?;
        let term = term.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        total = Some(
            Duration::try_from(term)
                .ok()?
                .checked_add(total.unwrap_or_default())?,
        );
        rest = after;
    }
    total
}

/// Rounds a duration to the nearest millisecond.
pub fn whole_ms(duration: Duration) -> Option<u64> {
    u64::try_from((duration.as_micros() + 500) / 1_000).ok()
}

/// A span of whole milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(u64);

/// Units, the longest first.
const UNITS: [(char, u64); 4] = [
    ('d', 86_400_000),
    ('h', 3_600_000),
    ('m', 60_000),
    ('s', 1_000),
];

impl Span {
    /// From milliseconds.
    pub fn from_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// In milliseconds.
    pub fn as_ms(self) -> u64 {
        self.0
    }

    /// The ends of steps of at most `step` that lead here; one step if there is no length for them.
    pub fn steps(self, step: Option<Span>) -> impl Iterator<Item = Span> {
        let length = step.map_or(self.0, |step| step.0).max(1);
        // No time at all is one step, too: `advance 0s` brings a Region level that was away.
        let steps = self.0.div_ceil(length).max(1);
        (1..=steps).map(move |n| Span(n.saturating_mul(length).min(self.0)))
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!(
                "`{text}` is not a valid duration; use, for example, `400d`, `36h`, `90m` or \
                 `1d12h`"
            )
        };
        parse_duration(text)
            .and_then(whole_ms)
            .map(Self)
            .ok_or_else(invalid)
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0;
        let mut empty = true;
        for (unit, ms) in UNITS {
            if rest >= ms {
                write!(f, "{}{unit}", rest / ms)?;
                rest %= ms;
                empty = false;
            }
        }
        if empty { f.write_str("0s") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_read_and_shown() {
        for (text, ms) in [
            ("400d", 34_560_000_000),
            ("36h", 129_600_000),
            ("90m", 5_400_000),
            ("0s", 0),
        ] {
            assert_eq!(text.parse(), Ok(Span(ms)));
        }
        assert_eq!(
            "1d12h".parse::<Span>().map(|span| span.to_string()),
            Ok("1d12h".into())
        );
        assert_eq!(Span(5_400_000).to_string(), "1h30m");
        assert_eq!(Span(0).to_string(), "0s");
    }

    #[test]
    fn one_grammar_has_all_units_in_any_order() {
        for (text, us) in [
            ("1d12h", 129_600_000_000),
            ("12h1d", 129_600_000_000),
            ("1.5s", 1_500_000),
            (".5m", 30_000_000),
            ("2.s", 2_000_000),
            ("80 ms", 80_000),
            ("900us", 900),
            ("900µs", 900),
        ] {
            assert_eq!(
                parse_duration(text),
                Some(Duration::from_micros(us)),
                "{text}"
            );
        }
        for text in [".s", "1mo", "1y", "1d ago", "1.2.3s"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }

    #[test]
    fn other_texts_are_refused() {
        for text in [
            "",
            "400",
            "d",
            "4x",
            "-1d",
            "1.5d",
            "99999999999999999999d",
            "9999999999999d1",
        ] {
            assert!(text.parse::<Span>().is_err(), "{text}");
        }
    }

    #[test]
    fn steps_end_exactly_at_the_span() {
        let steps = |span: &str, step: Option<&str>| {
            let step = step.map(|text| text.parse().unwrap());
            span.parse::<Span>()
                .unwrap()
                .steps(step)
                .map(|s| s.to_string())
                .collect::<Vec<_>>()
        };
        assert_eq!(steps("70d", Some("30d")), ["30d", "60d", "70d"]);
        assert_eq!(steps("60d", Some("30d")), ["30d", "60d"]);
        assert_eq!(steps("60d", None), ["60d"]);
        assert_eq!(steps("0s", Some("30d")), ["0s"]);
    }
}
