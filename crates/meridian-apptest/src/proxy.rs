//! The endpoint that the program calls. It records KMS requests, injects the fault of the current
//! run, and forwards everything else to the cluster's gateway unchanged.

use bytes::Bytes;
use http::{Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo},
    server::conn::auto,
};
use kms_client::Endpoint;
use kms_os::error::FileError;
use kms_types::{Region, limits::MAX_REQUEST_BYTES};
use meridian_local::{
    call_fault::{Asked, CallFault, CallFaults, InjectedError, befall},
    credentials::SECRET_ACCESS_KEY,
    fault_meter::FaultMeter,
    gateway::signed_by,
};
use meridian_services::{Body, EmulatorUrl, Front, full, is_for_emulator};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::Ipv4Addr,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio::{net::TcpListener, task::JoinSet};

use crate::{
    scenario::Scenario,
    services::{self, ProxyLink},
    trace::{Call, Outcome, text},
};

/// The number of KMS requests at which a run is stopped.
pub(crate) const MAX_CALLS: usize = 100_000;

/// Everything that the proxy has seen since [`Proxy::begin`].
pub(crate) struct Recording {
    pub(crate) scenario: Option<Scenario>,
    pub(crate) started: Instant,
    pub(crate) calls: Vec<Call>,
    faults: CallFaults,
    /// When the last response was sent.
    pub(crate) last_response: Instant,
    /// The Regions that any request, of any service, was signed for or replicated a key to.
    pub(crate) regions: BTreeSet<Region>,
    /// Whether a request may have changed the cluster.
    pub(crate) has_written: bool,
}

/// The secret access key and the session token of an access key id.
pub(crate) type Secrets = BTreeMap<String, (String, String)>;

pub(crate) struct Shared {
    gateway: Mutex<Option<Endpoint>>,
    recording: Mutex<Arc<Mutex<Recording>>>,
    secrets: Mutex<Secrets>,
    front: Mutex<Option<Arc<Front>>>,
}

/// Serves on a loopback port until it is dropped.
pub(crate) struct Proxy {
    pub(crate) url: String,
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

impl Recording {
    fn new(scenario: Option<Scenario>) -> Self {
        let faults = CallFaults::default();
        for (id, fault) in (1..).zip(scenario.iter().flat_map(Scenario::faults)) {
            faults.add(fault, FaultMeter::new(id, id));
        }
        Self {
            scenario,
            started: Instant::now(),
            calls: Vec::new(),
            faults,
            last_response: Instant::now(),
            regions: BTreeSet::new(),
            has_written: false,
        }
    }

    /// Records the arrival of a request. Returns its index and its fault.
    pub(crate) fn admit(&mut self, call: Call) -> (usize, Option<CallFault>) {
        let fault = self.faults.meet(&Asked {
            operation: &call.operation,
            region: Some(&call.region),
            ..Asked::default()
        });
        self.has_written |= call.may_write();
        let index = self.calls.len();
        if index < MAX_CALLS {
            self.calls.push(call);
        }
        (index, fault)
    }
}

impl Proxy {
    pub(crate) async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let url = format!("http://{}", listener.local_addr()?);
        let shared = Arc::new(Shared {
            gateway: Mutex::default(),
            recording: Mutex::new(Arc::new(Mutex::new(Recording::new(None)))),
            secrets: Mutex::default(),
            front: Mutex::default(),
        });
        let mut server = JoinSet::new();
        server.spawn(accept(listener, shared.clone()));
        Ok(Self {
            url,
            shared,
            tasks: server,
        })
    }

    pub(crate) fn forward_to(&self, gateway: Endpoint) {
        *lock(&self.shared.gateway) = Some(gateway);
    }

    /// Starts forwarding the other AWS services to an emulator.
    pub(crate) fn open_services(
        &mut self,
        url: EmulatorUrl,
        directory: &Path,
        default_region: Region,
    ) -> Result<(), FileError> {
        let link = Box::new(ProxyLink(Arc::downgrade(&self.shared)));
        let front = Front::open(url, directory, link, SECRET_ACCESS_KEY, default_region)?;
        self.tasks.spawn(front.clone().run_background());
        *lock(&self.shared.front) = Some(front);
        Ok(())
    }

    /// Counts the requests that reached the emulator without a check, by operation.
    pub(crate) fn unchecked_requests(&self) -> BTreeMap<String, u64> {
        lock(&self.shared.front)
            .as_ref()
            .map(|front| front.report().unchecked)
            .unwrap_or_default()
    }

    /// Starts a new recording, with the fault of `scenario`. Requests that are still under way
    /// stay in the previous one.
    pub(crate) fn begin(&self, scenario: Option<&Scenario>) -> Arc<Mutex<Recording>> {
        // A data key cached in an earlier run would hide the fault of this one.
        if let Some(front) = &*lock(&self.shared.front) {
            front.clear_caches();
        }
        let recording = Arc::new(Mutex::new(Recording::new(scenario.cloned())));
        *lock(&self.shared.recording) = recording.clone();
        recording
    }

