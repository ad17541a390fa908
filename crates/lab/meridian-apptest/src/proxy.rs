//! The endpoint that the program calls. It records KMS requests, injects the fault of the current
//! run, and forwards everything else to the cluster's gateway.

pub(crate) mod pages;
pub(crate) mod rare;
pub(crate) mod recording;

use bytes::Bytes;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use kms_client::Endpoint;
use kms_os::{error::FileError, slots::Slots, staleness};
use kms_types::{Region, limits::MAX_REQUEST_BYTES};
use meridian_local::{
    call_fault::{InjectedError, befall},
    gateway::signed_by,
    key_use::CallerId,
    layout::DataDir,
};
use meridian_services::{
    Body, Destination, Front, FrontSettings, Leniency, Placeholders, check_drop_in, full,
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io,
    net::Ipv4Addr,
    path::Path,
    sync::{Arc, OnceLock},
};
use tokio::{net::TcpListener, task::JoinSet};

use crate::{
    scenario::Scenario,
    services::{self, ProxyLink},
    trace::{Call, Outcome, text},
};
use rare::{PreparedResponse, RareResponse};
use recording::{OpenCall, Recording};

/// Returns the number of KMS requests so far, from which the pytest plugin learns who makes them.
const COUNT_PATH: &str = "/_meridian/requests";

pub(crate) struct Shared {
    /// Applied here, and not by the gateway, because the recording needs the real caller.
    placeholders: OnceLock<Placeholders>,
    gateway: Mutex<Option<Endpoint>>,
    recording: Mutex<Arc<Mutex<Recording>>>,
    front: Mutex<Option<Arc<Front>>>,
}

/// Serves on a loopback port until it is dropped.
pub(crate) struct Proxy {
    pub(crate) url: String,
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
    /// For the next recording.
    prepared: Option<PreparedResponse>,
}

impl Proxy {
    pub(crate) async fn start(port: u16) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        let url = format!("http://{}", listener.local_addr()?);
        let shared = Arc::new(Shared {
            placeholders: OnceLock::new(),
            gateway: Mutex::default(),
            recording: Mutex::new(Arc::new(Mutex::new(Recording::new(None)))),
            front: Mutex::default(),
        });
        let mut server = JoinSet::new();
        server.spawn(accept(listener, shared.clone()));
        Ok(Self {
            url,
            shared,
            tasks: server,
            prepared: None,
        })
    }

    /// Frees the port.
    pub(crate) async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }

    pub(crate) fn forward_to(&self, gateway: Endpoint) {
        *self.shared.gateway.lock() = Some(gateway);
    }

    pub(crate) fn accept_placeholders(&self, placeholders: Placeholders) {
        self.shared.placeholders.get_or_init(|| placeholders);
    }

    /// Starts forwarding the other AWS services to an emulator.
    pub(crate) fn open_services(
        &mut self,
        settings: FrontSettings,
        directory: &Path,
        cluster: DataDir,
    ) -> Result<(), FileError> {
        let link = Box::new(ProxyLink {
            proxy: Arc::downgrade(&self.shared),
            cluster,
        });
        let front = Front::open(settings, directory, link)?;
        self.tasks.spawn(front.clone().run_background());
        *self.shared.front.lock() = Some(front);
        Ok(())
    }

    /// Returns the front, under `--drop-in`.
    pub(crate) fn drop_in(&self) -> Option<Arc<Front>> {
        self.shared
            .front
            .lock()
            .clone()
            .filter(|front| front.is_drop_in())
    }

    /// Counts the requests that reached the emulator without a check, by operation.
    pub(crate) fn unchecked_requests(&self) -> BTreeMap<String, u64> {
        self.shared
            .front
            .lock()
            .as_ref()
            .map(|front| front.report().unchecked)
            .unwrap_or_default()
    }

    /// Searches for a rare response to a call that the next run is expected to repeat. If there is
    /// none, as when its signature has expired, that run searches while the program waits.
    pub(crate) async fn prepare(&mut self, rare: RareResponse, call: &Call) {
        if let Some(request) = call.request.as_deref()
            && let Ok((response, true)) =
                rare::draw(Some(rare), call, || self.shared.forward(request.clone())).await
        {
            self.prepared = Some(PreparedResponse {
                fingerprint: call.fingerprint,
                response,
            });
        }
    }

    /// Starts a new recording, with the fault of `scenario`. Requests that are still under way
    /// stay in the previous one.
    pub(crate) fn begin(&mut self, scenario: Option<&Scenario>) -> Arc<Mutex<Recording>> {
        // A data key cached in an earlier run would hide the fault of this one.
        if let Some(front) = &*self.shared.front.lock() {
            front.clear_caches();
        }
        let recording = Arc::new(Mutex::new(Recording::new(scenario.cloned())));
        recording.lock().prepared = self.prepared.take();
        *self.shared.recording.lock() = recording.clone();
        recording
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let serving = Slots::unlimited().serve(listener, |stream, _, slot| {
        // A connection closed to make room would be a fault that the test has not ordered.
        slot.verified();
        let shared = shared.clone();
        async move {
            let service = service_fn(|request| shared.clone().handle(request));
            let server = auto::Builder::new(TokioExecutor::new());
            // The error of a lost response ends up here, and closes the connection.
            server.serve_connection(TokioIo::new(stream), service).await
        }
    });
    serving.await;
}

