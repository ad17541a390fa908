//! Doors for `tests/fuzz`: what a node reads from its own disk, and from a node that sends it a
//! snapshot.

use kms_state::State;

pub use crate::segment_log::fuzzing::{batch, log_file, read_log_file};
use crate::{Applied, snapshot_format};

/// A snapshot of a state.
pub fn write_snapshot(state: State) -> Option<Vec<u8>> {
    let applied = Applied {
        index: 1,
        state,
        ..Applied::default()
    };
    let mut bytes = Vec::new();
    snapshot_format::write(&applied, &mut bytes).ok()?;
    Some(bytes)
}

/// The state in a snapshot. The hash at its end is not looked at, since whoever sends one can make
/// it right.
pub fn read_snapshot(bytes: &[u8]) -> Option<State> {
    Some(snapshot_format::read(bytes).ok()?.state)
}
