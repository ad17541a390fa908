//! A client of KMS, and what clients of other services of AWS need: where to go, with which access
//! key, and how a request is signed. All of it is found where AWS's own programs look.
//!
//! Deliberately absent: what is asked of S3 (`kms-archive`), and the small client of drills and
//! benchmarks, which measures and never retries (`kms_http::client`).

mod credentials;
mod endpoint;
mod environment;
mod error;
mod failover;
mod kms;
mod profiles;
mod response;

pub use credentials::{AccessKeys, Credentials};
pub use endpoint::{Endpoint, aws_domain, read_endpoint, read_text};
pub use environment::AwsEnvironment;
pub use error::ClientError;
pub use failover::{Failover, Scope, Unavailable};
pub use kms::{CallError, Kms, signed_call};
pub use response::Response;
