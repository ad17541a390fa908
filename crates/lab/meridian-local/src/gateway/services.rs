//! Connects the gateway to the front of the user's emulator (`local up --services`).

use bytes::Bytes;
use futures::{FutureExt, TryFutureExt, future::BoxFuture};
use http::{Request, Response};
use http_body_util::{BodyExt, Either};
use kms_types::Region;
use meridian_services::Front;
use std::{
    io,
    sync::{Arc, Weak},
    time::Duration,
};
use tokio::time::{sleep, timeout};

use super::{Gateway, refusal, route, strangers::Client};
use crate::{
    call_fault::{Disconnected, Outcome},
    control,
    error::Error,
    identities,
    layout::{Cluster, DataDir},
    protocol, snapshot,
};

const PREPARE_TIMEOUT: Duration = Duration::from_secs(120);

/// Sends the services' requests through the gateway, where they meet faults and are listed.
struct GatewayLink {
    gateway: Weak<Gateway>,
    dir: DataDir,
    /// `false` if clients on other machines can cause these requests, unless it is a drop-in.
    may_add_regions: bool,
}

impl Gateway {
    /// Starts forwarding to the cluster's emulator, if it has one.
    pub fn open_services(
        self: &Arc<Self>,
        dir: &DataDir,
        cluster: &Cluster,
    ) -> Result<Option<Arc<Front>>, Error> {
        let Some(settings) = cluster
            .front_settings()
            .filter(|_| !cluster.serving.emulator.is_run_by_owner)
        else {
            return Ok(None);
        };
        let link = GatewayLink {
            gateway: Arc::downgrade(self),
            dir: dir.clone(),
            may_add_regions: !cluster.serving.is_open() || cluster.serving.emulator.drop_in,
        };
        let front = Front::open(settings, &dir.services(), Box::new(link))?;
        if cluster.serving.emulates {
            front.record_endlessly();
        }
        Ok(Some(self.services.get_or_init(|| front).clone()))
    }

    /// Holds up all requests until the nodes serve, because clients of an emulator wait only for
    /// its port. With a front, the work also creates the state to which resets return.
    pub(crate) async fn prepare_drop_in(
        &self,
        dir: DataDir,
        cluster: Arc<Cluster>,
    ) -> BoxFuture<'static, ()> {
        let held = self.restarting.clone().write_owned().await;
        let front = self.services.get().cloned();
        let prepared = async move {
            while !control::report(&dir)
                .await
                .is_ok_and(|report| report.serves())
            {
                sleep(Duration::from_millis(25)).await;
            }
            if let Some(front) = front.filter(|_| !snapshot::exists(&dir)) {
                identities::everywhere(&dir, &cluster, PREPARE_TIMEOUT)
                    .await
                    .map_err(|it| it.explain())?;
                let regions = cluster.data_regions().map(|it| it.name.clone()).collect();
                front.prepare(regions).await.map_err(|it| it.to_string())?;
                snapshot::save(&dir).await.map_err(|it| it.explain())?;
            }
            Ok(())
        };
        Box::pin(async move {
            let prepared = timeout(PREPARE_TIMEOUT, prepared).await;
            if let Err(error) = prepared.unwrap_or_else(|late| Err(late.to_string())) {
                tracing::warn!(error, "resets fail until `meridian local snapshot` has run");
            }
            drop(held);
        })
    }

    /// Returns the work for a request to the supervisor that the gateway serves. It may end with a
    /// warning.
    pub(crate) fn services_work(
        self: &Arc<Self>,
        request: &protocol::Request,
    ) -> Option<BoxFuture<'static, Result<Option<String>, String>>> {
        use protocol::Request::{
            AwaitReplication, AwaitServices, CheckServiceKeys, ResetEmulation, ResetEmulator,
            SaveEmulation,
        };
        let is_emulation = self.emulation.get().is_some();
        let work = match request {
            SaveEmulation if is_emulation => return Some(self.clone().save_state(false).boxed()),
            ResetEmulation if is_emulation => return Some(self.clone().restore_state().boxed()),
            AwaitServices if self.placeholders.is_some() => {
                self.restarting.clone().read_owned().map(|_| Ok(())).boxed()
            }
            AwaitReplication => self.services.get()?.clone().finish_replication(),
            CheckServiceKeys { regions } => {
                self.services.get()?.clone().check_keys(regions.clone())
            }
            ResetEmulator => {
                let reset = self.services.get()?.clone().reset_emulator();
                reset.map_err(|error| emulator_not_reset(&error)).boxed()
            }
            _ => return None,
        };
        Some(work.map_ok(|()| None).boxed())
    }

    /// Serves a request for one of the cluster's own services through the front.
    pub(super) async fn relay(
        &self,
        front: &Arc<Front>,
        request: Request<Bytes>,
        client: Client,
        fixed: Option<Region>,
    ) -> Result<Response<refusal::Body>, Disconnected> {
        let send = move |request| {
            let routed = self.route(request, client, fixed.clone());
            routed.map_err(io::Error::other).and_then(collect).boxed()
        };
        let response = front
            .clone()
            .relay(request, client.peer(), Box::new(send))
            .await;
        Ok(response
            .map_err(|_| Disconnected)?
            .map(|body| Either::Right(body.into())))
    }
}