impl Shared {
    async fn handle(self: Arc<Self>, request: Request<Incoming>) -> io::Result<Response<Body>> {
        let (destination, request) = Destination::of(request).await;
        let (mut head, body) = request.into_parts();
        let recording = self.recording.lock().clone();
        if head.uri.path() == COUNT_PATH {
            return Ok(Response::new(full(Bytes::from(
                recording.lock().calls.len().to_string(),
            ))));
        }
        let front = self.front.lock().clone();
        if let Some(front) = front.clone().filter(|_| destination.is_for_emulator) {
            return services::handle(front, &recording, Request::from_parts(head, body)).await;
        }
        let body = Limited::new(body, MAX_REQUEST_BYTES).collect().await;
        // The signature covers the host, which HTTP/2 sends in the URI.
        if let Some(host) = head
            .uri
            .authority()
            .and_then(|host| host.as_str().parse().ok())
        {
            head.headers.insert(header::HOST, host);
        }
        let body = body.map_err(io::Error::other)?.to_bytes();
        let placeholders = self.placeholders.get().ok_or(io::ErrorKind::NotConnected)?;
        if placeholders.leniency != Leniency::Signed
            && let Err(error) = check_drop_in(&head, &body, false)
        {
            return Ok(meridian_services::error_response(&head, error).map(full));
        }
        let request = placeholders.replace(head, body).map_err(io::Error::other)?;
        let shared = &*self;
        let response = match front {
            Some(front) => {
                front
                    .relay(
                        request,
                        services::PEER,
                        Box::new(move |it| Box::pin(shared.record_and_forward(it))),
                    )
                    .await?
            }
            None => self.record_and_forward(request).await?,
        };
        Ok(response.map(full))
    }

    pub(crate) fn note_reset(&self) {
        self.recording.lock().lock().has_reset = true;
    }

    /// Forwards a request of the front's own, which is not one of the program's.
    pub(crate) async fn forward_own(&self, request: Request<Bytes>) -> io::Result<Response<Bytes>> {
        let response = self.forward(request).await?;
        self.recording.lock().lock().has_written |= response.status().is_success();
        Ok(response)
    }

    pub(crate) async fn record_and_forward(
        &self,
        request: Request<Bytes>,
    ) -> io::Result<Response<Bytes>> {
        let recording = self.recording.lock().clone();
        let signer = signed_by(&request);
        let target = request
            .headers()
            .get("x-amz-target")
            .and_then(|value| value.to_str().ok());
        let operation = target.and_then(|target| target.strip_prefix("TrentService."));
        recording
            .lock()
            .regions
            .extend(signer.iter().map(|(_, region)| region.clone()));
        let Some((operation, (caller, region))) = operation.zip(signer) else {
            return self.forward_identity_request(&recording, request).await;
        };
        if operation == "ReplicateKey" {
            let replica =
                text(&parse(request.body()), "/ReplicaRegion").and_then(|name| name.parse().ok());
            recording.lock().regions.extend::<Option<Region>>(replica);
        }
        let mut call = Call::new(region, operation, &caller, request.body());
        call.session_token = CallerId::of(caller, &request).session_token;
        call.request = recording
            .lock()
            .is_worth_keeping(&call)
            .then(|| Box::new(request.clone()));
        let (open, fault) = OpenCall::admit(&recording, call.clone(), request.headers());
        let forwarded = self.carry_out(&recording, &open, &call, request);
        let result = match &fault {
            Some(fault) => {
                open.mark_failure().await;
                befall(fault, forwarded).await
            }
            None => Ok(Ok(forwarded.await)),
        };
        let response = result
            .map_err(io::Error::other)?
            .unwrap_or_else(error_response)?;
        let outcome = match response.status() {
            status if status.is_success() => Outcome::Success,
            status => {
                open.mark_failure().await;
                Outcome::Error(
                    text(&parse(response.body()), "/__type").unwrap_or_else(|| status.to_string()),
                )
            }
        };
        open.update(|call| call.outcome = outcome);
        Ok(response)
    }

