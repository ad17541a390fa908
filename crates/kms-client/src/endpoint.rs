//! One request and its answer, over a connection of its own.

use bytes::Bytes;
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    body::Incoming,
    client::conn::http1::{SendRequest, handshake},
};
use hyper_util::rt::TokioIo;
use kms_os::file::read_text_file;
use kms_pki::api_tls::client_config;
use std::{fmt, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{
    TlsConnector,
    rustls::{ClientConfig, pki_types::ServerName},
};

use crate::{AwsEnvironment, ClientError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// For a request of 8 MiB over a slow line, to the head of its answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
/// Lists of a thousand names have some hundred kilobytes.
const MOST_TEXT_BYTES: usize = 4 << 20;
/// Where systems keep the authorities that they trust.
const AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Where requests go to.
#[derive(Clone)]
pub struct Endpoint {
    uri: Uri,
    /// Host and port that are connected to.
    address: String,
    /// Absent for plain HTTP.
    tls: Option<Arc<ClientConfig>>,
}

impl Endpoint {
    /// `https://HOST[:PORT]`, or `http://` where the way is trusted: requests are signed, not
    /// sealed.
    pub fn parse(text: &str, environment: &AwsEnvironment) -> Result<Self, ClientError> {
        let none = || ClientError::Settings(format!("`{text}` is no https:// or http:// address"));
        let uri: Uri = text.parse().map_err(|_| none())?;
        let (port, tls) = match uri.scheme_str() {
            Some("https") => (443, Some(tls(environment)?)),
            Some("http") => (80, None),
            _ => return Err(none()),
        };
        let port = uri.port_u16().unwrap_or(port);
        let address = format!("{}:{port}", uri.host().ok_or_else(none)?);
        Ok(Self { uri, address, tls })
    }

    /// The server with the name in `uri`, found at `address`, `HOST:PORT`.
    pub fn at(uri: Uri, address: String, tls: Arc<ClientConfig>) -> Self {
        Self {
            uri,
            address,
            tls: Some(tls),
        }
    }

    /// Host and port that are connected to.
    pub fn address(&self) -> &str {
        &self.address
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

    /// The head of the answer; its body is read from what is returned.
    pub async fn exchange(&self, request: Request<Full<Bytes>>) -> io::Result<Response<Incoming>> {
        let mut connection = self.connect().await?;
        let answer = timeout(ANSWER_TIMEOUT, connection.send_request(request)).await?;
        answer.map_err(io::Error::other)
    }

    /// A new connection, for who sends many requests.
    pub async fn connect(&self) -> io::Result<SendRequest<Full<Bytes>>> {
        timeout(CONNECT_TIMEOUT, self.open()).await?
    }

    async fn open(&self) -> io::Result<SendRequest<Full<Bytes>>> {
        let host = self.uri.host().unwrap_or_default();
        // An IPv6 address is in brackets.
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else {
            return speak(stream).await;
        };
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(tls.clone())
            .connect(name, stream)
            .await?;
        speak(stream).await
    }
}

async fn speak(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> io::Result<SendRequest<Full<Bytes>>> {
    let (sender, connection) = handshake(TokioIo::new(stream))
        .await
        .map_err(io::Error::other)?;
    // Ends with the answer, or with an error that the answer has as well.
    tokio::spawn(connection);
    Ok(sender)
}

/// Reads `https://HOST`, for every Region, or `REGION=https://HOST`.
pub fn read_endpoint(text: &str) -> Result<(Option<String>, String), String> {
    match text.split_once('=') {
        Some((region, url)) if !region.contains(':') => {
            Ok((Some(region.to_owned()), url.to_owned()))
        }
        _ if text.contains("://") => Ok((None, text.to_owned())),
        _ => Err("write https://HOST or REGION=https://HOST".to_owned()),
    }
}

/// Under which the hosts of AWS's services in a Region are.
pub fn aws_domain(region: &str) -> &'static str {
    match region.starts_with("cn-") {
        true => "amazonaws.com.cn",
        false => "amazonaws.com",
    }
}

fn tls(environment: &AwsEnvironment) -> Result<Arc<ClientConfig>, ClientError> {
    let named = environment.get("AWS_CA_BUNDLE");
    let paths = named.into_iter().chain(AUTHORITIES);
    let found = paths.map(|path| (path, read_text_file(path)));
    // Whoever names a file means that one and no other.
    let mut readable = found.filter(|(path, text)| Some(*path) == named || text.is_ok());
    let none = || {
        let none =
            "no file with the authorities that this system trusts: name one by AWS_CA_BUNDLE";
        ClientError::Settings(none.to_owned())
    };
    let (path, text) = readable.next().ok_or_else(none)?;
    let config = client_config(text.map_err(ClientError::file(path))?.as_bytes());
    config.map_err(|error| ClientError::Settings(format!("`{path}`: {error}")))
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = self.uri.scheme_str().unwrap_or_default();
        write!(f, "{scheme}://{}", self.authority())
    }
}

/// A whole answer that is a short text.
pub async fn read_text(answer: Response<Incoming>) -> io::Result<String> {
    Ok(String::from_utf8_lossy(&read_body(answer).await?).into_owned())
}

pub(crate) async fn read_body(answer: Response<Incoming>) -> io::Result<Bytes> {
    let body = Limited::new(answer.into_body(), MOST_TEXT_BYTES).collect();
    let body = timeout(ANSWER_TIMEOUT, body)
        .await?
        .map_err(io::Error::other)?;
    Ok(body.to_bytes())
}