impl meridian_services::Cluster for GatewayLink {
    fn send<'a>(
        &'a self,
        region: &'a Region,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, io::Result<Response<Bytes>>> {
        Box::pin(async move {
            let gateway = self.gateway.upgrade().ok_or(io::ErrorKind::NotConnected)?;
            // A signature is verified for anybody, and must not make the cluster grow.
            let may_add = self.may_add_regions && !meridian_services::is_signature_check(&request);
            gateway
                .add_regions(&request, may_add)
                .await
                .map_err(io::Error::other)?;
            collect(
                gateway
                    .send_to(region.clone(), request)
                    .await
                    .map_err(io::Error::other)?,
            )
            .await
        })
    }

    fn send_own<'a>(
        &'a self,
        region: &'a Region,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, io::Result<Response<Bytes>>> {
        Box::pin(async move {
            let gateway = self.gateway.upgrade().ok_or(io::ErrorKind::NotConnected)?;
            if route::is_identity(&request) {
                return collect(gateway.identity.send(request, &gateway.pools()).await).await;
            }
            gateway
                .add_regions(&request, self.may_add_regions)
                .await
                .map_err(io::Error::other)?;
            let pool = gateway
                .pools()
                .get(region)
                .cloned()
                .ok_or(io::ErrorKind::NotFound)?;
            collect(
                pool.try_send(request.map(Into::into))
                    .await
                    .map_err(io::Error::other)?,
            )
            .await
        })
    }

    fn has_region(&self, region: &Region) -> bool {
        self.gateway
            .upgrade()
            .is_some_and(|it| it.pools().contains_key(region))
    }

    fn has_outage(&self, region: &Region) -> bool {
        self.gateway.upgrade().is_some_and(|gateway| {
            let fault = gateway.shared_fault(region);
            gateway.is_lost(region)
                || fault.is_some_and(|it| !matches!(it.outcome, Outcome::Delay { .. }))
        })
    }

    fn reset(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            let gateway = self.gateway.upgrade().ok_or(io::ErrorKind::NotConnected)?;
            let _held = gateway.restarting.write().await;
            let reset = gateway.clone().reset(self.dir.clone());
            reset.await.map_err(io::Error::other)
        })
    }
}

pub(super) fn emulator_not_reset(error: &meridian_services::Error) -> String {
    format!("the cluster is reset, but not the emulator: {error}")
}

pub(super) async fn collect(response: Response<refusal::Body>) -> io::Result<Response<Bytes>> {
    let (head, body) = response.into_parts();
    Ok(Response::from_parts(
        head,
        body.collect().await.map_err(io::Error::other)?.to_bytes(),
    ))
}
