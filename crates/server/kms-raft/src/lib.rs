//! One Region's consensus group: openraft types, the log, the applied state, snapshots.
//!
//! Knows nothing of the network (kms-transport) and nothing of requests (kms-node). What must
//! survive lives in a log of our own, what can be rebuilt lives in sled (docs/adr/0002-storage.md).

mod append_response;
mod applied;
mod applied_changes;
mod applied_store;
mod checkpoint;
mod config;
mod decoder;
mod disk;
mod election_timing;
mod elections;
mod fatal;
#[doc(hidden)]
pub mod fuzzing;
mod history_mark;
mod leases;
mod level_mark;
mod log_store;
mod offline;
mod peer_format;
mod position;
mod positions;
mod preallocated;
#[cfg_attr(feature = "seeded-bugs", path = "rules_with_bugs.rs")]
mod rules;
mod runtime;
#[cfg(feature = "seeded-bugs")]
pub mod seeded;
mod segment_log;
#[cfg(feature = "simulation")]
pub mod simulation;
mod snapshot_file;
mod snapshot_format;
mod snapshot_schedule;
mod snapshot_store;
mod state_engine;
mod state_machine;
mod state_writer;
mod storage;
#[cfg(test)]
mod tests;
mod types;

pub use append_response::AppendResponse;
pub use applied::Applied;
pub use applied_changes::AppliedChanges;
pub use checkpoint::Checkpoint;
pub use config::{Tuning, raft_config};
pub use disk::{DirLock, Disk, DiskFile, DiskRead, is_full, lacks_room};
pub use election_timing::{ElectionTiming, TimingError};
pub use elections::{Elections, NotServed};
pub use fatal::{FATAL_EXIT_CODE, FatalHook, exit_process};
pub use history_mark::{HistoryMark, NodeHistory, ParseHistoryError};
pub use leases::{Grantor, LEASE, LeasedRead, Leases};
pub use level_mark::TooOld;
pub use log_store::LogStore;
pub use offline::{found, found_in_term, found_on, read_stopped};
pub use position::{Boot, NodeIncarnation, NodePosition, PeerNodePosition, Rollback};
pub use positions::NodePositions;
pub use runtime::{Runtime, blocking};
pub use segment_log::offline::read_log_records;
pub use segment_log::{LogError, LogWriter, MAX_ENTRY_BYTES, proposal_fits};
pub use snapshot_file::{Doubt, SnapshotFile};
pub use snapshot_format::SnapshotError;
pub use snapshot_schedule::{SnapshotRefusal, SnapshotSchedule};
pub use snapshot_store::SnapshotInbox;
pub use state_engine::{StateBatch, StateEngine, StateRecord, StateScan, StateTree};
pub use state_machine::{SnapshotBuilder, StateMachine};
pub use storage::{STATE_DIR, Storage, StorageError, StorageOptions, is_opening_state};
pub use types::{
    AppendRequest, Entry, LeaderId, LogId, Peer, Raft, SnapshotMeta, StoredMembership, TypeConfig,
    Vote, VoteRequest, VoteResponse,
};

/// True when known bugs are compiled in for kms-sim. Nothing that ships may be built so.
pub const SEEDED_BUGS: bool = cfg!(feature = "seeded-bugs");
