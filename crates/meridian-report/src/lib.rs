//! The verdict and the report formats that drills, `meridian test` and the twin share.
//!
//! Each of them keeps the JSON fields and exit codes that it was released with.

pub mod html;
pub mod junit;
pub mod text;
mod verdict;

pub use verdict::Verdict;
