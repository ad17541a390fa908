//! Connections with mutual TLS, for gRPC clients.

use hyper_util::rt::TokioIo;
use kms_os::net::{self, Staleness};
use kms_pki::{ServerKey, TlsIdentity};
use std::{io, time::Duration};
use tokio::net::TcpStream;
use tonic::transport::{ClientTlsConfig, Endpoint, Error, Identity, Uri};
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

/// Returns the endpoint for connecting as `identity` to a server whose certificate has `name`, and
/// a key that the caller `accepts`.
pub fn tls_endpoint(
    identity: &TlsIdentity,
    address: &str,
    name: &str,
    limit: Duration,
    accepts: impl Fn(ServerKey) -> bool + Send + Sync + 'static,
) -> Result<Endpoint, Error> {
    let (_, certificate, key) = identity.to_pem();
    let settings = ClientTlsConfig::new()
        .identity(Identity::from_pem(certificate, key))
        .domain_name(name)
        .timeout(limit);
    Endpoint::from_shared(format!("https://{address}"))?
        .tls_config_with_verifier(settings, identity.verifier(accepts))
}
