//! The operator's procedures, for the command line, drills and local clusters alike.
//!
//! Each observes the deployment, decides in a function without I/O, executes that decision, and
//! returns a report. An error means that the procedure could not go on. Whatever it has left undone
//! is a [`Remainder`] in its report.

mod error;
pub mod failback;
pub mod home_secrets;
pub mod membership;
pub mod promotion;
pub mod registers;
mod remainder;
pub mod serving;

pub use error::ProcedureError;
pub use remainder::Remainder;
