//! Certificates and TLS settings.
//!
//! A deployment has one certificate authority, which issues certificates to nodes and operators.
//! The API port has a separate certificate, which any authority may issue.

pub mod api_tls;
pub mod authority;
mod identity;
mod server_key;
pub mod signature;
pub mod tls_peer;
mod trust;
mod validity;

pub use identity::{TlsError, TlsIdentity, certificate_from_pem, key_from_pem};
pub use server_key::{ServerKey, is_refused_key};
pub use tls_peer::{TlsPeer, TlsPeerError};
pub use trust::CertificateTrust;
pub use validity::{certificate_owner, end_of_certificate};
