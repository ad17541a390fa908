//! Times as people read them.

use kms_types::Timestamp;

/// A time that AWS writes as seconds since 1970.
pub(crate) fn date(seconds: f64) -> String {
    let time = Timestamp::from_millis((seconds.max(0.0) * 1_000.0) as u64);
    time.format("%Y-%m-%d %H:%M")
}

/// `3 min ago`; days later than that, the date.
pub(crate) fn ago(now: Timestamp, ms: u64) -> String {
    let date = || Timestamp::from_millis(ms).format("%Y-%m-%d %H:%M");
    // Region time can be ahead of this machine's.
    let Some(age) = now.as_millis().checked_sub(ms) else {
        return date();
    };
    match age / 1_000 {
        0..5 => "now".into(),
        s @ 5..120 => format!("{s} s ago"),
        s @ 120..7_200 => format!("{} min ago", s / 60),
        s @ 7_200..172_800 => format!("{} h ago", s / 3_600),
        _ => date(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_told_from_now() {
        let now = Timestamp::from_millis(1_000_000_000);
        assert_eq!(ago(now, 1_000_000_000 - 90_000), "90 s ago");
        assert_eq!(ago(now, 1_000_000_000 - 600_000), "10 min ago");
        assert_eq!(ago(now, 1_000_000_000 + 60_000), "1970-01-12 13:47");
        assert_eq!(date(0.0), "1970-01-01 00:00");
    }
}
