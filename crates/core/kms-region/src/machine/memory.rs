//! What a machine keeps besides the Region's state, as text. A model checker compares machines with
//! it: it must tell apart those that may behave differently, and should not tell apart any others.

use std::fmt::{self, Write};

use super::Machine;

impl Machine {
    /// Writes everything that the next outputs depend on besides the state, the configuration and
    /// the time. Left out is what only [`Machine::status`] shows, and the numbers of proposals,
    /// which are names. Not a stable format.
    pub fn write_memory(&self, out: &mut dyn Write) -> fmt::Result {
        self.cx.write_memory(out)?;
        write!(out, "{:?}{:?}", self.learning, self.voter)?;
        write!(out, "{:?}{:?}", self.rounds, self.watched)?;
        write!(out, "{:?}{:?}", self.primary, self.promotions)?;
        write!(out, "{:?}{:?}", self.unfinished, self.unheld)?;
        write!(out, "{:?}{:?}", self.evictions, self.deletions)?;
        write!(out, "{:?}", self.installations)?;
        self.pulls.write_memory(out)?;
        write!(out, "{:?}{:?}", self.announcements, self.directory)?;
        write!(out, "{:?}", self.survey)
    }
}
