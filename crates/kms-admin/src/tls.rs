//! Mutual TLS for gRPC clients.

use kms_pki::TlsIdentity;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

/// Returns the settings for connecting as `identity` to a server whose certificate has `name`.
pub fn client_tls(identity: &TlsIdentity, name: &str) -> ClientTlsConfig {
    let (authority, certificate, key) = identity.to_pem();
    ClientTlsConfig::new()
        .identity(Identity::from_pem(certificate, key))
        .ca_certificate(Certificate::from_pem(authority))
        .domain_name(name)
}
