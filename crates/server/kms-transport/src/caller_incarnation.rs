//! Which incarnation of its Region a caller belongs to: a header of every call between nodes
//! (rules 12 and 13, docs/adr/0019-histories.md).
//!
//! A Region that lost everything begins again under its name, with node numbers, addresses and even
//! log ids that its earlier incarnation had. A node of that one, which was only cut off, may still
//! call its neighbours. Consensus knows terms and numbers alone and would take it for theirs.

use crate::caller_history::CallerHistory;
use kms_types::Incarnation;
use tonic::{
    Request, Status,
    body::Body,
    codegen::http,
    metadata::AsciiMetadataValue,
    service::{Interceptor, interceptor::InterceptedService},
    transport::Channel,
};

const HEADER: &str = "meridian-incarnation";

/// A connection that sends the header with every call.
pub(crate) type PeerChannel = InterceptedService<Channel, CallerIncarnation>;

/// What the header says. Calls to other Regions have none (the default): their messages carry it.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallerIncarnation {
    incarnation: Option<AsciiMetadataValue>,
    history: Option<CallerHistory>,
}

impl CallerIncarnation {
    pub(crate) fn of(incarnation: Incarnation) -> Self {
        // A UUID always fits a header. Without one the calls would be refused, not believed.
        Self {
            incarnation: incarnation.to_string().parse().ok(),
            history: None,
        }
    }

    /// Names the caller's history as well.
    pub(crate) fn with_history(self, history: CallerHistory) -> Self {
        Self {
            history: Some(history),
            ..self
        }
    }

    pub(crate) fn channel(&self, channel: Channel) -> PeerChannel {
        InterceptedService::new(channel, self.clone())
    }
}

impl Interceptor for CallerIncarnation {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(incarnation) = &self.incarnation {
            request.metadata_mut().insert(HEADER, incarnation.clone());
        }
        if let Some(history) = &self.history {
            history.add_to(&mut request)?;
        }
        Ok(request)
    }
}

/// Refuses a caller of another incarnation, and one that names none.
pub(crate) fn check(request: &http::Request<Body>, own: Incarnation) -> Result<(), Status> {
    let named = request
        .headers()
        .get(HEADER)
        .and_then(|value| value.to_str().ok()?.parse().ok());
    match named {
        Some(incarnation) if own == incarnation => Ok(()),
        Some(other) => Err(Status::permission_denied(format!(
            "the caller belongs to incarnation {other} of this Region, but this node belongs to \
             {own}: the Region was rebuilt"
        ))),
        None => Err(Status::permission_denied(
            "the caller did not send its incarnation",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incarnation(n: u8) -> Incarnation {
        Incarnation::from_random([n; 16])
    }

    fn request_with(caller: &mut CallerIncarnation) -> http::Request<Body> {
        let sent = caller.call(Request::new(())).unwrap();
        let mut request = http::Request::new(Body::empty());
        *request.headers_mut() = sent.metadata().clone().into_headers();
        request
    }

    #[test]
    fn a_caller_of_the_same_incarnation_is_accepted() {
        assert!(
            check(
                &request_with(&mut CallerIncarnation::of(incarnation(1))),
                incarnation(1)
            )
            .is_ok()
        );
    }

    #[test]
    fn another_incarnation_and_none_are_refused() {
        for mut caller in [
            CallerIncarnation::of(incarnation(2)),
            CallerIncarnation::default(),
        ] {
            let refused = check(&request_with(&mut caller), incarnation(1)).unwrap_err();
            assert_eq!(refused.code(), tonic::Code::PermissionDenied);
        }
    }
}
