//! Another protocol on a port of its own, behind the same limits of connections, bodies and time.

use bytes::Bytes;
use http::{Request, Response, request::Parts};
use http_body_util::Full;
use hyper::body::Incoming;
use kms_types::RequestId;
use std::{sync::Arc, time::Duration};

use super::{
    Handled, TrustedProxies, body,
    budget::Budget,
    handler::{self, Client},
};
use crate::{Origin, Reply, TransportError};

/// What answers every request of a port.
pub trait Protocol: Send + Sync + 'static {
    /// The longest body that is read, in bytes.
    fn most_body_bytes(&self) -> usize;

    /// A fresh id for a request.
    fn request_id(&self) -> RequestId;

    /// Answers one request.
    fn answer<'a>(&'a self, request: Received<'a>) -> Reply<'a, Answered>;
}

/// A request that nobody has verified.
pub struct Received<'a> {
    /// Its head.
    pub head: &'a Parts,
    /// All of its body, or why that was not read.
    pub body: Result<&'a [u8], &'a TransportError>,
    /// Where it came from.
    pub origin: Origin,
}

/// The answer to a request.
pub struct Answered {
    /// What the client gets.
    pub response: Response<Bytes>,
    /// Whether it has proven who it is: its connection then makes room for no stranger.
    pub is_verified: bool,
}

pub(super) struct Context {
    pub(super) protocol: Arc<dyn Protocol>,
    pub(super) bodies: Budget,
    pub(super) body_timeout: Duration,
    pub(super) proxies: TrustedProxies,
}

pub(super) async fn handle(
    context: &Context,
    client: &Client,
    request: Request<Incoming>,
) -> Handled<Response<Full<Bytes>>> {
    let _under_way = client.slot.begin();
    let protocol = &context.protocol;
    let origin = handler::origin(&request, client, &context.proxies, protocol.request_id());
    let (head, body) = request.into_parts();
    let most = protocol.most_body_bytes();
    let body = body::read(
        &context.bodies,
        &client.slot,
        most,
        body,
        context.body_timeout,
    )
    .await?;
    let request = Received {
        head: &head,
        body: body.as_deref(),
        origin,
    };
    let answered = protocol.answer(request).await;
    if answered.is_verified {
        client.slot.verified();
    }
    let response = answered.response.map(Full::new);
    Ok(match body {
        Ok(_) => response,
        Err(_) => handler::closing(response, head.version),
    })
}
