//! What each concern answers when a primary asks for the next record of a key (rule 2).

use kms_state::{ControlRecord, RecordError};

/// The record that follows, or why the present one allows no such change now; none when nothing is
/// to be changed.
pub(crate) type Next = Option<Result<ControlRecord, RecordError>>;
