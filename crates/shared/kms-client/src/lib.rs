//! Meridian's only AWS client.
//!
//! It finds credentials, Region, endpoints, proxy and CA bundle as the AWS CLI does, and speaks the
//! JSON and Query protocols over pooled connections. `kms-archive` builds S3 requests on it.

mod chain;
mod client;
mod connector;
mod credentials;
mod endpoint;
mod environment;
mod error;
mod failover;
mod key_metadata;
mod key_state;
mod pages;
mod profiles;
mod response;
pub mod retry;
mod sdk_http;
pub mod service;
mod settings;
mod simple;
pub mod sweep;
mod xml;

pub use client::{CallError, Client, signed_call};
pub use credentials::{AccessKeys, Credentials};
pub use endpoint::{Endpoint, read_endpoint, read_text};
pub use environment::AwsEnvironment;
pub use error::ClientError;
pub use failover::{Failover, Scope, Unavailable, UnusableKey};
pub use key_metadata::{
    InvalidKeyMetadata, KeyDescription, KeyMetadata, MultiRegionConfiguration, RegionalKey,
};
pub use key_state::KeyRestriction;
pub use pages::Pager;
pub use response::Response;
pub use service::Service;
pub use simple::{CallFailure, KmsClient};
