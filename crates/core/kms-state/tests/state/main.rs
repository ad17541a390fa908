//! Property tests of the state machine, and the bytes of its stored records.

mod prop_apply;
mod prop_identity;
mod stored_records;
