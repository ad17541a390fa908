//! The KMS, IAM, STS, CloudTrail and XKS proxy APIs, from an authenticated request to its response.

pub(crate) mod calls;
pub(crate) mod events;
pub(crate) mod file_budget;
pub(crate) mod metrics;
pub(crate) mod service;
pub(crate) mod stale_reads;
pub(crate) mod unidentified;
pub(crate) mod web_identity;
pub(crate) mod xks_proxy;
