//! `meridian encrypt` and `meridian decrypt`: files of any size under keys of KMS, in the message
//! format of the AWS Encryption SDK [ESDK:message-format], so that its clients open ours and we
//! open theirs.
//!
//! ```text
//! GenerateDataKey ─► data key ─► encryption key, commitment          (suite.rs)
//!                       └─wrapped by each KMS key─► header.rs
//! file ─► frames of 64 KiB, each sealed and numbered ─► signature     (seal.rs, open.rs)
//! ```
//!
//! Messages without key commitment or without frames are read, and never written. Keyrings that
//! need more than a KMS Decrypt request (raw, hierarchical, ECDH) are not supported.

pub mod commands;
mod error;
mod header;
mod keys;
mod legacy_suite;
mod open;
mod output;
mod progress;
mod seal;
mod suite;
#[cfg(test)]
mod tests;
mod transcript;

pub use error::{Error, MessageError};
