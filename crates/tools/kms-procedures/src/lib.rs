//! The operator's procedures, for the command line, drills and local clusters alike.
//!
//! Each observes the deployment, decides in a function without I/O, executes that decision, and
//! returns a report. An error means that the procedure could not go on. Whatever it has left undone
//! is a [`Remainder`] in its report.

pub mod certificates;
pub mod delivery;
mod error;
pub mod eviction;
pub mod facts;
pub mod failback;
pub mod files;
pub mod home_secrets;
pub mod kit;
pub mod membership;
pub mod outlook;
pub mod pins;
pub mod promotion;
pub mod recovery_key;
pub mod regions;
pub mod registers;
pub mod rekey;
mod remainder;
pub mod root_key;
pub mod serving;
pub mod theft_response;
pub mod thefts;

pub use error::{KeyError, KitError, ProcedureError};
pub use remainder::{ChangeReport, Remainder};

/// Receives what the operator must learn at once, because a later step may fail.
pub type Notify = fn(&str);
