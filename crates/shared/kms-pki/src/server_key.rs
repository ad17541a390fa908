//! Checks a server's key in the TLS handshake, so that nothing is sent to the wrong one.

use kms_crypto::KeyPin;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
};
use std::{fmt, io, iter, sync::Arc};

use crate::tls_peer::{TlsPeer, key_pin};

const REFUSED: Error = Error::InvalidCertificate(CertificateError::ApplicationVerificationFailure);

/// What a server's valid certificate says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerKey {
    /// Its owner.
    pub peer: TlsPeer,
    /// Its key.
    pub key: KeyPin,
    /// Whether the authority itself has signed it. Every node has an issuer, so any thief can make
    /// the other kind.
    pub is_from_authority: bool,
}

/// Returns `true` if a handshake has failed because the caller did not accept the server's key.
pub fn is_refused_key(error: &(dyn std::error::Error + 'static)) -> bool {
    // `io::Error::source` skips the error that it wraps.
    iter::successors(Some(error), |it| it.source())
        .filter_map(|it| it.downcast_ref::<io::Error>()?.get_ref())
        .any(|it| it.downcast_ref() == Some(&REFUSED))
}

/// Verifies the chain and the name as usual, and then asks `accepts`.
pub(crate) struct KeyVerifier {
    pub(crate) chain: Arc<WebPkiServerVerifier>,
    pub(crate) accepts: Box<dyn Fn(ServerKey) -> bool + Send + Sync>,
}

impl fmt::Debug for KeyVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyVerifier(..)")
    }
}

impl ServerCertVerifier for KeyVerifier {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified = self
            .chain
            .verify_server_cert(own, issuers, name, ocsp, now)?;
        let server = ServerKey {
            peer: TlsPeer::from_certificate(own).map_err(|_| CertificateError::NotValidForName)?,
            key: key_pin(own).map_err(|_| CertificateError::BadEncoding)?,
            is_from_authority: issuers.is_empty(),
        };
        (self.accepts)(server).then_some(verified).ok_or(REFUSED)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls12_signature(message, own, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chain.verify_tls13_signature(message, own, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chain.supported_verify_schemes()
    }
}
