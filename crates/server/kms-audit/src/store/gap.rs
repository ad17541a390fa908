//! A time span for which records cannot be read.

use serde::{Deserialize, Serialize};

/// A time span of which some records cannot be read. Both ends belong to it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Gap {
    /// The first second since 1970; `None` if the gap has no known start.
    pub from_s: Option<u32>,
    /// The last second; `None` if the gap has no known end.
    pub until_s: Option<u32>,
}

impl Gap {
    /// The gap between two times, which may be in either order.
    pub(crate) fn between(from_s: Option<u32>, until_s: Option<u32>) -> Self {
        let (from_s, until_s) = match from_s.zip(until_s) {
            Some((one, other)) => (Some(one.min(other)), Some(one.max(other))),
            None => (from_s, until_s),
        };
        Self { from_s, until_s }
    }

    /// Returns `true` if the gap has a second in common with this time span.
    pub fn overlaps(&self, from_s: Option<u32>, until_s: Option<u32>) -> bool {
        let is_before = |end: Option<u32>, start| end.zip(start).is_some_and(|(e, s)| e < s);
        !is_before(self.until_s, from_s) && !is_before(until_s, self.from_s)
    }
}
