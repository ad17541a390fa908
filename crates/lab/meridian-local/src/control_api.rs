//! The HTTP control API of a local cluster, as `proto/control-api.yaml` describes it.
//!
//! The supervisor serves it, so no node has it. Each request calls the function of one `meridian`
//! command, and returns that command's JSON.

mod access;
mod routes;

use bytes::Bytes;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use kms_os::slots::{Slot, Slots};
use serde_json::json;
use std::{convert::Infallible, net::SocketAddr, sync::Arc, time::Duration};
use tokio::{net::TcpStream, time::timeout};
use tokio_util::task::AbortOnDropHandle;

pub use access::{Access, TOKEN_VARIABLE};

use crate::{
    commands::remote::{self, RemoteTarget},
    control,
    error::Error,
    layout::DataDir,
    ports,
    status::{self, NodeConnections},
};

const OPENAPI: &str = include_str!("../../../../proto/control-api.yaml");
const MAX_CONNECTIONS: usize = 64;
const MAX_BODY_BYTES: usize = 64 << 10;
const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// A response that is not a success.
#[derive(Debug)]
struct Rejection(StatusCode, String);

struct Api {
    dir: DataDir,
    access: Access,
    connections: NodeConnections,
}

/// Serves the API until the handle is dropped, and records its address and token in `dir`.
pub fn start(dir: &DataDir, address: SocketAddr) -> Result<AbortOnDropHandle<()>, Error> {
    let failed = |error| ports::cannot_listen(address, "the control API", &error);
    let listener = ports::listen(address).map_err(failed)?;
    let access = Access::issue(dir, listener.local_addr().map_err(failed)?)?;
    let api = Arc::new(Api {
        dir: dir.clone(),
        access,
        connections: NodeConnections::default(),
    });
    let handle = move |stream, _, slot| api.clone().serve(stream, slot);
    let serving = Slots::new(MAX_CONNECTIONS).serve(listener, handle);
    Ok(AbortOnDropHandle::new(tokio::spawn(serving)))
}

impl Api {
    async fn serve(self: Arc<Self>, stream: TcpStream, slot: Arc<Slot>) -> hyper::Result<()> {
        let service = service_fn(|request| async {
            let response = self.handle(request, &slot).await;
            Ok::<_, Infallible>(response.unwrap_or_else(Rejection::into_response))
        });
        let mut server = http1::Builder::new();
        // A connection that has shown the token keeps its slot, so it must not stay open idle.
        server
            .timer(TokioTimer::new())
            .header_read_timeout(READ_TIMEOUT)
            .keep_alive(false);
        server.serve_connection(TokioIo::new(stream), service).await
    }

    async fn handle(
        &self,
        request: Request<Incoming>,
        slot: &Slot,
    ) -> Result<Response<Full<Bytes>>, Rejection> {
        let (head, body) = request.into_parts();
        // Read first: closing a connection with unread data can discard the response.
        let body = timeout(READ_TIMEOUT, Limited::new(body, MAX_BODY_BYTES).collect()).await;
        self.access.check(&head.headers)?;
        slot.verified();
        let Ok(Ok(body)) = body else {
            let message = format!("the body is incomplete or longer than {MAX_BODY_BYTES} bytes");
            return Err(Rejection(StatusCode::PAYLOAD_TOO_LARGE, message));
        };
        if head.method == http::Method::GET && head.uri.path() == "/v1/openapi.yaml" {
            return Ok(respond(StatusCode::OK, "application/yaml", OPENAPI.into()));
        }
        let words = routes::command(&head.method, &head.uri, &body.to_bytes(), &self.dir.name())?;
        let result = if words == ["local", "status", "--"] {
            self.status().await
        } else {
            // The command runs to its end even if the client hangs up.
            let running = tokio::spawn(remote::run(RemoteTarget::Local(self.dir.clone()), words));
            let output = running.await.unwrap_or(Err(Error::Interrupted));
            output.map(|it| it.json)
        };
        match result {
            Ok(json) => {
                let body = json + "\n";
                Ok(respond(StatusCode::OK, "application/json", body.into()))
            }
            Err(Error::Usage(why)) => Err(Rejection(StatusCode::BAD_REQUEST, why)),
            Err(error) => Err(Rejection(StatusCode::CONFLICT, error.explain())),
        }
    }

    /// Clients poll it, and a command's thread could keep no connection to the nodes.
    async fn status(&self) -> Result<String, Error> {
        let report = control::report(&self.dir).await?;
        let status = status::collect(&self.dir, &report, &self.connections).await?;
        Ok(serde_json::to_string_pretty(&status).unwrap_or_default())
    }
}

impl Rejection {
    fn into_response(self) -> Response<Full<Bytes>> {
        let body = json!({ "error": self.1 }).to_string();
        let mut response = respond(self.0, "application/json", body.into());
        if self.0 == StatusCode::UNAUTHORIZED {
            let scheme = HeaderValue::from_static("Bearer");
            response
                .headers_mut()
                .insert(header::WWW_AUTHENTICATE, scheme);
        }
        response
    }
}

fn respond(status: StatusCode, content_type: &'static str, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let content_type = HeaderValue::from_static(content_type);
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}
