//! The testkit and the AWS SDK for Rust, against real processes.

mod aws_sdk;
mod clusters;
mod faults;
mod readme;
