//! PKCS#11 tokens [PKCS11], each behind a process of its own (docs/adr/0038): a vendor's library
//! that hangs or crashes takes nothing with it, and never sees the memory of a node.
//!
//! ```text
//!  Token ──frames over a socket pair──► `meridian pkcs11-module` ──cryptoki──► the vendor's library
//! ```
//!
//! Deliberately absent: when a PIN may be sent, and what is tried again
//! (`kms-node/src/keys/tokens.rs`).

mod check;
mod error;
mod mechanisms;
mod message;
mod module;
mod root_secret;
mod token;

pub use check::{Feature, Support};
pub use error::TokenError;
pub use mechanisms::Wrapping;
pub use message::{Operation, Reply, TokenAddress};
pub use module::serve_module;
pub use root_secret::ProtectedSecret;
pub use token::{MODULE_COMMAND, Token};
