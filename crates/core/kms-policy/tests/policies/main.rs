//! Policy decisions, compared with a second evaluator and with a table of cases.

#![expect(
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    unreachable_pub,
    reason = "a malformed test input fails its test"
)]

mod differential;
mod generated;
mod naive;
mod policy_matrix;