    /// Gets KMS's response, in the form that the run asks for.
    async fn carry_out(
        &self,
        recording: &Mutex<Recording>,
        open: &OpenCall<'_>,
        call: &Call,
        request: Request<Bytes>,
    ) -> io::Result<Response<Bytes>> {
        let input = parse(request.body());
        if let Some(page) = pages::next_page(&mut recording.lock(), open.index, &input) {
            return json_response(StatusCode::OK, &page);
        }
        recording.lock().has_written |= call.may_write();
        let rare = recording.lock().wanted_rarity(open.index, call);
        let prepared = recording
            .lock()
            .prepared
            .take_if(|it| it.fingerprint == call.fingerprint);
        let (mut response, is_rare) = match prepared {
            Some(prepared) => (prepared.response, true),
            None => rare::draw(rare, call, || self.forward(request.clone())).await?,
        };
        let is_stale = response.headers().contains_key(staleness::HEADER);
        open.update(|call| call.is_faulted |= is_rare || is_stale);
        if response.status().is_success() {
            let output = parse(response.body());
            // Noted here, because the response may yet be lost.
            open.update(|call| call.note_result(&output));
            if let Some(page) = pages::first_page(&mut recording.lock(), open.index, &input, output)
            {
                response = json_response(StatusCode::OK, &page)?;
            }
        }
        Ok(response)
    }

    /// Forwards a request for IAM, STS or CloudTrail. It is recorded only if it was stale.
    async fn forward_identity_request(
        &self,
        recording: &Mutex<Recording>,
        request: Request<Bytes>,
    ) -> io::Result<Response<Bytes>> {
        let form = String::from_utf8_lossy(request.body());
        let action = form
            .split('&')
            .find_map(|pair| pair.strip_prefix("Action="))
            .unwrap_or_default();
        let is_read = ["Get", "List", "AssumeRole"]
            .iter()
            .any(|start| action.starts_with(start));
        // Other paths only verify signatures.
        recording.lock().has_written |= request.uri().path() == "/" && !is_read;
        let call =
            signed_by(&request).map(|(caller, region)| Call::new(region, action, &caller, &[]));
        let response = self.forward(request).await?;
        recording.lock().note_activity();
        if let Some(call) = call.filter(|_| response.headers().contains_key(staleness::HEADER)) {
            let outcome = Outcome::Error(response.status().to_string());
            let call = Call {
                is_faulted: true,
                outcome,
                ..call
            };
            drop(OpenCall::admit(recording, call, response.headers()));
        }
        Ok(response)
    }

    async fn forward(&self, mut request: Request<Bytes>) -> io::Result<Response<Bytes>> {
        let gateway = self
            .gateway
            .lock()
            .clone()
            .ok_or(io::ErrorKind::NotConnected)?;
        request.headers_mut().remove(header::TRANSFER_ENCODING);
        *request.version_mut() = http::Version::HTTP_11;
        let (mut head, body) = gateway.exchange(request.map(Full::new)).await?.into_parts();
        head.headers.remove(header::TRANSFER_ENCODING);
        let body = body.collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

fn parse(body: &[u8]) -> Value {
    serde_json::from_slice(body).unwrap_or_default()
}

fn error_response(error: InjectedError<'_>) -> io::Result<Response<Bytes>> {
    let message = error.message.replace("local fail-calls", "test");
    json_response(
        error.status,
        &json!({ "__type": error.code, "message": message }),
    )
}

fn json_response(status: StatusCode, body: &Value) -> io::Result<Response<Bytes>> {
    let response = Response::builder()
        .status(status)
        .header(header::CONTENT_TYPE, "application/x-amz-json-1.1");
    response
        .body(body.to_string().into())
        .map_err(io::Error::other)
}
