//! One port for all Regions, and one per Region, in front of the nodes' APIs; each speaks http and
//! https.
//!
//! Routes by the Region in the SigV4 credential scope, passes on what is signed as it came, and
//! tries the next node only while nothing of a request has been sent. Verifies no signature and
//! answers no call itself, unless somebody has ordered a fault: that is the nodes' part. A drop-in
//! first signs the requests that have placeholder credentials.

mod drop_in;
mod emulation;
mod identity;
mod kms_call;
mod on_demand;
mod pool;
mod query_call;
mod refusal;
mod reset;
mod route;
mod service_call;
mod services;
mod stale;
mod strangers;
mod tls;
mod upstream;

#[cfg(test)]
mod tests;

use bytes::Bytes;
use http_body_util::{BodyExt, Either, Limited};
use hyper::{Request, Response, body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use kms_admin::node_file::Role;
use kms_os::slots::{Slot, Slots};
use kms_types::{Region, limits::MAX_REQUEST_BYTES};
use meridian_services::{Destination, Front, HostKind, Placeholders, full};
use parking_lot::RwLock;
use rustix::process::{Resource, getrlimit};
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, OnceLock},
};
use tokio::net::{TcpListener, TcpStream};

use crate::{
    call_fault::{CallFaults, Disconnected},
    conventions::EmulatorStatus,
    error::SpecError,
    health::HealthTable,
    layout::{Cluster, DataDir, RegionPlan, Serving},
    ports,
    recording::Recorder,
    seen_calls::SeenCalls,
};
pub(crate) use emulation::Emulation;
use identity::IdentityRoute;
use on_demand::OnDemand;
use pool::RegionPool;
use refusal::{Body, Refusal, as_query_error, refuse};
pub use route::signed_by;
use strangers::Client;
pub use tls::GatewayTls;

/// Everything a gateway port needs to route.
pub struct Gateway {
    pools: RwLock<Pools>,
    identity: IdentityRoute,
    health: Arc<HealthTable>,
    tls: Option<GatewayTls>,
    pub(crate) call_faults: CallFaults,
    pub(crate) seen_calls: SeenCalls,
    pub(crate) recorder: Recorder,
    on_demand: OnceLock<Arc<OnDemand>>,
    pub(crate) services: OnceLock<Arc<Front>>,
    /// Present under `--drop-in`.
    placeholders: Option<Placeholders>,
    trusts_remote: bool,
    /// The host names of `--name`.
    names: Vec<String>,
    /// Present if the gateway serves LocalStack's health and init routes.
    pub(crate) status: OnceLock<Arc<EmulatorStatus>>,
    /// Held while `--drop-in` restarts the nodes, so that clients wait instead of failing.
    restarting: Arc<tokio::sync::RwLock<()>>,
    /// Shared by the requests that are at a node. A reset, and a snapshot of `local emulate`, wait
    /// for them and hold up all others.
    traffic: Arc<tokio::sync::RwLock<()>>,
    /// Shared by the requests that a reset would disconnect.
    unfinished: tokio::sync::RwLock<()>,
    reset_begun: tokio::sync::Notify,
    /// Present in `local emulate`.
    pub(crate) emulation: OnceLock<Emulation>,
}

/// The data Regions by name.
type Pools = Arc<BTreeMap<Region, Arc<RegionPool>>>;

/// A port and what it serves.
pub struct Door {
    listener: TcpListener,
    /// The one Region of this port; otherwise the credential scope says.
    region: Option<Region>,
    /// Replaces the gateway's own for the requests at this port.
    placeholders: Option<Placeholders>,
}

