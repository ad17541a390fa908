//! Converts stopped Regions of release 843016f to the current stored formats.
//!
//! ```text
//! data directories ──► StoppedRegion ──► Summary ──► other Regions
//!                           │ summaries of the other Regions
//!                           ▼
//!                     MigratedRegion ──► Staging ──► one new data directory for each node
//! ```
//!
//! The input is only ever opened for reading. The same input always gives the same state.

mod config;
mod error;
mod files;
mod legacy;
mod node_dir;
mod output;
mod reconcile;
mod region;
mod staging;
mod summary;
mod verify;

pub use config::{RegionFiles, find_regions};
pub use error::Error;
pub use files::{copy_file, copy_tree, lock_if_stopped};
pub use node_dir::is_legacy_data_dir;
pub use output::{MigratedRegion, NodeReport, RegionReport};
pub use region::StoppedRegion;
pub use staging::Staging;
pub use summary::{Summary, SummaryFile};