    /// Returns the credentials that IAM and STS of the test's cluster have issued.
    pub(crate) fn secrets(&self) -> Secrets {
        lock(&self.shared.secrets).clone()
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        let Ok((stream, _)) = listener.accept().await else {
            // Usually for lack of file descriptors, which ending connections will free.
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let shared = shared.clone();
        connections.spawn(async move {
            let _ = stream.set_nodelay(true);
            let service = service_fn(|request| shared.clone().handle(request));
            let server = auto::Builder::new(TokioExecutor::new());
            // The error of a lost response ends up here, and closes the connection.
            let _ = server.serve_connection(TokioIo::new(stream), service).await;
        });
    }
}

impl Shared {
    async fn handle(self: Arc<Self>, request: Request<Incoming>) -> io::Result<Response<Body>> {
        let (head, body) = request.into_parts();
        let front = lock(&self.front).clone();
        if let Some(front) = front.filter(|_| is_for_emulator(&head)) {
            let recording = lock(&self.recording).clone();
            return services::handle(front, &recording, Request::from_parts(head, body)).await;
        }
        let body = Limited::new(body, MAX_REQUEST_BYTES).collect().await;
        let request = Request::from_parts(head, body.map_err(io::Error::other)?.to_bytes());
        Ok(self.record_and_forward(request).await?.map(full))
    }

    pub(crate) async fn record_and_forward(
        &self,
        request: Request<Bytes>,
    ) -> io::Result<Response<Bytes>> {
        let recording = lock(&self.recording).clone();
        let signer = signed_by(&request);
        let target = request
            .headers()
            .get("x-amz-target")
            .and_then(|value| value.to_str().ok());
        let operation = target.and_then(|target| target.strip_prefix("TrentService."));
        lock(&recording)
            .regions
            .extend(signer.iter().map(|(_, region)| region.clone()));
        let Some((operation, (caller, region))) = operation.zip(signer) else {
            let is_read = |pair: &[u8]| {
                [&b"Action=Get"[..], b"Action=List", b"Action=AssumeRole"]
                    .iter()
                    .any(|start| pair.starts_with(start))
            };
            // Other paths only verify signatures.
            lock(&recording).has_written |= request.uri().path() == "/"
                && !request.body().split(|byte| *byte == b'&').any(is_read);
            let response = self.forward(request).await?;
            lock(&self.secrets).extend(issued_credentials(response.body()));
            return Ok(response);
        };
        if operation == "ReplicateKey" {
            let input: Value = serde_json::from_slice(request.body()).unwrap_or_default();
            let replica = text(&input, "/ReplicaRegion").and_then(|name| name.parse().ok());
            lock(&recording).regions.extend::<Option<Region>>(replica);
        }
        let (index, fault) = {
            let mut recording = lock(&recording);
            let at = recording.started.elapsed();
            recording.admit(Call::new(at, region, operation, &caller, request.body()))
        };
        // What a request has created is noted even if its response is lost.
        let forwarded = async {
            let response = self.forward(request).await?;
            if let Some(call) = lock(&recording)
                .calls
                .get_mut(index)
                .filter(|_| response.status().is_success())
            {
                call.note_result(&serde_json::from_slice(response.body()).unwrap_or_default());
            }
            Ok(response)
        };
        let result = match &fault {
            Some(fault) => befall(fault, forwarded).await,
            None => Ok(Ok(forwarded.await)),
        };
        let mut recording = lock(&recording);
        recording.last_response = Instant::now();
        let response = result
            .map_err(io::Error::other)?
            .unwrap_or_else(error_response)?;
        if let Some(call) = recording.calls.get_mut(index) {
            call.outcome = match response.status() {
                status if status.is_success() => Outcome::Success,
                status => {
                    let output = serde_json::from_slice(response.body()).unwrap_or_default();
                    Outcome::Error(text(&output, "/__type").unwrap_or_else(|| status.to_string()))
                }
            };
        }
        Ok(response)
    }

    async fn forward(&self, mut request: Request<Bytes>) -> io::Result<Response<Bytes>> {
        let gateway = lock(&self.gateway)
            .clone()
            .ok_or(io::ErrorKind::NotConnected)?;
        // The signature covers the host, which HTTP/2 sends in the URI.
        if let Some(host) = request
            .uri()
            .authority()
            .and_then(|host| host.as_str().parse().ok())
        {
            request.headers_mut().insert(header::HOST, host);
        }
        request.headers_mut().remove(header::TRANSFER_ENCODING);
        *request.version_mut() = http::Version::HTTP_11;
        let (mut head, body) = gateway.exchange(request.map(Full::new)).await?.into_parts();
        head.headers.remove(header::TRANSFER_ENCODING);
        let body = body.collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body.to_bytes()))
    }
}

fn error_response(error: InjectedError<'_>) -> io::Result<Response<Bytes>> {
    let body = json!({ "__type": error.code, "message": error.message });
    let response = Response::builder()
        .status(error.status)
        .header(header::CONTENT_TYPE, "application/x-amz-json-1.1");
    response
        .body(body.to_string().into())
        .map_err(io::Error::other)
}

/// Reads the access key from a response of CreateAccessKey, AssumeRole and the like.
fn issued_credentials(response: &[u8]) -> Option<(String, (String, String))> {
    let document = roxmltree::Document::parse(str::from_utf8(response).ok()?).ok()?;
    let member = |name: &str| {
        let node = document
            .descendants()
            .find(|node| node.has_tag_name(name))?;
        node.text().map(str::to_owned)
    };
    let secrets = (
        member("SecretAccessKey")?,
        member("SessionToken").unwrap_or_default(),
    );
    Some((member("AccessKeyId")?, secrets))
}
