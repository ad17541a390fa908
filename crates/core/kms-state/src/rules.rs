//! The rules of docs/spec/region-protocol.md and the invariants that hang on one condition, each as
//! that condition.
//!
//! They are the provided methods of three traits, and all that ships follows them as they stand.
//! The checkers give their states others, with one rule bent, to see that they notice
//! (docs/adr/0012-model-checking.md).

mod leader;
mod stop;
mod voter;

pub use leader::LeaderRules;
pub use stop::StopRules;
pub use voter::VoterRules;

use kms_types::KeyId;
use std::fmt;

use crate::{ControlRecord, Register, State};

/// All rules of the agreement between Regions.
pub trait Rules: VoterRules + LeaderRules + StopRules + fmt::Debug + Sync {}

/// The rules as they stand.
#[derive(Debug)]
pub struct Sound;

impl VoterRules for Sound {}
impl LeaderRules for Sound {}
impl StopRules for Sound {}
impl Rules for Sound {}

/// A state while an entry is applied to it, for the rules that say what is written. Only `apply`
/// makes one, so that nobody changes a state beside the log (A3).
#[derive(Debug)]
pub struct Applying<'a>(pub(crate) &'a mut State);

impl Applying<'_> {
    /// The state so far.
    pub fn state(&self) -> &State {
        self.0
    }

    /// Writes the register of a key.
    pub fn put_register(&mut self, key: KeyId, register: Register) {
        self.0.put_register(key, register);
    }

    /// Gives a record its effect on the Region's copy of the key.
    pub fn follow_record(&mut self, register: &Register, record: &ControlRecord) {
        self.0.follow_record(register, record);
    }
}
