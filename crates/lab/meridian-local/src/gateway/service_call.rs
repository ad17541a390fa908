//! Takes one request for an emulated service through the faults in force and a drill's recording.

use bytes::Bytes;
use http::{Request, Response, header::AUTHORIZATION};
use http_body_util::BodyExt;
use kms_types::Region;
use meridian_services::{Body, Call, Error, Front, full, reject};
use std::sync::Arc;

use super::{
    Gateway,
    refusal::Refusal,
    strangers::{self, Client},
};
use crate::{
    call_fault::{Asked, CallFault, Disconnected, befall},
    recording::RequestTarget,
};

impl Gateway {
    pub(super) async fn handle_service(
        &self,
        front: &Arc<Front>,
        request: Request<Body>,
        client: Client,
    ) -> Result<Response<Body>, Disconnected> {
        let (head, body) = request.into_parts();
        let bodiless = Request::from_parts(head.clone(), Bytes::new());
        if let Some(refusal) = strangers::refusal(client, &bodiless) {
            let error = Error::api(403, "AccessDenied", refusal.to_string());
            return Ok(reject(&head, error));
        }
        // A drop-in adds a Region only when a key is needed there.
        let may_add =
            !front.is_drop_in() && client.is_near && head.headers.contains_key(AUTHORIZATION);
        if let Err(refusal) = self.add_regions(&bodiless, may_add).await {
            let error = Error::api(400, "InvalidRequest", refusal.to_string());
            return Ok(reject(&head, error));
        }
        let request = Request::from_parts(head, body);
        let (call, accepted) = front.clone().accept(request, client.peer()).await;
        let call = Arc::new(call);
        let outage = accepted.is_ok().then(|| self.outage_of(&call)).flatten();
        let target = || RequestTarget {
            service: call.service().to_owned(),
            operation: call.operation().to_owned(),
            region: outage.as_ref().map_or(call.region(), |it| it.0).clone(),
            key: call.resource(),
        };
        let pending = self.recorder.begin_other(target, call.caller(), &bodiless);
        if accepted.is_ok() {
            // The front does not see operators or direct requests to nodes. So if this is a reset,
            // it must reach the cluster, which checks for changes itself.
            front.note_change();
        }
        let response = match (accepted, outage) {
            (Err(error), _) => call.fail(error).await,
            (Ok(()), None) => call.clone().run().await,
            (Ok(()), Some((_, Some(fault)))) => match befall(&fault, call.clone().run()).await? {
                Ok(response) => response,
                Err(error) => call.fail(error.into()).await,
            },
            (Ok(()), Some((region, None))) => {
                let message = Refusal::NoNode(region.clone()).to_string();
                call.fail(Error::api(503, "ServiceUnavailable", message))
                    .await
            }
        };
        let Some(mut pending) = pending else {
            return Ok(response);
        };
        if !response.status().is_client_error() && !response.status().is_server_error() {
            pending.note_data(call.item_digests().await, call.copied_to().await);
            // An object may be of any size, and the recording needs nothing of it.
            pending.respond(http::StatusCode::OK, &[]);
            return Ok(response);
        }
        if response.status() == http::StatusCode::NOT_FOUND {
            pending.note_data(call.item_digests().await, None);
        }
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(|_| Disconnected)?.to_bytes();
        pending.respond(head.status, &body);
        Ok(Response::from_parts(head, full(body)))
    }

    /// Returns the Region in which the request fails, with the fault unless its nodes are down.
    fn outage_of<'a>(&self, call: &'a Call) -> Option<(&'a Region, Option<CallFault>)> {
        let own = self.call_faults.meet(&Asked {
            service: Some(call.service()),
            operation: call.operation(),
            region: Some(call.region()),
            caller: call.caller(),
            body: &[],
        });
        if own.is_some() {
            return Some((call.region(), own));
        }
        call.regions().find_map(|region| {
            let fault = self.shared_fault(region);
            (fault.is_some() || self.is_lost(region)).then_some((region, fault))
        })
    }

    /// Under AWS's rules, every service meets the faults of its Region as a whole.
    pub(super) fn shared_fault(&self, region: &Region) -> Option<CallFault> {
        // Without an operation or a caller, this meets no narrower fault.
        let whole = Asked {
            region: Some(region),
            ..Asked::default()
        };
        let is_shared = self.recorder.has_aws_rules();
        is_shared.then(|| self.call_faults.meet(&whole)).flatten()
    }

    /// Under AWS's rules, every service is down with the nodes of its Region.
    pub(super) fn is_lost(&self, region: &Region) -> bool {
        self.recorder.has_aws_rules() && self.pools().get(region).is_some_and(|it| it.is_down())
    }
}
