//! An HTTP server, and a pool of connections to it.

use bytes::Bytes;
use http::{Request, Response, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
use kms_os::{error::explain, file::read_text_file};
use kms_pki::api_tls::client_config;
use parking_lot::Mutex;
use std::{error::Error, fmt, io, iter, sync::Arc, time::Duration};
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;

use crate::{
    AwsEnvironment, ClientError,
    connector::{Connector, proxy_for},
};

/// The time limit until the head of a response, enough to send 8 MiB over a slow line.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);
/// Shorter than the 20 seconds after which S3 closes an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const MAX_IDLE_CONNECTIONS: usize = 64;
/// The size limit of a response that is read into memory.
const MAX_BODY_BYTES: usize = 16 << 20;
/// Where systems keep the authorities that they trust.
const AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

type Pool = Client<Connector, Full<Bytes>>;

/// A server. Clones share their connections.
#[derive(Clone)]
pub struct Endpoint {
    uri: Uri,
    connector: Connector,
    pool: Arc<Mutex<Pool>>,
}

impl Endpoint {
    /// Parses `https://HOST[:PORT]` or `http://HOST[:PORT]`. `environment` supplies the proxy and
    /// the trusted authorities.
    pub fn parse(text: &str, environment: &AwsEnvironment) -> Result<Self, ClientError> {
        let none = || ClientError::Settings(format!("`{text}` is not an https:// or http:// URL"));
        let uri: Uri = text.parse().map_err(|_| none())?;
        let (port, tls) = match uri.scheme_str() {
            Some("https") => (443, Some(tls(environment)?)),
            Some("http") => (80, None),
            _ => return Err(none()),
        };
        let port = uri.port_u16().unwrap_or(port);
        let connector = Connector {
            address: format!("{}:{port}", uri.host().ok_or_else(none)?),
            tls,
            proxy: proxy_for(&uri, environment),
        };
        Ok(Self::new(uri, connector))
    }

    /// The server with the name in `uri`, found at `address`, `HOST:PORT`.
    pub fn at(uri: Uri, address: String, tls: Arc<ClientConfig>) -> Self {
        let connector = Connector {
            address,
            tls: Some(tls),
            proxy: None,
        };
        Self::new(uri, connector)
    }

    fn new(uri: Uri, connector: Connector) -> Self {
        Self {
            uri,
            pool: Arc::new(Mutex::new(new_pool(&connector))),
            connector,
        }
    }

    /// Host and port that are connected to.
    pub fn address(&self) -> &str {
        &self.connector.address
    }

    /// Host and port as a request names them.
    pub fn authority(&self) -> &str {
        let authority = self.uri.authority();
        authority.map_or("", |authority| authority.as_str())
    }

    /// The path of the address itself.
    pub fn path(&self) -> &str {
        self.uri.path_and_query().map_or("/", |path| path.as_str())
    }

    /// Sends a request once, and returns the response with its body unread. Only the path and the
    /// query of the request's URI are used.
    pub async fn exchange(
        &self,
        mut request: Request<Full<Bytes>>,
    ) -> io::Result<Response<Incoming>> {
        let mut uri = self.uri.clone().into_parts();
        uri.path_and_query = request.uri().path_and_query().cloned();
        *request.uri_mut() = Uri::from_parts(uri).map_err(io::Error::other)?;
        // With TLS the credentials belong to the tunnel, and the server must not see them.
        if let Some(proxy) = self
            .connector
            .proxy
            .as_ref()
            .filter(|_| self.connector.tls.is_none())
            && let Some(credentials) = proxy.basic_auth()
        {
            let headers = request.headers_mut();
            headers.insert(header::PROXY_AUTHORIZATION, credentials.clone());
        }
        let response = self.pool.lock().request(request);
        let response = timeout(RESPONSE_TIMEOUT, response).await?;
        response.map_err(|error| flatten(error.source().unwrap_or(&error)))
    }

    /// Makes later requests use new connections.
    pub fn drop_connections(&self) {
        *self.pool.lock() = new_pool(&self.connector);
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.uri.scheme_str().unwrap_or_default();
        write!(f, "{scheme}://{}", self.authority())
    }
}

/// Reads `https://HOST`, for every Region, or `REGION=https://HOST`.
pub fn read_endpoint(text: &str) -> Result<(Option<String>, String), String> {
    match text.split_once('=') {
        Some((region, url)) if !region.contains(':') => {
            Ok((Some(region.to_owned()), url.to_owned()))
        }
        _ if text.contains("://") => Ok((None, text.to_owned())),
        _ => Err("use https://HOST or REGION=https://HOST".to_owned()),
    }
}

/// Reads the whole body of a response as text.
pub async fn read_text(response: Response<Incoming>) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&read_body(response.into_body()).await?).into_owned())
}

pub(crate) async fn read_body(body: Incoming) -> io::Result<Bytes> {
    let body = timeout(
        RESPONSE_TIMEOUT,
        Limited::new(body, MAX_BODY_BYTES).collect(),
    )
    .await?;
    Ok(body.map_err(io::Error::other)?.to_bytes())
}

fn new_pool(connector: &Connector) -> Pool {
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
        .build(connector.clone())
}

/// Keeps the kind of the underlying I/O error, by which callers recognize TLS failures.
fn flatten(error: &(dyn Error + 'static)) -> io::Error {
    let mut causes = iter::successors(Some(error), |&error| error.source());
    let of_socket = causes.find_map(|cause| cause.downcast_ref::<io::Error>());
    let kind = of_socket.map_or(io::ErrorKind::Other, io::Error::kind);
    io::Error::new(kind, explain(error))
}

fn tls(environment: &AwsEnvironment) -> Result<Arc<ClientConfig>, ClientError> {
    let named = environment.ca_bundle()?;
    let named = named.as_deref();
    let paths = named.into_iter().chain(AUTHORITIES);
    let found = paths.map(|path| (path, read_text_file(path)));
    // Whoever names a file means that one and no other.
    let mut readable = found.filter(|(path, text)| Some(*path) == named || text.is_ok());
    let none = || {
        let none = "cannot find the system's CA certificates: set AWS_CA_BUNDLE to a PEM file";
        ClientError::Settings(none.to_owned())
    };
    let (path, text) = readable.next().ok_or_else(none)?;
    let config = client_config(text.map_err(ClientError::file(path))?.as_bytes());
    config.map_err(|error| ClientError::Settings(format!("`{path}`: {error}")))
}
