//! `meridian kubernetes-plugin`: what a Kubernetes API server stores, encrypted under a key of KMS
//! (docs/integrate/kubernetes.md). It speaks the protocol of KMS plugins, version 2
//! [K8S:kms-provider].
//!
//! ```text
//! API server ──Unix socket──► service.rs ──► regions.rs ──► KMS in the first Region that answers
//!                                 ▲
//!                             key_ids.rs: which key and material, never an earlier one again
//! ```
//!
//! Deliberately absent: secrets. The API server sends the seed of its own keys, and nothing else.

mod authority;
mod error;
mod key_ids;
pub mod plugin;
mod regions;
mod service;

pub use error::Error;

#[allow(
    unreachable_pub,
    clippy::allow_attributes_without_reason,
    reason = "generated from proto/kubernetes"
)]
mod v2 {
    tonic::include_proto!("v2");
}
