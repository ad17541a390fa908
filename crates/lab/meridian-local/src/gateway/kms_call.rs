//! Takes one KMS request through the faults in force and into the list of calls.

use bytes::Bytes;
use http::{Request, Response, header::USER_AGENT};
use http_body_util::{BodyExt, Either, Full};
use kms_types::Region;

use super::{
    Gateway,
    emulation::FaultRegion,
    pool::RegionPool,
    refusal::{Body, answer_with},
    route, stale,
};
use crate::{
    call_fault::{Asked, Disconnected, befall},
    recording::PendingRequest,
    seen_calls::{SeenCall, TEST_PROCESS_HEADER},
};

impl Gateway {
    /// Sends a request to its Region. Only KMS requests are failed and listed.
    pub(super) async fn forward(
        &self,
        request: Request<Bytes>,
        region: &Region,
        pool: &RegionPool,
    ) -> Result<Response<Body>, Disconnected> {
        let Some(operation) = route::operation(request.headers()) else {
            return Ok(self.deliver(request, region, pool).await);
        };
        let caller = route::caller(request.headers(), request.uri());
        let operation = &operation.to_owned();
        // Before the faults, which select keys by their ids.
        let request = match self.emulation.get() {
            Some(emulation) => Box::pin(emulation.translate(request, region, pool)).await,
            None => request,
        };
        let fault = self.call_faults.meet(&Asked {
            service: None,
            operation,
            region: Some(
                request
                    .extensions()
                    .get::<FaultRegion>()
                    .map_or(region, |it| &it.0),
            ),
            caller: caller.as_deref(),
            body: request.body(),
        });
        let user_agent = request.headers().get(USER_AGENT);
        let user_agent = user_agent
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        let pending = (!route::is_own_client(request.headers())).then(|| {
            let caller = caller.unwrap_or_default();
            let mut call = SeenCall::new(region, operation, &caller, user_agent, request.body());
            call.fault = fault.as_ref().map(|fault| fault.outcome.to_string());
            let is_marked = request.headers().contains_key(TEST_PROCESS_HEADER);
            self.seen_calls.begin(call, is_marked)
        });
        let sent = self.deliver(request, region, pool);
        let response = match &fault {
            Some(fault) => befall(fault, sent)
                .await?
                .unwrap_or_else(|error| answer_with(error.status, error.code, error.message)),
            None => sent.await,
        };
        let Some(mut pending) = pending else {
            return Ok(response);
        };
        if response.headers().contains_key(kms_os::staleness::HEADER) {
            pending.call.fault = Some("eventual consistency".to_owned());
        }
        if response.status().is_success() {
            pending.call.status = Some(response.status().as_u16());
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        let body = body.collect().await.map_err(|_| Disconnected)?.to_bytes();
        pending.call.status = Some(head.status.as_u16());
        pending.call.error = error_code(&body);
        Ok(Response::from_parts(head, Either::Right(Full::new(body))))
    }

    async fn deliver(
        &self,
        request: Request<Bytes>,
        region: &Region,
        pool: &RegionPool,
    ) -> Response<Body> {
        let operation = route::operation(request.headers()).unwrap_or_default();
        let alias_change = operation.ends_with("Alias").then(|| request.body().clone());
        let (request, meter) = self.mark_stale(request, Some(region));
        let response = match self.emulation.get() {
            Some(emulation) => Box::pin(self.send_emulated(emulation, request, region, pool)).await,
            None => pool.send(request.map(Full::new)).await,
        };
        if let Some(body) = alias_change.filter(|_| response.status().is_success()) {
            self.call_faults.change_alias(region, &body);
        }
        stale::count_hit(meter, response)
    }
}

/// Shows the response to a drill's recording, if there is one.
pub(super) async fn recorded(
    pending: Option<PendingRequest<'_>>,
    response: Response<Body>,
) -> Result<Response<Body>, Disconnected> {
    let Some(pending) = pending else {
        return Ok(response);
    };
    let (mut head, body) = response.into_parts();
    let mut body = body.collect().await.map_err(|_| Disconnected)?.to_bytes();
    if let Some(shortened) = pending.shortened_session(&body) {
        head.headers.remove(http::header::CONTENT_LENGTH);
        body = shortened.into();
    }
    pending.respond(head.status, &body);
    Ok(Response::from_parts(head, Either::Right(Full::new(body))))
}

fn error_code(body: &[u8]) -> Option<String> {
    let error: serde_json::Value = serde_json::from_slice(body).ok()?;
    error.get("__type")?.as_str().map(str::to_owned)
}
