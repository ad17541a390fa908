//! TLS on a port of the API: certificate and key come from files and are read again when these
//! change; key exchange is hybrid with ML-KEM where the client can, so that recorded traffic stays
//! closed to a later quantum computer.
//!
//! Deliberately absent: who calls. A client certificate may be asked for to open a connection;
//! SigV4 alone says whose request it is.

mod public_ca;

pub use public_ca::has_public_ca;

use parking_lot::{Mutex, RwLock};
use rustls::{
    CipherSuite, ClientConfig, ConfigBuilder, NamedGroup, ProtocolVersion, RootCertStore,
    ServerConfig, ServerConnection,
    client::{WantsClientCert, verify_server_name},
    crypto::{
        CryptoProvider, SupportedKxGroup,
        aws_lc_rs::{
            self,
            kx_group::{SECP256R1, SECP384R1, X25519, X25519MLKEM768},
        },
    },
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject},
    server::{Acceptor, ParsedCertificate, VerifierBuilderError, WebPkiClientVerifier},
};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};
use zeroize::Zeroizing;

/// What a port speaks TLS with.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// PEM file with the certificate, followed by any intermediate certificates.
    pub cert: PathBuf,
    /// PEM file with the certificate's private key.
    pub key: PathBuf,
    /// PEM file with CA certificates. If set, clients need a certificate from one of these CAs.
    #[serde(default)]
    pub client_ca: Option<PathBuf>,
    /// A client certificate must match one of these host names. If empty, any name is accepted.
    /// Required if `client_ca` has a public CA.
    #[serde(default)]
    pub client_names: Vec<String>,
    /// Also serve plain HTTP on the same port.
    #[serde(default)]
    pub plain_http: bool,
}

/// Why TLS cannot be spoken with these files.
#[derive(Debug, thiserror::Error)]
pub enum ApiTlsError {
    /// A file cannot be read.
    #[error("`{}`: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A file holds no PEM text of the expected kind.
    #[error("`{}` contains no {what} in PEM format", path.display())]
    Pem {
        /// The file.
        path: PathBuf,
        /// What was looked for.
        what: &'static str,
    },
    /// Certificate and key do not belong together, or are of a kind that TLS does not know.
    #[error("certificate and key cannot be used: {0}")]
    Unusable(#[from] rustls::Error),
    /// The authorities of clients cannot be used.
    #[error("client_ca cannot be used: {0}")]
    ClientAuthority(#[from] VerifierBuilderError),
    /// Anyone can get a certificate that the port would accept.
    #[error(
        "`{}` has a public CA, which issues certificates to anyone. Add `client_names = \
         [\"HOST\"]` below `client_ca`, with the names in your clients' certificates",
        .0.display()
    )]
    PublicClientAuthority(PathBuf),
}

/// The TLS of a port, with the newest files that were whole.
pub struct ApiTls {
    files: TlsFiles,
    served: RwLock<Configs>,
    /// The hash of the files that are served.
    seen: Mutex<[u8; 32]>,
}

/// Whether the files had changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reloaded {
    /// They are those that are served.
    Unchanged,
    /// New connections get the new certificate.
    Changed,
}

impl ApiTls {
    /// TLS with `files`, which must be usable.
    pub async fn load(files: TlsFiles) -> Result<Self, ApiTlsError> {
        let contents = Contents::read(&files).await?;
        let configs = contents.configs(&files)?;
        Ok(Self {
            served: RwLock::new(configs),
            seen: Mutex::new(contents.hash()),
            files,
        })
    }

    /// Looks at the files once. With an error, connections go on getting what they got before.
    pub async fn reload(&self) -> Result<Reloaded, ApiTlsError> {
        self.reload_with(self.files.cert.clone()).await
    }

    /// Like [`Self::reload`], with the certificate in another file.
    pub async fn reload_with(&self, cert: PathBuf) -> Result<Reloaded, ApiTlsError> {
        let files = TlsFiles {
            cert,
            ..self.files.clone()
        };
        let contents = Contents::read(&files).await?;
        let hash = contents.hash();
        let mut seen = self.seen.lock();
        if *seen == hash {
            return Ok(Reloaded::Unchanged);
        }
        *self.served.write() = contents.configs(&files)?;
        *seen = hash;
        Ok(Reloaded::Changed)
    }

    /// Where certificate, key and authorities come from.
    pub fn files(&self) -> &TlsFiles {
        &self.files
    }

    fn served(&self, offered: &[NamedGroup]) -> Arc<ServerConfig> {
        let served = self.served.read();
        let is_supported = |group: &&NamedGroup| ALL_GROUPS.iter().any(|it| it.name() == **group);
        match offered.iter().find(is_supported) {
            Some(NamedGroup::secp384r1) => served.all.clone(),
            _ => served.fast.clone(),
        }
    }

    /// Whether the port serves HTTP without TLS as well.
    pub fn serves_plain_http(&self) -> bool {
        self.files.plain_http
    }

