//! The XKS proxy API, version 1 [XKS], from both sides: a client for keys that lie elsewhere, and
//! the protocol of a proxy for another KMS that uses keys of ours.
//!
//! Deliberately absent: keys, and who may use them (`kms-ops/src/api/xks_proxy.rs`); tenants, rates
//! and the audit record (`kms-node/src/api/xks_proxy.rs`).

mod client;
mod error;
mod messages;
pub mod proxy;

pub use client::{Caller, XksClient};
pub use error::{ErrorName, XksError};
pub use messages::RequestMetadata;

/// The service in the credential scope of every request.
pub const SERVICE: &str = "kms-xks-proxy";

/// No request or answer is longer, in bytes: the largest members take 20 KiB together.
pub const MOST_BODY_BYTES: usize = 32 << 10;
