//! Connects the gateway to the front of the user's emulator (`local up --services`).

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, header::AUTHORIZATION};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use kms_types::Region;
use meridian_services::{Body, Front, reject};
use std::{
    io,
    sync::{Arc, Weak},
};

use super::{
    Gateway,
    strangers::{self, Client},
};
use crate::{
    call_fault::{Asked, Disconnected, befall},
    credentials::SECRET_ACCESS_KEY,
    error::Error,
    layout::{Cluster, DataDir},
};

/// Sends the services' requests through the gateway, where they meet faults and are listed.
struct GatewayLink {
    gateway: Weak<Gateway>,
    /// `false` if clients on other machines can cause these requests.
    may_add_regions: bool,
}

impl Gateway {
    /// Starts forwarding to the cluster's emulator, if it has one.
    pub fn open_services(
        self: &Arc<Self>,
        dir: &DataDir,
        cluster: &Cluster,
    ) -> Result<Option<Arc<Front>>, Error> {
        let Some((url, first)) = cluster
            .serving
            .services
            .clone()
            .zip(cluster.data_regions().next())
        else {
            return Ok(None);
        };
        let link = GatewayLink {
            gateway: Arc::downgrade(self),
            may_add_regions: !cluster.serving.is_open(),
        };
        let front = Front::open(
            url,
            &dir.services(),
            Box::new(link),
            SECRET_ACCESS_KEY,
            first.name.clone(),
        )?;
        Ok(Some(self.services.get_or_init(|| front).clone()))
    }

    pub(super) async fn handle_service(
        &self,
        front: &Arc<Front>,
        request: Request<Incoming>,
        client: Client,
    ) -> Result<Response<Body>, Disconnected> {
        let (head, body) = request.into_parts();
        let bodiless = Request::from_parts(head.clone(), Bytes::new());
        if let Some(refusal) = strangers::refusal(client, &bodiless) {
            return Ok(reject(
                &head,
                meridian_services::Error::api(403, "AccessDenied", refusal.to_string()),
            ));
        }
        let may_add = client.is_near && head.headers.contains_key(AUTHORIZATION);
        if let Err(refusal) = self.add_regions(&bodiless, may_add).await {
            return Ok(reject(
                &head,
                meridian_services::Error::api(400, "InvalidRequest", refusal.to_string()),
            ));
        }
        let call = match front
            .clone()
            .accept(Request::from_parts(head, body), client.is_near)
            .await
        {
            Ok(call) => Arc::new(call),
            Err(response) => return Ok(response),
        };
        let fault = self.call_faults.meet(&Asked {
            service: Some(call.service()),
            operation: call.operation(),
            region: Some(call.region()),
            caller: call.caller(),
            body: &[],
        });
        let served = call.clone().run();
        let Some(fault) = fault else {
            return Ok(served.await);
        };
        Ok(match befall(&fault, served).await? {
            Ok(response) => response,
            Err(error) => call.fail(error.into()).await,
        })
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
            let (head, body) = gateway
                .send_to(region.clone(), request)
                .await
                .map_err(io::Error::other)?
                .into_parts();
            Ok(Response::from_parts(
                head,
                body.collect().await.map_err(io::Error::other)?.to_bytes(),
            ))
        })
    }
}
