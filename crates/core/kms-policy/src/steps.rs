//! How much work one decision may take.
//!
//! In one decision the policies of several people meet a request of another: an owner's patterns, a
//! caller's encryption context. Each is bounded by itself, their product is not. So every
//! comparison takes steps, and a decision that runs out of them is none: [`evaluate`] refuses,
//! whatever was found until then, because a Deny may be among what was not looked at (B3).
//!
//! [`evaluate`]: crate::evaluate

use std::cell::Cell;

/// Most steps of one decision. A step is a few nanoseconds: comparing one character of a pattern
/// with gaps, eight bytes of plain text, or looking at one element. All that the quotas let one
/// caller and one key have takes about a third, when it is compared once.
pub const MOST_STEPS: usize = 500_000;

/// The steps that one decision has taken.
#[derive(Debug, Default)]
pub struct Steps(Cell<usize>);

impl Steps {
    /// Takes steps; false when there were not enough left. What is answered after that counts for
    /// nothing, so that whoever is told may stop at once.
    pub fn take(&self, count: usize) -> bool {
        // No more is counted once they ran out: the rest is left undone.
        if !self.ran_out() {
            self.0.set(self.0.get().saturating_add(count));
        }
        !self.ran_out()
    }

    /// The steps of comparing, searching or reading plain text of this length.
    pub(crate) fn take_text(&self, length_bytes: usize) -> bool {
        self.take(1 + length_bytes / 8)
    }

    pub(crate) fn ran_out(&self) -> bool {
        self.0.get() > MOST_STEPS
    }

    pub(crate) fn taken(&self) -> usize {
        self.0.get()
    }
}
