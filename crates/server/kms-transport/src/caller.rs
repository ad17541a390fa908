//! Who calls: the name in the certificate that TLS has verified, and the pin of its key.

use crate::connections::ConnectionState;
use kms_crypto::KeyPin;
use kms_pki::{TlsPeer, TlsPeerError, tls_peer::key_pin};
use std::sync::Arc;
use tonic::{Status, codegen::http, transport::server::TlsConnectInfo};

/// A caller of the cluster port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) peer: TlsPeer,
    pub(crate) key: KeyPin,
}

impl Caller {
    /// The caller of a request.
    pub(crate) fn of(request: &http::Extensions) -> Result<Self, Status> {
        let info = request.get::<TlsConnectInfo<Arc<ConnectionState>>>();
        let caller = match info {
            Some(info) => info.get_ref().caller(|| Self::read(info)).clone(),
            None => Err(TlsPeerError::NoCertificate),
        };
        caller.map_err(|error| Status::unauthenticated(error.to_string()))
    }

    fn read(info: &TlsConnectInfo<Arc<ConnectionState>>) -> Result<Self, TlsPeerError> {
        let certificates = info.peer_certs().ok_or(TlsPeerError::NoCertificate)?;
        let leaf = certificates.first().ok_or(TlsPeerError::NoCertificate)?;
        Ok(Self {
            peer: TlsPeer::from_certificate(leaf)?,
            key: key_pin(leaf)?,
        })
    }
}
