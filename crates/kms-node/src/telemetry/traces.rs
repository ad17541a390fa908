//! What single calls went through, for whoever follows a request through many systems: from the
//! caller's span and the SDK's request id to the entry of the log [OTLP; W3C:trace-context].
//!
//! Nothing waits for it: what nobody takes in time is dropped, and counted.

mod otlp;

use bytes::Bytes;
use http::{Request, header};
use http_body_util::Full;
use kms_client::{AwsEnvironment, ClientError, Endpoint, read_text};
use kms_engine::request_trace::RequestTrace;
use kms_http::TraceContext;
use kms_types::{NodeId, Region, RequestId};
use rand::random_bool;
use std::{io, time::Duration};
use tokio::{
    sync::mpsc::{self, error::TryRecvError},
    time::{Instant, sleep},
};

use crate::config::TracesConfig;

/// Calls that wait for the collector.
const MOST_WAITING: usize = 4096;
/// Calls in one request.
const BATCH: usize = 512;
/// What comes within it travels together.
const PAUSE: Duration = Duration::from_secs(1);
/// How often a collector that does not answer is named in the log.
const REMIND_EVERY: Duration = Duration::from_secs(60);

/// A call that has its answer.
#[derive(Debug)]
pub(crate) struct Traced {
    pub(crate) service: &'static str,
    pub(crate) operation: &'static str,
    pub(crate) request: RequestId,
    pub(crate) parent: Option<TraceContext>,
    pub(crate) error: Option<&'static str>,
    pub(crate) trace: RequestTrace,
    until: Instant,
}

/// Takes calls that are answered.
#[derive(Debug, Clone)]
pub(crate) struct Traces {
    waiting: mpsc::Sender<Traced>,
    share: f64,
}

/// Sends them on.
pub(crate) struct Exporter {
    waiting: mpsc::Receiver<Traced>,
    endpoint: Endpoint,
    region: Region,
    node: NodeId,
}

impl Traces {
    pub(crate) fn open(
        config: &TracesConfig,
        region: &Region,
        node: NodeId,
    ) -> Result<(Self, Exporter), ClientError> {
        let (sender, waiting) = mpsc::channel(MOST_WAITING);
        let exporter = Exporter {
            waiting,
            endpoint: Endpoint::parse(&config.to, &AwsEnvironment::default())?,
            region: region.clone(),
            node,
        };
        let traces = Self {
            waiting: sender,
            share: config.share,
        };
        Ok((traces, exporter))
    }

    /// Whoever began the trace has decided whether it is kept; of others some are.
    pub(crate) fn note(
        &self,
        call: (&'static str, &'static str),
        request: RequestId,
        parent: Option<TraceContext>,
        error: Option<&'static str>,
        trace: RequestTrace,
    ) {
        let is_kept = parent.map_or_else(|| random_bool(self.share), |parent| parent.is_sampled);
        let (service, operation) = call;
        if is_kept {
            // A collector that is slow or gone keeps no call waiting.
            let _ = self.waiting.try_send(Traced {
                service,
                operation,
                request,
                parent,
                error,
                trace,
                until: Instant::now(),
            });
        }
    }
}

impl Exporter {
    /// Runs until the last [`Traces`] is gone.
    pub(crate) async fn run(mut self) {
        let mut reminded = None;
        while let Some(first) = self.waiting.recv().await {
            sleep(PAUSE).await;
            let mut calls = vec![first];
            while calls.len() < BATCH {
                match self.waiting.try_recv() {
                    Ok(call) => calls.push(call),
                    Err(TryRecvError::Empty | TryRecvError::Disconnected) => break,
                }
            }
            let sent = self.send(&calls).await;
            let is_due = reminded.is_none_or(|at: Instant| at.elapsed() > REMIND_EVERY);
            if let Err(error) = sent
                && is_due
            {
                reminded = Some(Instant::now());
                tracing::warn!(
                    %error,
                    to = self.endpoint.authority(),
                    calls = calls.len(),
                    "traces of calls are lost"
                );
            }
        }
    }

    async fn send(&self, calls: &[Traced]) -> io::Result<()> {
        let body = otlp::request(calls, &self.region, self.node, otlp::Clocks::now());
        let path = self.endpoint.path().trim_end_matches('/');
        let request = Request::post(format!("{path}/v1/traces"))
            .header(header::HOST, self.endpoint.authority())
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(Bytes::from(body.to_string())))
            .map_err(io::Error::other)?;
        let answer = self.endpoint.exchange(request).await?;
        let status = answer.status();
        let text = read_text(answer).await?;
        match status.is_success() {
            true => Ok(()),
            false => Err(io::Error::other(format!("{status}: {text}"))),
        }
    }
}
