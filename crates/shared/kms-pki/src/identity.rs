//! One party's certificate, key and trusted authority, and the TLS settings made of them.
//!
//! Both sides always authenticate; there is no setting that turns that off.

use crate::{
    server_key::{KeyVerifier, ServerKey},
    tls_peer::{TlsPeer, TlsPeerError, key_pin},
};
use kms_crypto::KeyPin;
use kms_os::file::{PrivateFileError, read_secret};
use rustls::{
    RootCertStore, ServerConfig,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier},
    crypto::{
        CryptoProvider,
        aws_lc_rs::{default_provider, sign::any_supported_type},
    },
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
    server::{VerifierBuilderError, WebPkiClientVerifier},
    sign::SigningKey,
};
use std::{fmt, io, path::Path, path::PathBuf, sync::Arc};
use zeroize::Zeroizing;

/// Why a party's TLS files are not usable.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file could not be read.
    #[error("`{path}`: {source}")]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The private key cannot be read, or others can read it, too.
    #[error(transparent)]
    Key(#[from] PrivateFileError),
    /// A text is not PEM of the expected kind.
    #[error("the {0} is not valid PEM")]
    Pem(&'static str),
    /// The certificate names no party of a deployment.
    #[error("invalid local certificate: {0}")]
    Identity(#[from] TlsPeerError),
    /// Certificate and key do not belong together, or are of a kind that TLS does not know.
    #[error("certificate and key cannot be used: {0}")]
    Unusable(#[from] rustls::Error),
    /// Nobody can be certified by this authority.
    #[error("the CA certificate cannot be used: {0}")]
    Authority(#[from] VerifierBuilderError),
    /// The file of the certificate has that of another party.
    #[error("the new certificate identifies {new}, but this is {own}")]
    OtherPeer {
        /// Whose it is.
        new: TlsPeer,
        /// Who this is.
        own: TlsPeer,
    },
    /// The certificate was made for a new key.
    #[error(
        "the new certificate has a different key, but the Region identifies nodes by their keys: \
         renew it with the existing key"
    )]
    OtherKey,
}

/// A certificate with its key, and the authority that every peer must be certified by.
#[derive(Clone)]
pub struct TlsIdentity {
    authority_pem: String,
    certificate_pem: String,
    key_pem: Zeroizing<String>,
    peer: TlsPeer,
    signing_key: Arc<dyn SigningKey>,
    key: KeyPin,
    certificate: CertificateDer<'static>,
    server: Arc<ServerConfig>,
    server_chains: Arc<WebPkiServerVerifier>,
}

impl fmt::Debug for TlsIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TlsIdentity({}, ..)", self.peer)
    }
}

/// The first certificate of a PEM text, in DER.
pub fn certificate_from_pem(text: &[u8]) -> Option<Vec<u8>> {
    CertificateDer::from_pem_slice(text)
        .ok()
        .map(|certificate| certificate.to_vec())
}

/// Returns the pin of the key in the first certificate of a PEM text.
pub fn key_from_pem(text: &[u8]) -> Option<KeyPin> {
    key_pin(&CertificateDer::from_pem_slice(text).ok()?).ok()
}

impl TlsIdentity {
    /// From PEM texts, checked here so that a bad file is named at the start and not at the first
    /// connection.
    pub fn from_pem(authority: &str, certificate: &str, key: &str) -> Result<Self, TlsError> {
        CertificateDer::from_pem_slice(authority.as_bytes())
            .map_err(|_| TlsError::Pem("authority certificate"))?;
        let own = CertificateDer::from_pem_slice(certificate.as_bytes())
            .map_err(|_| TlsError::Pem("certificate"))?;
        let private = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|_| TlsError::Pem("private key"))?;
        install_provider();
        let mut roots = RootCertStore::empty();
        let authorities = CertificateDer::pem_slice_iter(authority.as_bytes());
        roots.add_parsable_certificates(authorities.flatten());
        let roots = Arc::new(roots);
        let provider = Arc::new(default_provider());
        Ok(Self {
            peer: TlsPeer::from_certificate(&own)?,
            signing_key: any_supported_type(&private).map_err(|_| TlsError::Pem("private key"))?,
            key: key_pin(&own)?,
            server: Arc::new(server_config(
                roots.clone(),
                &provider,
                certificate,
                private,
            )?),
            server_chains: WebPkiServerVerifier::builder_with_provider(roots, provider).build()?,
            certificate: own,
            authority_pem: authority.to_owned(),
            certificate_pem: certificate.to_owned(),
            key_pem: key.to_owned().into(),
        })
    }

    /// From files.
    pub fn load(authority: &Path, certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        Self::from_pem(&read(authority)?, &read(certificate)?, &read_secret(key)?)
    }

    /// The pin of the own key.
    pub fn key(&self) -> KeyPin {
        self.key
    }

    /// Returns the certificate in DER.
    pub fn certificate(&self) -> &[u8] {
        &self.certificate
    }

    /// Returns the private key, for signatures outside TLS.
    pub fn signing_key(&self) -> &Arc<dyn SigningKey> {
        &self.signing_key
    }

    /// Returns the authority's certificate, the own certificate and its private key, in PEM.
    pub fn to_pem(&self) -> (&str, &str, &str) {
        (&self.authority_pem, &self.certificate_pem, &self.key_pem)
    }

    /// Returns `true` if both have the same certificate and authority.
    pub fn is_same(&self, other: &Self) -> bool {
        self.certificate == other.certificate && self.authority_pem == other.authority_pem
    }

    /// Whether it may take the place of an earlier one.
    pub fn check_renews(&self, earlier: &Self) -> Result<(), TlsError> {
        if self.peer != earlier.peer {
            return Err(TlsError::OtherPeer {
                new: self.peer.clone(),
                own: earlier.peer.clone(),
            });
        }
        match self.key == earlier.key {
            true => Ok(()),
            false => Err(TlsError::OtherKey),
        }
    }

    /// Returns the settings for accepting connections from nodes and operators.
    pub fn server(&self) -> Arc<ServerConfig> {
        self.server.clone()
    }

    /// Returns the verifier for outgoing connections. `accepts` sees only valid certificates.
    pub fn verifier(
        &self,
        accepts: impl Fn(ServerKey) -> bool + Send + Sync + 'static,
    ) -> Arc<dyn ServerCertVerifier> {
        Arc::new(KeyVerifier {
            chain: self.server_chains.clone(),
            accepts: Box::new(accepts),
        })
    }
}

/// Only callers with a certificate of the authority get in.
fn server_config(
    roots: Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    certificate: &str,
    key: PrivateKeyDer<'static>,
) -> Result<ServerConfig, TlsError> {
    let callers = WebPkiClientVerifier::builder_with_provider(roots, provider.clone()).build()?;
    let chain = CertificateDer::pem_slice_iter(certificate.as_bytes()).flatten();
    let mut config = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(callers)
        .with_single_cert(chain.collect(), key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// rustls wants one process-wide provider when several are compiled in; the first installed stays.
fn install_provider() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
}

fn read(path: &Path) -> Result<String, TlsError> {
    kms_os::file::read_to_string(path).map_err(|source| TlsError::File {
        path: path.to_owned(),
        source,
    })
}
