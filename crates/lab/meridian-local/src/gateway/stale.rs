//! Marks the requests from which the `eventual-consistency` fault hides recent changes.

use bytes::Bytes;
use http::{Request, Response};
use kms_os::staleness::HEADER;
use kms_types::Region;

use super::{Gateway, pool::Pinned, route};
use crate::{call_fault::Asked, fault_meter::FaultMeter};

impl Gateway {
    /// Returns the request to send, and the fault that has selected it.
    pub(super) fn mark_stale(
        &self,
        mut request: Request<Bytes>,
        region: Option<&Region>,
    ) -> (Request<Bytes>, Option<FaultMeter>) {
        request.headers_mut().remove(HEADER);
        // A drill's checks would take a hidden change for a lost one.
        if !self.call_faults.hides_changes() || route::is_own_client(request.headers()) {
            return (request, None);
        }
        // The node counts the requests that miss a change, so one node must see them all.
        request.extensions_mut().insert(Pinned);
        let selected = self.call_faults.staleness(&Asked {
            service: None,
            operation: route::operation(request.headers()).unwrap_or_default(),
            region,
            caller: route::caller(request.headers(), request.uri()).as_deref(),
            body: request.body(),
        });
        let meter = selected.and_then(|(staleness, meter)| {
            let value = serde_json::to_string(&staleness).ok()?.parse().ok()?;
            request.headers_mut().insert(HEADER, value);
            Some(meter)
        });
        (request, meter)
    }
}

/// Counts a hit if the node says that the request has missed a change.
pub(super) fn count_hit<B>(meter: Option<FaultMeter>, response: Response<B>) -> Response<B> {
    if let Some(meter) = meter.filter(|_| response.headers().contains_key(HEADER)) {
        meter.hit();
    }
    response
}
