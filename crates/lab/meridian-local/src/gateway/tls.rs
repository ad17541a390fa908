//! TLS at the gateway. What came encrypted goes on encrypted, so that a node sees it as its client
//! sent it: `aws:SecureTransport` in policies, `tlsDetails` in the audit record.

use http::Request;
use kms_os::error::cannot_create;
use kms_pki::api_tls::{ApiTls, TlsFiles, begins_with_handshake, client_config};
use std::{fs, io, net::IpAddr};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tokio_rustls::TlsConnector;

use crate::{
    error::{Error, io_error},
    layout::DataDir,
};

/// What the gateway speaks TLS with, to both sides.
pub struct GatewayTls {
    server: ApiTls,
    connector: TlsConnector,
}

impl GatewayTls {
    /// With the certificate and the authority of the cluster's API ports.
    pub async fn load(dir: &DataDir) -> Result<Self, Error> {
        let files = TlsFiles {
            cert: dir.api_cert(),
            key: dir.api_key(),
            client_ca: None,
            client_names: Vec::new(),
            plain_http: true,
        };
        let what = "the gateway's TLS configuration";
        let authority = fs::read(dir.api_ca()).map_err(io_error("read", &dir.api_ca()))?;
        Ok(Self {
            server: ApiTls::load(files).await.map_err(cannot_create(what))?,
            connector: client_config(&authority)
                .map_err(cannot_create(what))?
                .into(),
        })
    }
}

/// A connection's bytes, in the clear.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

/// How a request came. Travels with it.
#[derive(Clone)]
pub(super) enum Way {
    /// Without TLS.
    Plain,
    /// Over TLS; on to the node with this.
    Encrypted(TlsConnector),
}

/// The client's bytes, after the handshake if it begins with one.
pub(super) async fn open(
    tls: Option<&GatewayTls>,
    stream: TcpStream,
) -> io::Result<(Box<dyn Stream>, Way)> {
    match tls {
        Some(tls) if begins_with_handshake(&stream).await? => {
            let (stream, _) = tls.server.accept(stream).await?;
            Ok((Box::new(stream), Way::Encrypted(tls.connector.clone())))
        }
        _ => Ok((Box::new(stream), Way::Plain)),
    }
}

impl Way {
    /// How `request` came.
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let way = request.extensions().get::<Self>();
        way.cloned().unwrap_or(Self::Plain)
    }

    /// The way on to a node at `address`, to which `stream` is connected.
    pub(super) async fn go_on(
        &self,
        stream: TcpStream,
        address: IpAddr,
    ) -> io::Result<Box<dyn Stream>> {
        Ok(match self {
            Self::Plain => Box::new(stream),
            Self::Encrypted(tls) => Box::new(tls.connect(address.into(), stream).await?),
        })
    }
}