impl Gateway {
    /// A gateway to the data Regions of `cluster`.
    pub fn new(cluster: &Cluster, health: &Arc<HealthTable>, tls: Option<GatewayTls>) -> Arc<Self> {
        let traffic = Arc::default();
        let pool = |region: &RegionPlan| {
            (
                region.name.clone(),
                Arc::new(RegionPool::new(region, health, &traffic)),
            )
        };
        let identity = IdentityRoute::new(cluster.data_regions().map(|region| region.name.clone()));
        let pools = RwLock::new(Arc::new(cluster.data_regions().map(pool).collect()));
        Arc::new(Self {
            pools,
            identity,
            health: health.clone(),
            tls,
            call_faults: CallFaults::default(),
            seen_calls: SeenCalls::default(),
            recorder: Recorder::default(),
            on_demand: OnceLock::new(),
            services: OnceLock::new(),
            placeholders: cluster
                .placeholders()
                .filter(|_| !cluster.serving.emulator.is_run_by_owner),
            trusts_remote: cluster.serving.trusts_remote,
            names: cluster.serving.names.clone(),
            status: OnceLock::new(),
            restarting: Arc::default(),
            traffic,
            unfinished: tokio::sync::RwLock::default(),
            reset_begun: tokio::sync::Notify::new(),
            emulation: OnceLock::new(),
        })
    }

    /// From now on, a Region that a request names is added to the cluster in `dir`.
    pub fn add_regions_on_demand(&self, dir: &DataDir) {
        self.on_demand.get_or_init(|| OnDemand::new(dir.clone()));
    }

    /// From now on the Region consists of these nodes. A witness is not routed.
    pub fn set(&self, region: &RegionPlan) {
        if region.role == Role::Data {
            // A new pool, which has no idle connections to nodes that are gone.
            let pool = Arc::new(RegionPool::new(region, &self.health, &self.traffic));
            self.change(|pools| drop(pools.insert(region.name.clone(), pool)));
            self.identity.know(&region.name);
        }
    }

