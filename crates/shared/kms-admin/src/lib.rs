//! The operator's side of a deployment: the admin protocol with its client, signed orders, the
//! confirmation of irreversible commands, and the files that a new node starts with.

pub mod access;
pub mod access_model;
pub mod backup;
pub mod confirm;
pub mod delivery;
pub mod deployment;
mod error;
pub mod first_keys;
pub mod health;
pub mod key_stop;
pub mod limits;
pub mod node_file;
pub mod operator;
mod order;
mod order_action;
pub mod pins;
pub mod readmission;
mod service;
mod tls;

/// The messages, client and server generated from `proto/kms/admin/v1`.
#[allow(
    unreachable_pub,
    clippy::all,
    clippy::allow_attributes_without_reason,
    reason = "generated code"
)]
pub mod admin_messages {
    include!(concat!(env!("OUT_DIR"), "/kms.admin.v1.rs"));
}

pub use error::{ConfirmError, OperatorError};
pub use order::{
    OperatorOrders, is_retired, operator_key, operator_of, sign_as_authority, signer_of,
};
pub use order_action::OrderedRequest;
pub use service::{AdminClient, AdminError, AdminHandler, AdminService, BackupParts};
pub use tls::{connector, tls_endpoint};
