//! The KMS, IAM, STS, CloudTrail and XKS proxy APIs, from an authenticated request to its response.

pub(crate) mod credentials;
pub(crate) mod events;
pub(crate) mod opened;
pub mod rates;
pub(crate) mod service;
pub(crate) mod stale_reads;
pub(crate) mod unidentified;
pub(crate) mod web_identity;
pub(crate) mod xks_proxy;