    /// The Region is no more.
    pub fn forget(&self, region: &Region) {
        self.change(|pools| drop(pools.remove(region)));
        self.identity.forget(region);
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<Region, Arc<RegionPool>>)) {
        let mut pools = self.pools.write();
        // A copy if requests are under way: these go on with the map that they have.
        change(Arc::make_mut(&mut pools));
    }

    fn pools(&self) -> Pools {
        self.pools.read().clone()
    }

    /// Serves `door` until the task is dropped.
    pub async fn serve(self: Arc<Self>, door: Door) {
        // Each connection in use needs a second file descriptor, for its node.
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let slots = Slots::new((descriptors / 2).min(1 << 20) as usize);
        let handle = |stream, peer, slot| {
            let region = door.region.clone();
            let placeholders = door.placeholders.clone();
            self.clone()
                .converse(stream, peer, region, placeholders, slot)
        };
        slots.serve(door.listener, handle).await;
    }

    async fn converse(
        self: Arc<Self>,
        stream: TcpStream,
        peer: SocketAddr,
        region: Option<Region>,
        placeholders: Option<Placeholders>,
        slot: Arc<Slot>,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let client = Client::of(&stream, peer, self.trusts_remote);
        let placeholders = placeholders
            .or_else(|| self.placeholders_in(region.as_ref()))
            .map(Arc::new);
        let (stream, way) = tls::open(self.tls.as_ref(), stream).await?;
        let has_services = self.services.get().is_some();
        let service = service_fn(move |mut request: Request<Incoming>| {
            slot.verified();
            let gateway = self.clone();
            let region = region.clone();
            // These hold the client's spelling of header names, which hyper repeats in a response.
            let spelling = std::mem::take(request.extensions_mut());
            request.extensions_mut().insert(way.clone());
            if let Some(placeholders) = &placeholders {
                request.extensions_mut().insert(placeholders.clone());
            }
            strangers::name(client, request.headers_mut());
            async move {
                let mut response = gateway.dispatch(request, client, region).await?;
                response.extensions_mut().extend(spelling);
                Ok::<_, Disconnected>(response)
            }
        });
        let mut server = auto::Builder::new(TokioExecutor::new());
        // MongoDB's driver needs `Content-Length` as nodes write it. With services, title case
        // would change the names of S3 metadata.
        server
            .http1()
            .title_case_headers(!has_services)
            .preserve_header_case(has_services);
        server.serve_connection(TokioIo::new(stream), service).await
    }

    async fn dispatch(
        &self,
        request: Request<Incoming>,
        client: Client,
        fixed: Option<Region>,
    ) -> Result<Response<Either<Body, meridian_services::Body>>, Disconnected> {
        drop(self.traffic.read().await);
        let (destination, request) = Destination::of(request).await;
        let (head, body) = request.into_parts();
        // A Region's own port passes these on to a node, under whatever name a monitor knows it.
        let is_for_node = fixed.is_some()
            && ["/health", "/ready", "/metrics"].contains(&head.uri.path())
            && destination.service.is_none()
            && self.host_kind(&head) != HostKind::Resource;
        if !is_for_node && let Some(response) = self.status_response(&head, &destination).await {
            return Ok(response.map(|body| Either::Right(full(body))));
        }
        if self.services.get().is_some() || self.placeholders.is_some() {
            drop(self.restarting.read().await);
        }
        if let Some(response) = self.reset_without_front(&head, client).await {
            return Ok(response.map(|body| Either::Right(full(body))));
        }
        let front = self
            .services
            .get()
            .filter(|_| !is_for_node && destination.is_for_emulator);
        let is_reset = meridian_services::is_reset(&head);
        let request = Request::from_parts(head, body);
        Ok(match front {
            Some(front) => {
                let response = Box::pin(self.handle_service(front, request, client));
                match is_reset {
                    true => response.await?.map(Either::Right),
                    false => self.until_reset(response).await?.map(Either::Right),
                }
            }
            None => self
                .until_reset(Box::pin(self.handle(request, &destination, client, fixed)))
                .await?
                .map(Either::Left),
        })
    }

    /// Without an emulator there is no application, so every name is the gateway's.
    fn host_kind(&self, head: &http::request::Parts) -> HostKind {
        match self.services.get() {
            Some(_) => HostKind::of(head, &self.names),
            None => HostKind::Gateway,
        }
    }

    async fn handle(
        &self,
        request: Request<meridian_services::Body>,
        destination: &Destination,
        client: Client,
        fixed: Option<Region>,
    ) -> Result<Response<Body>, Disconnected> {
        let is_query = route::query_service(&request).is_some();
        let refuse = |refusal: &Refusal| match is_query {
            true => as_query_error(refuse(refusal)),
            false => refuse(refusal),
        };
        // A node would refuse it without reading it, and its answer could get lost while the body
        // is still on its way.
        if states_too_long(request.headers()) {
            return Ok(refuse(&Refusal::BodyTooLong));
        }
        // Read before any response: a connection with an unread body is closed after it, and the
        // client's next request would meet that.
        let (head, body) = request.into_parts();
        let Ok(body) = Limited::new(body, MAX_REQUEST_BYTES).collect().await else {
            return Ok(refuse(&Refusal::BodyTooLong));
        };
        let request = Request::from_parts(head, body.to_bytes());
        if let Some(refusal) = strangers::refusal(client, &request) {
            return Ok(refuse(&refusal));
        }
        let request = match self.prepare_emulated(request, destination, fixed.is_some()) {
            Ok(request) => request,
            Err(refusal) => return Ok(refuse(&refusal)),
        };
        let request = match drop_in::admit(request, destination, client, self.services.get()) {
            Ok(request) => request,
            Err(refusal) => return Ok(refusal.map(|body| Either::Right(body.into()))),
        };
        match self.services.get() {
            Some(front) => self.relay(front, request, client, fixed).await,
            None => self.route(request, client, fixed).await,
        }
    }

    async fn route(
        &self,
        request: Request<Bytes>,
        client: Client,
        fixed: Option<Region>,
    ) -> Result<Response<Body>, Disconnected> {
        match route::query_service(&request) {
            Some(service) => Box::pin(self.route_query(service, request, client, fixed)).await,
            None => self.route_by_scope(request, client, fixed).await,
        }
    }

    async fn route_by_scope(
        &self,
        request: Request<Bytes>,
        client: Client,
        fixed: Option<Region>,
    ) -> Result<Response<Body>, Disconnected> {
        // At a Region's own port that Region answers, wherever the home of the identities is.
        if fixed.is_none() && route::is_identity(&request) {
            let region = route::region(&request).ok();
            let (request, meter) = self.mark_stale(request, region.as_ref());
            let response = self.identity.send(request, &self.pools()).await;
            return Ok(stale::count_hit(meter, response));
        }
        // A web page can send a signed URL to this port, but not this header.
        let may_add = client.is_near && request.headers().contains_key(http::header::AUTHORIZATION);
        if let Err(refusal) = self.add_regions(&request, may_add).await {
            return Ok(refuse(&refusal));
        }
        let region = match fixed.map_or_else(|| route::region(&request), Ok) {
            Ok(region) => region,
            Err(unroutable) => return Ok(refuse(&unroutable.into())),
        };
        let Some((front, operation)) = self.services.get().zip(route::operation(request.headers()))
        else {
            return self.send_to(region, request).await;
        };
        let operation = operation.to_owned();
        let body = request.body().clone();
        let response = self.send_to(region.clone(), request).await?;
        if response.status().is_success() {
            front.observe_kms_request(&region, &operation, &body).await;
        }
        Ok(response)
    }

    /// Adds the Regions that a request names, if the cluster adds Regions on demand.
    async fn add_regions(&self, request: &Request<Bytes>, may_add: bool) -> Result<(), Refusal> {
        match self.on_demand.get().filter(|_| may_add) {
            Some(on_demand) => on_demand.prepare(request, &self.pools()).await,
            None => Ok(()),
        }
    }

    async fn send_to(
        &self,
        region: Region,
        request: Request<Bytes>,
    ) -> Result<Response<Body>, Disconnected> {
        let pools = self.pools();
        let operation = route::operation(request.headers());
        let pending = operation
            .filter(|_| !route::is_own_client(request.headers()))
            .and_then(|operation| {
                let caller = route::caller(request.headers(), request.uri());
                self.recorder
                    .begin("kms", operation, Some(&region), caller, &request)
            });
        let response = match pools.get(&region) {
            Some(pool) => self.forward(request, &region, pool).await?,
            None => {
                let known = pools.keys().cloned().collect();
                refuse(&route::Unroutable::UnknownRegion { region, known }.into())
            }
        };
        kms_call::recorded(pending, response).await
    }
}

