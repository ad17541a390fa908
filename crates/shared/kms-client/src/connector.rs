//! Opens connections: directly or through an HTTP proxy, with or without TLS.

use futures::future::BoxFuture;
use http::Uri;
use hyper_util::{
    client::{
        legacy::connect::{Connected, Connection, proxy::Tunnel},
        proxy::matcher::{Intercept, Matcher},
    },
    rt::TokioIo,
};
use kms_os::net::{self, Staleness};
use std::{
    io,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};
use tower::ServiceExt;

use crate::AwsEnvironment;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Includes the lookup of the proxy's name.
const TUNNEL_TIMEOUT: Duration = Duration::from_secs(20);

/// Connects to one server.
#[derive(Clone)]
pub(crate) struct Connector {
    /// `HOST:PORT`, which need not be the host that requests name.
    pub(crate) address: String,
    /// `None` for plain HTTP.
    pub(crate) tls: Option<Arc<ClientConfig>>,
    pub(crate) proxy: Option<Intercept>,
}

impl Connector {
    async fn connect(self, uri: Uri) -> io::Result<Stream> {
        let staleness = match self.tls {
            Some(_) => Staleness::Allowed,
            None => Staleness::Refused,
        };
        let to_proxy = tower::service_fn(move |proxy: Uri| async move {
            if proxy.scheme_str() != Some("http") {
                return Err(io::Error::other(
                    "the proxy's address must begin with http://",
                ));
            }
            let address = net::with_port(host_of(&proxy), proxy.port_u16().unwrap_or(80));
            net::connect(&address, staleness, CONNECT_TIMEOUT)
                .await
                .map(TokioIo::new)
        });
        let tcp = match &self.proxy {
            None => net::connect(&self.address, staleness, CONNECT_TIMEOUT).await?,
            Some(proxy) if self.tls.is_none() => {
                to_proxy.oneshot(proxy.uri().clone()).await?.into_inner()
            }
            Some(proxy) => {
                let mut tunnel = Tunnel::new(proxy.uri().clone(), to_proxy);
                if let Some(credentials) = proxy.basic_auth() {
                    tunnel = tunnel.with_auth(credentials.clone());
                }
                let connected = timeout(TUNNEL_TIMEOUT, tunnel.oneshot(uri.clone())).await?;
                connected.map_err(io::Error::other)?.into_inner()
            }
        };
        let is_forwarded = self.proxy.is_some() && self.tls.is_none();
        let io: Box<dyn Io> = match self.tls {
            None => Box::new(tcp),
            Some(tls) => {
                let name = ServerName::try_from(host_of(&uri).to_owned());
                let name = name.map_err(io::Error::other)?;
                let handshake = TlsConnector::from(tls).connect(name, tcp);
                Box::new(timeout(CONNECT_TIMEOUT, handshake).await??)
            }
        };
        Ok(Stream { io, is_forwarded })
    }
}

impl tower::Service<Uri> for Connector {
    type Response = TokioIo<Stream>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let connecting = self.clone().connect(uri);
        Box::pin(async { connecting.await.map(TokioIo::new) })
    }
}

/// Returns the proxy for `uri`. Loopback and link-local addresses never use one, because they
/// would mean the proxy's machine.
pub(crate) fn proxy_for(uri: &Uri, environment: &AwsEnvironment) -> Option<Intercept> {
    let is_local = match host_of(uri).parse() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_link_local(),
        Ok(IpAddr::V6(ip)) => ip.is_loopback() || ip.is_unicast_link_local(),
        Err(_) => host_of(uri) == "localhost",
    };
    let variable = |name: &str| {
        let value = environment.first(&[name, &name.to_uppercase()]);
        value.unwrap_or_default().to_owned()
    };
    let matcher = Matcher::builder()
        .http(variable("http_proxy"))
        .https(variable("https_proxy"))
        .no(variable("no_proxy"));
    matcher.build_lossy().intercept(uri).filter(|_| !is_local)
}

/// Returns the host without the brackets of an IPv6 address.
fn host_of(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub(crate) struct Stream {
    io: Box<dyn Io>,
    /// The peer is a proxy that reads the requests, which therefore carry absolute URIs.
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(context)
    }
}
