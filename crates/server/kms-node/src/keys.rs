//! The keys and certificates that a node itself needs, and custom key stores.

pub(crate) mod access_keys;
pub(crate) mod certificates;
pub(crate) mod configured_secrets;
pub(crate) mod credentials;
pub(crate) mod domain_keys;
pub(crate) mod exposures;
pub(crate) mod key_stores;
mod opened;
pub(crate) mod restricted_keys;
pub mod root_key_files;
pub(crate) mod root_keys;
pub mod root_tokens;
pub(crate) mod seal_status;
pub mod seed_files;
pub(crate) mod tokens;
