//! Deterministic simulation: whole deployments in one thread from one seed, with faults, clients
//! and checks.
//!
//! What is real: consensus (openraft), the log and its files, the applied state, snapshots, the
//! Region machines and their driver, Region time, what falls due, and the operations that clients
//! call. What is not, and what a seed decides, is in docs/adr/0020-simulation.md and
//! docs/internals/verification.md. Ships nothing.

mod address;
mod answer;
mod bug;
mod call_history;
mod clients;
mod clock;
mod deployment;
mod disk;
mod draw;
mod empty_disks;
mod faults;
mod host;
mod identity;
mod invariants;
mod key_model;
mod key_stop;
mod lies;
mod linear;
mod links;
mod message;
mod net;
mod opening;
mod operators;
mod region_condition;
mod run;
mod running;
mod slow_disks;
mod sweep;
mod trace;
mod workload;

pub use bug::Bug;
pub use clients::Clients;
pub use deployment::Shape;
pub use empty_disks::{EmptyDisksReport, run_empty_disks};
pub use faults::Fault;
pub use identity::{IdentityCoverage, IdentityReport, run_identities};
pub use invariants::Violation;
pub use key_stop::{KeyStopReport, run_key_stops};
pub use run::{Options, Report, run};
pub use slow_disks::run_slow_disks;
pub use sweep::{Summary, Sweep, sweep};
pub use trace::Show;
pub use workload::CallCounts;

/// The server's allocator. The C library's takes a tenth of a run.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