fn states_too_long(headers: &http::HeaderMap) -> bool {
    // A body without a stated length is counted by the node as it reads it.
    let stated = headers
        .get(http::header::CONTENT_LENGTH)
        .and_then(|value| value.to_str().ok());
    stated
        .and_then(|text| text.parse::<usize>().ok())
        .is_some_and(|length| length > MAX_REQUEST_BYTES)
}

/// Binds the port that serves all Regions.
pub fn main_door(cluster: &Cluster) -> Result<Door, SpecError> {
    let place = SocketAddr::new(cluster.serving.address(), cluster.gateway);
    door(place, "the gateway", None)
}

/// Binds a Region's own port, if it has one.
pub fn region_door(serving: &Serving, region: &RegionPlan) -> Result<Option<Door>, SpecError> {
    let name = &region.name;
    let place = |port| SocketAddr::new(serving.address(), port);
    region
        .gateway
        .map(|port| {
            door(
                place(port),
                &format!("the endpoint of {name}"),
                Some(name.clone()),
            )
        })
        .transpose()
}

/// Binds one more port for all Regions.
pub(crate) fn extra_door(
    place: SocketAddr,
    placeholders: Option<Placeholders>,
) -> Result<Door, SpecError> {
    Ok(Door {
        placeholders,
        ..door(place, "the gateway", None)?
    })
}

fn door(place: SocketAddr, what: &str, region: Option<Region>) -> Result<Door, SpecError> {
    let failed = |error| ports::cannot_listen(place, what, &error);
    Ok(Door {
        listener: ports::listen(place).map_err(failed)?,
        region,
        placeholders: None,
    })
}