    /// The server's side of a handshake over `stream`.
    pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<(TlsStream<S>, TlsSession)> {
        let start = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let config = self.served(start.client_hello().named_groups().unwrap_or_default());
        let stream = start.into_stream(config).await?;
        let connection = stream.get_ref().1;
        if !self.files.client_names.is_empty() && !self.is_named_client(connection) {
            return Err(io::Error::other(
                "the client certificate matches none of `client_names`",
            ));
        }
        let session = TlsSession::of(connection);
        Ok((stream, session))
    }

    fn is_named_client(&self, connection: &ServerConnection) -> bool {
        let shown = connection.peer_certificates().and_then(<[_]>::first);
        let Some(Ok(certificate)) = shown.map(ParsedCertificate::try_from) else {
            return false;
        };
        let names = self.files.client_names.iter();
        names
            .filter_map(|name| ServerName::try_from(name.as_str()).ok())
            .any(|name| verify_server_name(&certificate, &name).is_ok())
    }
}

/// Whether the client begins with a TLS handshake. Takes nothing of what it sent.
pub async fn begins_with_handshake(stream: &TcpStream) -> io::Result<bool> {
    // The content type of a handshake record [RFC8446 §5.1]; no method begins with that.
    const HANDSHAKE: u8 = 22;
    let mut first = [0];
    let read = stream.peek(&mut first).await?;
    Ok(read == 1 && first == [HANDSHAKE])
}

/// What a client and the port agreed on, in the words of CloudTrail's `tlsDetails`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TlsSession {
    /// For example `TLSv1.3`.
    pub version: &'static str,
    /// For example `TLS_AES_128_GCM_SHA256`.
    pub cipher_suite: &'static str,
    /// For example `X25519MLKEM768`; absent where an earlier session of TLS 1.2 is resumed.
    pub key_exchange: Option<&'static str>,
}

impl TlsSession {
    fn of(connection: &ServerConnection) -> Self {
        let suite = connection.negotiated_cipher_suite();
        let group = connection.negotiated_key_exchange_group();
        Self {
            version: match connection.protocol_version() {
                Some(ProtocolVersion::TLSv1_2) => "TLSv1.2",
                _ => "TLSv1.3",
            },
            cipher_suite: suite.map_or("-", |suite| suite_name(suite.suite())),
            key_exchange: group.map(|group| group_name(group.name())),
        }
    }
}

/// CloudTrail has the names of OpenSSL, which differ from the standard's up to TLS 1.2.
fn suite_name(suite: CipherSuite) -> &'static str {
    match suite {
        CipherSuite::TLS13_AES_128_GCM_SHA256 => "TLS_AES_128_GCM_SHA256",
        CipherSuite::TLS13_AES_256_GCM_SHA384 => "TLS_AES_256_GCM_SHA384",
        CipherSuite::TLS13_CHACHA20_POLY1305_SHA256 => "TLS_CHACHA20_POLY1305_SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256 => "ECDHE-ECDSA-AES128-GCM-SHA256",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384 => "ECDHE-ECDSA-AES256-GCM-SHA384",
        CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 => {
            "ECDHE-ECDSA-CHACHA20-POLY1305"
        }
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 => "ECDHE-RSA-AES128-GCM-SHA256",
        CipherSuite::TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384 => "ECDHE-RSA-AES256-GCM-SHA384",
        CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 => "ECDHE-RSA-CHACHA20-POLY1305",
        other => other.as_str().unwrap_or("unknown"),
    }
}

fn group_name(group: NamedGroup) -> &'static str {
    match group {
        NamedGroup::X25519MLKEM768 => "X25519MLKEM768",
        NamedGroup::X25519 => "x25519",
        NamedGroup::secp256r1 => "secp256r1",
        NamedGroup::secp384r1 => "secp384r1",
        _ => "unknown",
    }
}

/// A client's side that trusts the authorities in `authorities_pem` alone. Speaks HTTP/1.1.
pub fn client_config(authorities_pem: &[u8]) -> Result<Arc<ClientConfig>, rustls::Error> {
    Ok(Arc::new(trusting(authorities_pem)?.with_no_client_auth()))
}

/// Returns `true` if the port proves its name, and then refuses a client without a certificate.
pub async fn demands_certificate(
    address: &str,
    name: &str,
    config: Arc<ClientConfig>,
) -> io::Result<bool> {
    use tokio::io::AsyncReadExt;

    let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
    let stream = TcpStream::connect(address).await?;
    let mut stream = tokio_rustls::TlsConnector::from(config)
        .connect(name, stream)
        .await?;
    // In TLS 1.3 the refusal follows the client's last message of the handshake [RFC8446 §4.4.2.4].
    let Err(error) = stream.read(&mut [0]).await else {
        return Ok(false);
    };
    match error.get_ref().and_then(|it| it.downcast_ref()) {
        Some(rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired)) => {
            Ok(true)
        }
        _ => Err(error),
    }
}

