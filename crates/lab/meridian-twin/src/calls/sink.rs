//! Receives the entries of one file, and decides at its end whether it was a file of records.

use serde_json::Value;
use std::{cell::Cell, io};

use super::tally::Tally;
use crate::Error;
use kms_failover::record::Record;

pub(super) struct Sink<'a, 't> {
    pub(super) tally: &'a mut Tally<'t>,
    /// The bytes that were read since the last entry.
    entry_bytes: &'a Cell<usize>,
    has_records: bool,
    unrecognized: u64,
    /// Ends the whole command, unlike an error in the file.
    failure: Option<Error>,
}

impl<'a, 't> Sink<'a, 't> {
    pub(super) fn new(tally: &'a mut Tally<'t>, entry_bytes: &'a Cell<usize>) -> Self {
        Self {
            tally,
            entry_bytes,
            has_records: false,
            unrecognized: 0,
            failure: None,
        }
    }

    pub(super) fn add(&mut self, record: Value) {
        self.count(|tally| tally.add(&Record::new(record)));
    }

    /// Adds a record that stands for `count` of them, until `last_time`.
    pub(super) fn add_group(&mut self, record: Value, count: u64, last_time: &Value) {
        self.count(|tally| tally.add_group(&Record::new(record), count, last_time));
    }

    pub(super) fn add_unrecognized(&mut self) {
        self.entry_bytes.set(0);
        self.unrecognized += 1;
    }

    /// Counts an entry that is known not to be a use of a key.
    pub(super) fn leave_aside(&mut self, reason: &str) {
        self.entry_bytes.set(0);
        self.tally.leave_aside(reason, 1);
    }

    /// The outer error is the file's, the inner one the tally's.
    pub(super) fn finish(self, parsed: io::Result<()>) -> io::Result<Result<(), Error>> {
        if let Some(failure) = self.failure {
            return Ok(Err(failure));
        }
        match (self.unrecognized, self.has_records) {
            (0, _) => {}
            (count, true) => self.tally.add_not_understood(
                "the entry is not a readable CloudTrail record",
                None,
                count,
            ),
            (_, false) => {
                return parsed.and(Err(io::Error::other("it contains no CloudTrail records")));
            }
        }
        parsed.map(Ok)
    }

    fn count(&mut self, add: impl FnOnce(&mut Tally<'t>) -> Result<(), Error>) {
        // After a failure the size limit of an entry stops the parser.
        if self.failure.is_none() {
            self.entry_bytes.set(0);
            self.has_records = true;
            self.failure = add(self.tally).err();
        }
    }
}
