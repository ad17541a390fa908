//! The cluster port: one listener, mutual TLS, four services.
//!
//! Who may call which (`access.rs`) is decided before a service sees the request, by the path's
//! service name, so that no method can forget it. A path that no rule names is refused. When a node
//! or Region is removed, its connections end.

use crate::{
    access::{Access, AccessCheck, KnownRegions, Target},
    connections::{Connection, Connections},
    current_tls::CurrentTls,
    limits::{
        CALLED_KEEP_ALIVE_INTERVAL, DRAIN_TIMEOUT, FRAME_BYTES, HANDSHAKE_TIMEOUT,
        KEEP_ALIVE_TIMEOUT, MAX_RAFT_MESSAGE_BYTES, MAX_REGION_MESSAGE_BYTES,
        STREAMS_PER_CONNECTION, max_handshakes, open_file_limit,
    },
    node_service::{NodeHandler, NodeService, TokenHandler},
    proto::{
        raft::{node_server::NodeServer, raft_server::RaftServer},
        region::region_server::RegionServer,
    },
    raft_service::RaftService,
    region_service::{RegionHandler, RegionService},
};
use futures::{Stream, StreamExt, TryStreamExt};
use kms_admin::{
    AdminHandler, AdminService, admin_messages::admin_server::AdminServer,
    limits::MAX_ADMIN_MESSAGE_BYTES,
};
use kms_crypto::KeyPin;
use kms_raft::{Elections, NodePositions, Raft, SnapshotInbox};
use openraft::async_runtime::watch::WatchReceiver;
use std::{
    convert::Infallible,
    fmt, io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, Instant},
};
use tokio::{net::TcpListener, sync::watch, task::JoinError, time::timeout};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tonic::{
    Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
    transport::{Server, server::TcpIncoming},
};

/// Why the cluster port is not served.
#[derive(Debug, thiserror::Error)]
#[error("cluster port: {0}")]
pub struct ServeError(#[from] tonic::transport::Error);

/// What answers the calls.
pub struct Services {
    /// The Raft group.
    pub raft: Raft,
    /// Receives its votes and entries.
    pub elections: Arc<Elections>,
    /// Whether this node takes part, and how far the others have come.
    pub positions: Arc<NodePositions>,
    /// Where snapshots are received into.
    pub snapshots: SnapshotInbox,
    /// Answers other nodes of the Region.
    pub node: Arc<dyn NodeHandler>,
    /// Asks tokens for them.
    pub tokens: Option<Arc<dyn TokenHandler>>,
    /// Takes messages of other Regions.
    pub region: Arc<dyn RegionHandler>,
    /// Answers operators.
    pub admin: Arc<dyn AdminHandler>,
}

impl fmt::Debug for Services {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Services(..)")
    }
}

/// How often the log tells of callers whose certificates have ended.
const TELL_OF_ENDED: Duration = Duration::from_secs(60);

/// Completes when the server is to stop.
type Shutdown = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The server of the cluster port.
#[derive(Debug)]
pub struct ClusterServer;

impl ClusterServer {
    /// Serves until `shutdown` completes; then open calls get a short time to finish.
    pub async fn serve(
        listener: TcpListener,
        tls: impl Into<CurrentTls>,
        access: Access,
        services: Services,
        shutdown: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), ServeError> {
        Self::serve_boxed(listener, tls.into(), access, services, Box::pin(shutdown)).await
    }

    /// Neither generic nor `async`, so that HTTP/2 and the services are compiled in this crate.
    fn serve_boxed(
        listener: TcpListener,
        tls: CurrentTls,
        access: Access,
        services: Services,
        shutdown: Shutdown,
    ) -> Pin<Box<dyn Future<Output = Result<(), ServeError>> + Send>> {
        Box::pin(Self::serve_until(listener, tls, access, services, shutdown))
    }

    async fn serve_until(
        listener: TcpListener,
        tls: CurrentTls,
        access: Access,
        services: Services,
        shutdown: Shutdown,
    ) -> Result<(), ServeError> {
        let (stopping, stopped) = watch::channel(false);
        let signal = async move {
            shutdown.await;
            let _ = stopping.send(true);
        };
        let regions = access.regions.clone();
        let raft = services.raft.clone();
        let access_check = AccessCheck::new(access, services.node.clone());
        let connections = Connections::default();
        let watched = connections.clone();
        let key = tls.now().key();
        let incoming = TcpIncoming::from(listener)
            .with_nodelay(Some(true))
            .map_ok(move |stream| watched.watch(stream));
        let server = builder().serve_with_incoming_shutdown(
            Dispatch::new(access_check.clone(), services, key, stopped.clone()),
            shake_hands(incoming, tls),
            signal,
        );
        // Either all calls have ended, or they had their time.
        tokio::select! {
            served = server => Ok(served?),
            () = drained(stopped) => Ok(()),
            () = end_removed(&connections, &access_check, &raft, regions) => Ok(()),
        }
    }
}

/// Ends the connections of nodes and Regions as they are removed; never completes.
async fn end_removed(
    connections: &Connections,
    access_check: &AccessCheck,
    raft: &Raft,
    mut regions: watch::Receiver<KnownRegions>,
) {
    let mut members = raft.server_metrics();
    loop {
        let followed = tokio::select! {
            changed = members.changed() => changed.is_ok(),
            changed = regions.changed() => changed.is_ok(),
        };
        if !followed {
            // The node is ending, and the port with it.
            return std::future::pending().await;
        }
        connections.retain(|caller| access_check.knows(caller));
    }
}

