//! A proxy that makes the services of an AWS emulator obey their KMS keys. For local clusters only.
//!
//! ```text
//!   client ──► Front::accept ──► Call::run ──► services/* ──► emulator
//!                   │ verifies the signature       │ calls KMS as the caller
//!                   └───────────► Cluster ◄────────┘
//! ```
//!
//! The emulator stores the data, and this crate adds an encrypted data key to each resource. See
//! docs/adr/0080.

mod cache;
mod call;
mod context;
mod destination;
mod drop_in;
mod emulator;
mod emulator_url;
mod error;
pub mod fixing_tags;
mod form;
mod front;
mod headers;
mod items;
mod json;
mod key_access;
mod kms;
mod payload;
mod placeholders;
mod protocol;
mod replay;
mod services;
mod settings;
mod shared;
mod store;
mod xml;

pub use call::Call;
pub use destination::{Destination, HostKind, OWN_SERVICES};
pub use drop_in::{ADMINISTRATOR, ADMINISTRATOR_ID, Peer, default_account, is_reset};
pub use emulator_url::EmulatorUrl;
pub use error::Error;
pub use front::{Cluster, Front, FrontSettings, ServicesReport, is_signature_check};
pub use items::ItemDigests;
pub use payload::{Body, full};
pub use placeholders::{
    Leniency, Placeholders, SECOND_ACCESS_KEY, check_drop_in, is_from_web_page, is_issued_key,
    signer_account,
};
pub use protocol::{error_response, query_error, reject};
pub use replay::Checkpoint;
pub use services::{ENDPOINT_VARIABLES, MANAGED_KEYS, service_name};

/// Marks a request that a service sends in a session of its own, as S3 does to replicate.
pub const BACKGROUND_HEADER: &str = "meridian-background";