/// Like [`client_config`], for a client that shows a certificate.
pub fn mutual_client_config(
    authorities_pem: &[u8],
    chain_pem: &[u8],
    key_pem: &[u8],
) -> Result<Arc<ClientConfig>, rustls::Error> {
    let chain = CertificateDer::pem_slice_iter(chain_pem)
        .flatten()
        .collect();
    let none = |_| rustls::Error::General("there is no private key".to_owned());
    let key = PrivateKeyDer::from_pem_slice(key_pem).map_err(none)?;
    trusting(authorities_pem)?
        .with_client_auth_cert(chain, key)
        .map(Arc::new)
}

fn trusting(
    authorities_pem: &[u8],
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, rustls::Error> {
    let authorities_pem = kms_os::file::normalize(authorities_pem)
        .map_err(|error| rustls::Error::General(error.to_string()))?;
    let mut roots = RootCertStore::empty();
    // Among those of a system are some that nobody can use any more.
    let found = CertificateDer::pem_slice_iter(&authorities_pem).flatten();
    let (usable, _) = roots.add_parsable_certificates(found);
    if usable == 0 {
        return Err(rustls::Error::General(
            "there is no CA certificate".to_owned(),
        ));
    }
    Ok(ClientConfig::builder_with_provider(provider(ALL_GROUPS))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots))
}

static FAST_GROUPS: &[&dyn SupportedKxGroup] = &[X25519MLKEM768, X25519, SECP256R1];
static ALL_GROUPS: &[&dyn SupportedKxGroup] = &[X25519MLKEM768, X25519, SECP256R1, SECP384R1];

/// Given the choice, rustls prefers P-384 to the X25519 share that a client has sent, at the cost
/// of a round trip. So it has that choice only for a client that prefers P-384 itself.
struct Configs {
    fast: Arc<ServerConfig>,
    all: Arc<ServerConfig>,
}

fn provider(groups: &[&'static dyn SupportedKxGroup]) -> Arc<CryptoProvider> {
    Arc::new(CryptoProvider {
        kx_groups: groups.to_vec(),
        ..aws_lc_rs::default_provider()
    })
}

/// The files as they were read at one moment.
struct Contents {
    cert: Vec<u8>,
    key: Zeroizing<Vec<u8>>,
    client_ca: Option<Vec<u8>>,
}

impl Contents {
    async fn read(files: &TlsFiles) -> Result<Self, ApiTlsError> {
        Ok(Self {
            cert: read(&files.cert).await?,
            key: Zeroizing::new(read(&files.key).await?),
            client_ca: match &files.client_ca {
                Some(path) => Some(read(path).await?),
                None => None,
            },
        })
    }

    fn hash(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        let client_ca = self.client_ca.as_deref().unwrap_or_default();
        for text in [self.cert.as_slice(), self.key.as_slice(), client_ca] {
            // Hashed one by one, so that nothing can move from one file to the next unseen.
            hash.update(Sha256::digest(text));
        }
        hash.finalize().into()
    }

    fn configs(&self, files: &TlsFiles) -> Result<Configs, ApiTlsError> {
        Ok(Configs {
            fast: self.config(files, provider(FAST_GROUPS))?.into(),
            all: self.config(files, provider(ALL_GROUPS))?.into(),
        })
    }

    fn config(
        &self,
        files: &TlsFiles,
        provider: Arc<CryptoProvider>,
    ) -> Result<ServerConfig, ApiTlsError> {
        let config = ServerConfig::builder_with_provider(provider.clone())
            .with_safe_default_protocol_versions()?;
        let config = match (&self.client_ca, &files.client_ca) {
            (Some(text), Some(path)) => {
                if files.client_names.is_empty() && has_public_ca(text) {
                    return Err(ApiTlsError::PublicClientAuthority(path.clone()));
                }
                let mut roots = RootCertStore::empty();
                for authority in certificates(text, path)? {
                    roots.add(authority)?;
                }
                let verifier =
                    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
                config.with_client_cert_verifier(verifier.build()?)
            }
            _ => config.with_no_client_auth(),
        };
        let key = PrivateKeyDer::from_pem_slice(&self.key).map_err(|_| ApiTlsError::Pem {
            path: files.key.clone(),
            what: "private key",
        })?;
        // Refuses a key that is not the certificate's.
        let mut config = config.with_single_cert(certificates(&self.cert, &files.cert)?, key)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }
}

async fn read(path: &Path) -> Result<Vec<u8>, ApiTlsError> {
    let owned = path.to_owned();
    tokio::task::spawn_blocking(move || kms_os::file::read(&owned).map(|text| text.to_vec()))
        .await
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(|source| ApiTlsError::File {
            path: path.to_owned(),
            source,
        })
}

fn certificates(text: &[u8], path: &Path) -> Result<Vec<CertificateDer<'static>>, ApiTlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    found
        .ok()
        .filter(|certificates| !certificates.is_empty())
        .ok_or_else(|| ApiTlsError::Pem {
            path: path.to_owned(),
            what: "certificate",
        })
}
