//! Serves the program's requests to other AWS services (`--services`).
//!
//! The KMS calls of those services pass through the proxy like the program's own, so they are
//! recorded and meet the fault of the run.

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use kms_types::Region;
use meridian_local::{
    call_fault::{self, CallFault, befall},
    layout::DataDir,
    snapshot,
};
use meridian_services::{Body, Front, Peer};
use parking_lot::Mutex;
use std::{
    io,
    sync::{Arc, Weak},
};

use crate::{
    proxy::{
        Shared,
        recording::{OpenCall, Recording},
    },
    scenario::Scenario,
    trace::{Call, Outcome},
};

/// The proxy listens only on loopback.
pub(crate) const PEER: Peer = Peer {
    is_near: true,
    is_trusted: true,
};

pub(crate) struct ProxyLink {
    pub(crate) proxy: Weak<Shared>,
    pub(crate) cluster: DataDir,
}

impl meridian_services::Cluster for ProxyLink {
    fn send<'a>(
        &'a self,
        _: &'a Region,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, io::Result<Response<Bytes>>> {
        Box::pin(async move {
            let shared = self.proxy.upgrade().ok_or(io::ErrorKind::NotConnected)?;
            shared.record_and_forward(request).await
        })
    }

    fn send_own<'a>(
        &'a self,
        _: &'a Region,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, io::Result<Response<Bytes>>> {
        Box::pin(async move {
            self.proxy
                .upgrade()
                .ok_or(io::ErrorKind::NotConnected)?
                .forward_own(request)
                .await
        })
    }

    /// A request to a missing Region makes the test start again with it.
    fn has_region(&self, _: &Region) -> bool {
        true
    }

    /// The setup's keys stay, since the runs are judged by them.
    fn reset(&self) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.proxy
                .upgrade()
                .ok_or(io::ErrorKind::NotConnected)?
                .note_reset();
            snapshot::reset(&self.cluster)
                .await
                .map_err(io::Error::other)
        })
    }
}

pub(crate) async fn handle(
    front: Arc<Front>,
    recording: &Mutex<Recording>,
    request: Request<Body>,
) -> io::Result<Response<Body>> {
    let uri = request.uri().to_string();
    let headers = request.headers().clone();
    let call = match front.accept(request, PEER).await {
        (call, Ok(())) => Arc::new(call),
        (call, Err(error)) => return Ok(call.fail(error).await),
    };
    let response = match record_if_region_is_lost(recording, &call, &uri, &headers) {
        Some((_open, fault)) => match befall(&fault, call.clone().run())
            .await
            .map_err(io::Error::other)?
        {
            Ok(response) => response,
            Err(error) => call.fail(error.into()).await,
        },
        None => call.run().await,
    };
    recording.lock().note_activity();
    Ok(response)
}

/// A lost Region fails every request to its services, whether or not it needs a key.
fn record_if_region_is_lost<'a>(
    recording: &'a Mutex<Recording>,
    request: &meridian_services::Call,
    uri: &str,
    headers: &http::HeaderMap,
) -> Option<(OpenCall<'a>, CallFault)> {
    let region = match &recording.lock().scenario {
        Some(Scenario::RegionDown(it) | Scenario::RegionSilent(it))
            if request.regions().any(|region| region == it) =>
        {
            it.clone()
        }
        _ => return None,
    };
    let operation = format!("{}:{}", request.service(), request.operation());
    let content = [uri.as_bytes(), request.buffered_body()].concat();
    let call = Call::new(
        region,
        &operation,
        request.caller().unwrap_or_default(),
        &content,
    );
    let (open, fault) = OpenCall::admit(recording, call, headers);
    let fault = fault?;
    if let call_fault::Outcome::Error { code } = &fault.outcome {
        open.update(|call| call.outcome = Outcome::Error(code.to_owned()));
    }
    Some((open, fault))
}
