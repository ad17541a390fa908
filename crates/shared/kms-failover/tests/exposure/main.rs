//! The list of exposed secrets, on the real states of three data Regions and a witness.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "a helper that fails should fail its test"
)]

mod cases;
mod generated;
mod world;
