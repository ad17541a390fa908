//! HTTP/1.1 and HTTP/2 on one port, with TLS or without: connections, their limits and time-outs,
//! graceful shutdown. Health has a port of its own, which no client of the API can fill.
//!
//! Deliberately absent: what a request means (`handler.rs`).

mod body;
mod budget;
mod handler;
mod idle_io;
mod protocol;
mod proxies;

#[cfg(test)]
mod tests;

use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto::Builder,
};
use kms_pki::api_tls::{ApiTls, TlsSession, begins_with_handshake};
use std::{future::Future, io, net::IpAddr, pin::pin, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::{Notify, watch},
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::{
    budget::Budget,
    handler::{Calls, Client, Context},
    idle_io::IdleIo,
};
use crate::{Authenticator, service::KmsService};
use kms_os::slots::{Slot, Slots};
pub use protocol::Answered;
pub use protocol::Protocol;
pub use protocol::Received;
pub use proxies::TrustedProxies;

/// Limits of the server; the default suits a node.
#[derive(Debug, Clone, Copy)]
pub struct ServerOptions {
    /// Most connections at a time. For a further one the server closes one that never carried a
    /// verified request; without such, the new one waits.
    pub max_connections: usize,
    /// Longest wait for a TLS handshake, and for a request on a connection that has not carried a
    /// verified one.
    pub stranger_timeout: Duration,
    /// Longest wait for a whole body.
    pub body_timeout: Duration,
    /// Most bytes of long bodies under way, over all connections.
    pub body_budget: usize,
    /// Longest time without a request, and without a byte in either direction; longer than any call
    /// takes.
    pub idle_timeout: Duration,
    /// Longest wait for calls under way when shutting down.
    pub drain_timeout: Duration,
}

impl Default for ServerOptions {
    fn default() -> Self {
        Self {
            max_connections: 4096,
            stranger_timeout: Duration::from_secs(10),
            body_timeout: Duration::from_secs(20),
            body_budget: 64 << 20,
            idle_timeout: Duration::from_secs(120),
            drain_timeout: Duration::from_secs(10),
        }
    }
}

/// Connections of the port that has nothing but health: a few probes and a scraper.
const MAX_HEALTH_CONNECTIONS: usize = 64;
/// Most header fields, and most bytes of them, that a request may have. SDKs send about a dozen in
/// 2 KiB.
const MAX_HEADERS: usize = 64;
const MAX_HEAD_BYTES: usize = 32 * 1024;
/// Most calls at a time on one HTTP/2 connection.
const MAX_STREAMS: u32 = 64;
/// What an HTTP/2 client may send before anybody reads it; the protocol's own default. hyper's is
/// 1 MiB for each connection, outside of every budget.
const WINDOW_BYTES: u32 = 65_535;
/// How long the end of an answer may take on a connection that is being closed.
const LAST_BYTES: Duration = Duration::from_secs(1);

/// A port of the API.
pub struct ApiPort {
    /// Where it listens.
    pub listener: TcpListener,
    /// What it speaks TLS with, if it does.
    pub tls: Option<Arc<ApiTls>>,
    /// Its limits.
    pub options: ServerOptions,
    /// Who may say for whom it speaks.
    pub proxies: TrustedProxies,
    /// While this is false, no connection is kept open. A load balancer moves only new connections
    /// away from an unready node.
    pub ready: watch::Receiver<bool>,
}

/// Serves the API on `port` until `shutdown` ends, then lets calls under way finish.
pub async fn serve(
    port: ApiPort,
    service: Arc<dyn KmsService>,
    auth: Arc<Authenticator>,
    shutdown: impl Future<Output = ()>,
) {
    let options = port.options;
    let calls = Calls {
        auth,
        bodies: Budget::new(options.body_budget),
        body_timeout: options.body_timeout,
        proxies: port.proxies.clone(),
    };
    let context = Context {
        service,
        calls: Some(calls),
    };
    run(
        Server::new(
            Speaks::Api(context),
            port.tls,
            options,
            port.ready,
            port.proxies,
        ),
        port.listener,
        shutdown,
    )
    .await;
}

/// Serves `/health`, `/ready` and `/metrics` alone, over plain HTTP, until `shutdown` ends.
pub async fn serve_health(
    listener: TcpListener,
    service: Arc<dyn KmsService>,
    shutdown: impl Future<Output = ()>,
) {
    let options = ServerOptions {
        max_connections: MAX_HEALTH_CONNECTIONS,
        ..ServerOptions::default()
    };
    let context = Context {
        service,
        calls: None,
    };
    run(
        Server::new(
            Speaks::Api(context),
            None,
            options,
            watch::channel(true).1,
            TrustedProxies::default(),
        ),
        listener,
        shutdown,
    )
    .await;
}

/// Serves another protocol on `port` until `shutdown` ends, then lets requests under way finish.
pub async fn serve_protocol(
    port: ApiPort,
    protocol: Arc<dyn Protocol>,
    shutdown: impl Future<Output = ()>,
) {
    let options = port.options;
    let context = protocol::Context {
        protocol,
        bodies: Budget::new(options.body_budget),
        body_timeout: options.body_timeout,
        proxies: port.proxies.clone(),
    };
    let server = Server::new(
        Speaks::Other(context),
        port.tls,
        options,
        port.ready,
        port.proxies,
    );
    run(server, port.listener, shutdown).await;
}

async fn run(server: Server, listener: TcpListener, shutdown: impl Future<Output = ()>) {
    let server = Arc::new(server);
    let mut connections = Connections {
        running: JoinSet::new(),
        closing: watch::Sender::new(false),
    };
    tokio::select! {
        () = connections.accept_all(&server, &listener) => {}
        () = shutdown => {}
    }
    // Closed before the wait: a client that connects now is refused at once and can try another
    // node, instead of waiting in the backlog of one that stops.
    drop(listener);
    connections.drain(server.options.drain_timeout).await;
}

/// The connections that there are.
struct Connections {
    running: JoinSet<()>,
    closing: watch::Sender<bool>,
}

impl Connections {
    async fn accept_all(&mut self, server: &Arc<Server>, listener: &TcpListener) {
        loop {
            let (stream, peer, slot) = server.slots.accept(listener).await;
            let address = peer.ip().to_canonical();
            let closing = self.closing.subscribe();
            let connection = server.clone().converse(stream, address, slot, closing);
            self.running.spawn(connection);
            // A task that has ended stays in the set until it is taken out.
            while self.running.try_join_next().is_some() {}
        }
    }

    async fn drain(mut self, limit: Duration) {
        self.closing.send_replace(true);
        let all_end = async { while self.running.join_next().await.is_some() {} };
        if timeout(limit, all_end).await.is_err() {
            tracing::warn!("in-flight requests were aborted at shutdown");
        }
        // Aborts what is left and waits for it, so that no task uses the service after this
        // returns.
        self.running.shutdown().await;
    }
}

/// What every connection of a port is served with.
struct Server {
    context: Arc<Speaks>,
    tls: Option<Arc<ApiTls>>,
    options: ServerOptions,
    slots: Slots,
    proxies: TrustedProxies,
    ready: watch::Receiver<bool>,
    http: Builder<TokioExecutor>,
}

enum Speaks {
    Api(Context),
    Other(protocol::Context),
}

/// A connection's bytes, in the clear.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

type Ended = Result<(), Box<dyn std::error::Error + Send + Sync>>;

impl Server {
    fn new(
        context: Speaks,
        tls: Option<Arc<ApiTls>>,
        options: ServerOptions,
        ready: watch::Receiver<bool>,
        proxies: TrustedProxies,
    ) -> Self {
        Self {
            ready,
            proxies,
            context: Arc::new(context),
            tls,
            options,
            slots: Slots::new(options.max_connections),
            http: builder(),
        }
    }

    async fn converse(
        self: Arc<Self>,
        stream: TcpStream,
        address: IpAddr,
        slot: Slot,
        closing: watch::Receiver<bool>,
    ) {
        let slot = Arc::new(slot);
        let ended = tokio::select! {
            ended = self.talk(stream, address, &slot, closing) => ended,
            () = slot.closed() => Err("closed to free a slot for another connection".into()),
        };
        if let Err(error) = ended {
            tracing::debug!(%address, %error, "connection ended");
        }
    }

    async fn talk(
        &self,
        mut stream: TcpStream,
        peer: IpAddr,
        slot: &Arc<Slot>,
        mut closing: watch::Receiver<bool>,
    ) -> Ended {
        // A missing TCP_NODELAY costs latency only.
        let _ = stream.set_nodelay(true);
        let open = async {
            let address = self.proxies.read_origin(&mut stream, peer).await?;
            io::Result::Ok((address, self.open(stream).await?))
        };
        let (address, opened) = tokio::select! {
            opened = timeout(self.options.stranger_timeout, open) => opened??,
            _ = closing.wait_for(|closing| *closing) => return Ok(()),
        };
        let Some((stream, tls)) = opened else {
            return Ok(());
        };
        let client = Client {
            address,
            tls,
            slot: slot.clone(),
        };
        let mut ready = self.ready.clone();
        ready.mark_unchanged();
        let last_response = Arc::new(Notify::new());
        let shared = Arc::new((
            self.context.clone(),
            client,
            ready.clone(),
            last_response.clone(),
        ));
        let service = service_fn(move |request: hyper::Request<Incoming>| {
            let shared = shared.clone();
            async move {
                let (context, client, ready, last_response) = &*shared;
                let version = request.version();
                let response = match &**context {
                    Speaks::Api(api) => handler::handle(api, client, request).await,
                    Speaks::Other(other) => protocol::handle(other, client, request).await,
                };
                if *ready.borrow() {
                    return response;
                }
                last_response.notify_one();
                response.map(|response| handler::closing(response, version))
            }
        });
        let connection = self.http.serve_connection(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        // Asked anew each time: the first verified request lets the connection stay for longer.
        let patience = || match slot.is_verified() {
            true => self.options.idle_timeout,
            false => self.options.stranger_timeout,
        };
        tokio::select! {
            ended = connection.as_mut() => return ended,
            () = slot.unused(patience, Instant::now()) => {}
            () = last_response.notified() => {}
            () = until_unready(ready) => {}
            _ = closing.wait_for(|closing| *closing) => {}
        }
        // Calls under way end with their answers; half a request is not waited for.
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            ended = connection => ended,
            () = slot.unused(|| LAST_BYTES, Instant::now()) => Ok(()),
            // Slow disks extend the deadlines of requests, and on a hung one they never end.
            () = sleep(self.options.drain_timeout * 2) => Ok(()),
        }
    }

    /// The client's bytes, after the handshake where there is one; nothing if it speaks plain HTTP
    /// to a port that does not.
    async fn open(
        &self,
        mut stream: TcpStream,
    ) -> io::Result<Option<(Box<dyn Stream>, Option<TlsSession>)>> {
        let limit = self.options.idle_timeout;
        let Some(tls) = &self.tls else {
            return Ok(Some((Box::new(IdleIo::new(stream, limit)), None)));
        };
        if begins_with_handshake(&stream).await? {
            let (stream, session) = tls.accept(IdleIo::new(stream, limit)).await?;
            return Ok(Some((Box::new(stream), Some(session))));
        }
        if tls.serves_plain_http() {
            return Ok(Some((Box::new(IdleIo::new(stream, limit)), None)));
        }
        stream.write_all(SPEAK_TLS).await?;
        stream.shutdown().await?;
        Ok(None)
    }
}

/// Completes when the node stops being ready. A connection that was opened later gets one response.
async fn until_unready(mut ready: watch::Receiver<bool>) {
    while ready.changed().await.is_ok() {
        if !*ready.borrow() {
            return;
        }
    }
    std::future::pending().await
}

/// To who calls a port with TLS by `http://`: a handshake alert would not tell why.
const SPEAK_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n\
    Connection: close\r\nContent-Length: 35\r\n\r\nThis port speaks https, not http.\r\n";

fn builder() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        // It would also end the connections that an SDK keeps for later; `Slot::unused` does not.
        .header_read_timeout(None)
        .max_headers(MAX_HEADERS)
        .max_buf_size(MAX_HEAD_BYTES)
        // As AWS writes them. Some clients, all drivers of MongoDB among them, look for
        // `Content-Length` in this case alone.
        .title_case_headers(true)
        .keep_alive(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_header_list_size(u32::try_from(MAX_HEAD_BYTES).unwrap_or(u32::MAX));
    builder
}

/// The answer to a request is never an error of the connection, except when the body broke off.
type Handled<T> = Result<T, body::Disconnected>;
