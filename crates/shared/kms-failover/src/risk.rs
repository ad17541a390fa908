//! What the loss of a Region or the theft of a file would cost.

pub mod callers;
pub mod exposure;
pub mod facts;
pub mod forecast;
pub mod secrets;
