//! Signatures outside TLS, made with the key of a certificate.

use kms_crypto::KeyPin;
use rustls::{
    SignatureScheme,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, pem::PemObject},
    sign::SigningKey,
};
use serde::{Deserialize, Serialize};

use crate::{CertificateTrust, TlsIdentity, TlsPeer, tls_peer::key_pin};

/// The preferred scheme comes first.
const SCHEMES: [SignatureScheme; 5] = [
    SignatureScheme::ECDSA_NISTP256_SHA256,
    SignatureScheme::ECDSA_NISTP384_SHA384,
    SignatureScheme::ECDSA_NISTP521_SHA512,
    SignatureScheme::ED25519,
    SignatureScheme::RSA_PSS_SHA256,
];

/// A signature with the certificates that lead from its key to an authority.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct CertifiedSignature {
    /// In DER, starting with the signer's.
    chain: Vec<Vec<u8>>,
    signature: Vec<u8>,
}

/// Returns `None` if the key supports none of our schemes. The message must start with a label, so
/// that the signature means nothing in a TLS handshake.
pub fn sign(key: &dyn SigningKey, message: &[u8]) -> Option<Vec<u8>> {
    key.choose_scheme(&SCHEMES)?.sign(message).ok()
}

/// Returns `true` if the certificate's key has signed the message.
pub fn verify(certificate: &CertificateDer<'_>, message: &[u8], signature: &[u8]) -> bool {
    let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
    webpki::EndEntityCert::try_from(certificate).is_ok_and(|parsed| {
        let mut algorithms = algorithms.all.iter();
        algorithms.any(|it| parsed.verify_signature(*it, message, signature).is_ok())
    })
}

/// Returns the certificates of a PEM text.
pub fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes())
        .flatten()
        .collect()
}

impl CertifiedSignature {
    /// Signs as [`sign`] does.
    pub fn new(identity: &TlsIdentity, message: &[u8]) -> Option<Self> {
        let chain = certificates(identity.to_pem().1);
        Some(Self {
            chain: chain.iter().map(|it| it.to_vec()).collect(),
            signature: sign(&**identity.signing_key(), message)?,
        })
    }

    /// Returns the name and the key in the signer's certificate, if that key has signed `message`.
    /// Only [`Self::is_certified_by`] proves the name.
    pub fn signer(&self, message: &[u8]) -> Option<(TlsPeer, KeyPin)> {
        let own = CertificateDer::from(self.chain.first()?.as_slice());
        let signer = (TlsPeer::from_certificate(&own).ok()?, key_pin(&own).ok()?);
        verify(&own, message, &self.signature).then_some(signer)
    }

    /// Returns `true` if the chain leads to one of the authorities. It may have expired since,
    /// because signed data outlives certificates.
    pub fn is_certified_by(&self, authorities_pem: &str) -> bool {
        let chain: Vec<_> = self.chain.iter().map(|it| it.as_slice().into()).collect();
        CertificateTrust::of_der(&chain, authorities_pem) != CertificateTrust::Untrusted
    }
}
