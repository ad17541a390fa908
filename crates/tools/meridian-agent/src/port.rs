//! The port that programs call, over HTTP on the loopback address.

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use kms_client::Credentials;
use kms_http::ApiError;
use kms_os::{
    slots::{Slot, Slots},
    system::now,
};
use kms_types::{Operation, limits::MAX_REQUEST_BYTES};
use serde_json::json;
use std::{convert::Infallible, error::Error, sync::Arc, time::Duration};
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::{
    call::Call,
    callers::{self, Unknown},
    regions::{NoAnswer, Regions},
    upstream::{Endpoints, SigningTransport},
};

const MAX_CONNECTIONS: u64 = 16_384;
/// How long a request may take to arrive.
const ARRIVAL: Duration = Duration::from_secs(20);
/// How long a connection may rest between two requests.
const REST: Duration = Duration::from_secs(120);

/// What every call is answered with.
pub(crate) struct Agent {
    pub(crate) regions: Regions,
    pub(crate) endpoints: Endpoints,
    pub(crate) credentials: Credentials,
}

/// Raises the limit of open files and returns how many connections fit into it. Each may need two
/// more descriptors, for the intended Region and a fallback.
fn max_connections() -> usize {
    let descriptors = kms_os::platform::raise_open_file_limit(u64::MAX);
    (descriptors / 3).clamp(1, MAX_CONNECTIONS) as usize
}

/// Serves until the future is dropped.
pub(crate) async fn serve(agent: Agent, listener: TcpListener) {
    let agent = Arc::new(agent);
    let handle = |stream, _, slot| converse(agent.clone(), stream, slot);
    Slots::new(max_connections()).serve(listener, handle).await;
}

async fn converse(
    agent: Arc<Agent>,
    stream: TcpStream,
    slot: Arc<Slot>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let service = service_fn(move |request: Request<Incoming>| {
        let agent = agent.clone();
        let slot = slot.clone();
        async move { Ok::<_, Infallible>(agent.handle(request, &slot).await) }
    });
    let mut server = auto::Builder::new(TokioExecutor::new());
    server
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(REST)
        .title_case_headers(true);
    server.serve_connection(TokioIo::new(stream), service).await
}

impl Agent {
    async fn handle(&self, request: Request<Incoming>, slot: &Slot) -> Response<Full<Bytes>> {
        if request.method() == Method::GET && request.uri().path() == "/health" {
            return response(StatusCode::OK, json!({ "status": "ok" }).to_string().into());
        }
        let (head, body) = request.into_parts();
        let body = timeout(ARRIVAL, Limited::new(body, MAX_REQUEST_BYTES).collect()).await;
        let Ok(Ok(body)) = body else {
            let status = StatusCode::PAYLOAD_TOO_LARGE;
            let text = "the request is too large or incomplete";
            return refusal(status, "RequestEntityTooLargeException", text);
        };
        self.pass_on(&head, body.to_bytes(), slot).await
    }

    async fn pass_on(&self, head: &Parts, body: Bytes, slot: &Slot) -> Response<Full<Bytes>> {
        let time = now();
        let (keys, region) = match callers::verify(&self.credentials, head, &body, time).await {
            Ok(verified) => verified,
            Err(Unknown::Signature(error)) => {
                let error = ApiError::from(&error);
                let status = StatusCode::from_u16(error.status);
                return response(
                    status.unwrap_or(StatusCode::BAD_REQUEST),
                    error.body().into(),
                );
            }
            Err(error @ Unknown::Region) => {
                let status = StatusCode::BAD_REQUEST;
                return refusal(status, "InvalidSignatureException", &error.to_string());
            }
        };
        slot.verified();
        let Some(target) = head.headers.get("x-amz-target") else {
            return refusal(StatusCode::BAD_REQUEST, "UnknownOperationException", "");
        };
        let call = Call {
            // One that is newer than this program is passed on as it is.
            operation: operation(target),
            caller: keys.access_key_id.clone(),
            region,
            body,
        };
        let transport = SigningTransport {
            endpoints: self.endpoints.clone(),
            keys,
            target: target.clone(),
            user_agent: head.headers.get(header::USER_AGENT).cloned(),
            now: time,
        };
        match self.regions.answer(call, transport).await {
            Ok(answer) => passed_on(answer),
            Err(error @ NoAnswer::NotKnown(..)) => {
                let status = StatusCode::BAD_REQUEST;
                refusal(status, "InvalidSignatureException", &error.to_string())
            }
            // SDKs ask again.
            Err(error @ (NoAnswer::Unreachable(..) | NoAnswer::Unavailable(_))) => {
                let status = StatusCode::SERVICE_UNAVAILABLE;
                refusal(status, "ServiceUnavailableException", &error.to_string())
            }
        }
    }
}

fn operation(target: &HeaderValue) -> Option<Operation> {
    let target = target.to_str().ok()?;
    target.strip_prefix("TrentService.")?.parse().ok()
}

/// The answer as the Region gave it, without what was about the connection to it.
fn passed_on(answer: kms_client::Response) -> Response<Full<Bytes>> {
    let mut passed = response(answer.status, answer.body);
    for name in ["x-amzn-requestid", "content-type"] {
        if let Some(value) = answer.headers.get(name) {
            passed.headers_mut().insert(name, value.clone());
        }
    }
    passed
}

fn refusal(status: StatusCode, code: &str, message: &str) -> Response<Full<Bytes>> {
    let body = json!({ "__type": code, "message": message });
    response(status, body.to_string().into())
}

fn response(status: StatusCode, body: Bytes) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/x-amz-json-1.1"),
    );
    response
}