/// Completes some time after the server began to stop: a peer that never closes does not hold the
/// process.
async fn drained(mut stopped: watch::Receiver<bool>) {
    if stopped.wait_for(|stopping| *stopping).await.is_err() {
        std::future::pending::<()>().await;
    }
    tokio::time::sleep(DRAIN_TIMEOUT).await;
}

/// The connections whose callers have a certificate of the authority. Each handshake has the
/// newest certificate of this node.
fn shake_hands(
    incoming: impl Stream<Item = io::Result<Connection>> + Send + 'static,
    tls: CurrentTls,
) -> impl Stream<Item = io::Result<TlsStream<Connection>>> + Send {
    let handshakes = incoming.map(move |accepted| {
        let acceptor = TlsAcceptor::from(tls.now().server());
        // Tasks of their own, so that connections that are open do not wait for the arithmetic.
        tokio::spawn(async move {
            let handshake = timeout(HANDSHAKE_TIMEOUT, acceptor.accept(accepted?));
            handshake.await.map_err(|_| io::ErrorKind::TimedOut)?
        })
    });
    let done = handshakes.buffer_unordered(max_handshakes(open_file_limit()));
    let mut told = None;
    done.filter_map(move |done: Result<io::Result<_>, JoinError>| {
        let shaken = done.ok().and_then(|handshake| match handshake {
            Ok(stream) => Some(Ok(stream)),
            Err(error) => {
                note_failure(&error, &mut told);
                None
            }
        });
        std::future::ready(shaken)
    })
}

fn note_failure(error: &io::Error, told: &mut Option<Instant>) {
    use rustls::{
        CertificateError::{Expired, ExpiredContext},
        Error::InvalidCertificate,
    };
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    let has_ended = matches!(
        cause,
        Some(InvalidCertificate(Expired | ExpiredContext { .. }))
    );
    // Somebody of the deployment, who would otherwise be missing without a reason. It tries again
    // and again.
    if has_ended && told.is_none_or(|at| at.elapsed() > TELL_OF_ENDED) {
        *told = Some(Instant::now());
        tracing::warn!(
            %error,
            "a caller's certificate has expired: renew it with `meridian cert renew`"
        );
    } else {
        tracing::debug!(%error, "a connection to the cluster port failed");
    }
}

fn builder() -> Server {
    Server::builder()
        .max_concurrent_streams(STREAMS_PER_CONNECTION)
        .initial_stream_window_size(2 << 20)
        .initial_connection_window_size(4 << 20)
        .http2_keepalive_interval(Some(CALLED_KEEP_ALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
}

/// Sends a request to its service, if the caller may use it.
#[derive(Clone)]
struct Dispatch {
    access_check: AccessCheck,
    raft: RaftServer<RaftService>,
    node: NodeServer<NodeService>,
    region: RegionServer<RegionService>,
    admin: AdminServer<AdminService>,
}

impl Dispatch {
    fn new(
        access_check: AccessCheck,
        services: Services,
        key: KeyPin,
        stopped: watch::Receiver<bool>,
    ) -> Self {
        let Services {
            raft,
            elections,
            positions,
            snapshots,
            node,
            region,
            tokens,
            admin,
        } = services;
        let raft = RaftService::new(
            raft,
            elections,
            positions,
            snapshots,
            access_check.clone(),
            stopped,
        );
        let raft = RaftServer::new(raft);
        let node = NodeService {
            tokens,
            handler: node,
            key,
        };
        Self {
            access_check,
            raft: raft.max_decoding_message_size(MAX_RAFT_MESSAGE_BYTES),
            node: NodeServer::new(node).max_decoding_message_size(MAX_RAFT_MESSAGE_BYTES),
            region: RegionServer::new(RegionService(region))
                .max_decoding_message_size(MAX_REGION_MESSAGE_BYTES + FRAME_BYTES),
            admin: AdminServer::new(AdminService(admin))
                .max_decoding_message_size(MAX_ADMIN_MESSAGE_BYTES),
        }
    }

    fn target(path: &str) -> Option<Target> {
        // `/service/method`: the rule is one for all methods of a service.
        let name = path.strip_prefix('/')?.split_once('/')?.0;
        match name {
            RaftServer::<RaftService>::NAME => Some(Target::Raft),
            NodeServer::<NodeService>::NAME => Some(Target::Node),
            RegionServer::<RegionService>::NAME => Some(Target::Region),
            AdminServer::<AdminService>::NAME => Some(Target::Admin),
            _ => None,
        }
    }
}

impl Service<http::Request<Body>> for Dispatch {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(())) // generated servers are always ready
    }

    fn call(&mut self, mut request: http::Request<Body>) -> Self::Future {
        let Some(target) = Self::target(request.uri().path()) else {
            return refuse(Status::unimplemented("no such service"));
        };
        match self.access_check.check(&request, target) {
            // The services read the caller from here, and let a node speak for itself only.
            Ok(peer) => request.extensions_mut().insert(peer),
            Err(status) => return refuse(status),
        };
        match target {
            Target::Raft => self.raft.call(request),
            Target::Node => self.node.call(request),
            Target::Region => self.region.call(request),
            Target::Admin => self.admin.call(request),
        }
    }
}

fn refuse(status: Status) -> BoxFuture<http::Response<Body>, Infallible> {
    Box::pin(std::future::ready(Ok(status.into_http())))
}
