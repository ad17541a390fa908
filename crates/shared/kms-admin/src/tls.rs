//! Connections with mutual TLS, for gRPC clients.

use hyper_util::rt::TokioIo;
use kms_os::net::{self, Staleness};
use kms_pki::TlsIdentity;
use std::{io, time::Duration};
use tokio::net::TcpStream;
use tonic::transport::{Certificate, ClientTlsConfig, Identity, Uri};
use tower::{service_fn, util::BoxService};

/// Returns the connector for a cluster port. Its endpoint must not have a `connect_timeout`, which
/// would include the name lookup.
pub fn connector(address: &str, limit: Duration) -> BoxService<Uri, TokioIo<TcpStream>, io::Error> {
    let address = address.to_owned();
    BoxService::new(service_fn(move |_| {
        let address = address.clone();
        async move {
            net::connect(&address, Staleness::Allowed, limit)
                .await
                .map(TokioIo::new)
        }
    }))
}

/// Returns the settings for connecting as `identity` to a server whose certificate has `name`.
pub fn client_tls(identity: &TlsIdentity, name: &str) -> ClientTlsConfig {
    let (authority, certificate, key) = identity.to_pem();
    ClientTlsConfig::new()
        .identity(Identity::from_pem(certificate, key))
        .ca_certificate(Certificate::from_pem(authority))
        .domain_name(name)
}
