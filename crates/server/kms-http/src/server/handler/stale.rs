//! Reads and writes the header of simulated eventual consistency.

use http::{HeaderMap, HeaderValue, Response};
use kms_os::staleness::HEADER;
use std::sync::{Arc, OnceLock};

use crate::StaleMark;

pub(super) fn mark(headers: &HeaderMap) -> Option<Arc<StaleMark>> {
    Some(Arc::new(StaleMark {
        staleness: serde_json::from_slice(headers.get(HEADER)?.as_bytes()).ok()?,
        hit: OnceLock::new(),
    }))
}

pub(super) fn report<B>(mark: Option<Arc<StaleMark>>, mut response: Response<B>) -> Response<B> {
    if mark.is_some_and(|mark| mark.hit.get().is_some()) {
        response
            .headers_mut()
            .insert(HEADER, HeaderValue::from_static("hit"));
    }
    response
}
