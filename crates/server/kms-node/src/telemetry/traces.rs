//! What single calls went through, for whoever follows a request through many systems: from the
//! caller's span and the SDK's request id to the entry of the log [OTLP; W3C:trace-context].
//!
//! Nothing waits for it: what nobody takes in time is dropped, and counted.

mod collector;
mod otlp;

use kms_engine::request_trace::RequestTrace;
use kms_http::TraceContext;
use kms_types::{NodeId, Region, RequestId};
use rand::random_bool;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout_at},
};

use self::collector::{Collector, SettingsError};
use crate::{
    config::TracesConfig,
    telemetry::{
        metrics::{Kind, Page, whole},
        task_alarms,
    },
};

/// Calls that wait for the collector.
const MOST_WAITING: usize = 4096;
/// Calls in one request.
const BATCH: usize = 512;
/// How long a batch that is not full waits for more calls.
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

impl Traced {
    fn span_count(&self) -> u64 {
        1 + self.trace.steps.iter().flatten().count() as u64
    }
}

/// The number of sampled spans with each outcome.
#[derive(Debug, Default)]
struct SpanCounts {
    exported: AtomicU64,
    queue_full: AtomicU64,
    failed: AtomicU64,
    rejected: AtomicU64,
}

/// Takes calls that are answered.
#[derive(Debug, Clone)]
pub(crate) struct Traces {
    waiting: mpsc::Sender<Traced>,
    share: f64,
    counts: Arc<SpanCounts>,
}

/// Sends them on.
pub(crate) struct Exporter {
    waiting: mpsc::Receiver<Traced>,
    collector: Collector,
    counts: Arc<SpanCounts>,
    region: Region,
    node: NodeId,
}

impl Traces {
    pub(crate) fn open(
        config: &TracesConfig,
        region: &Region,
        node: NodeId,
    ) -> Result<(Self, Exporter), SettingsError> {
        let (sender, waiting) = mpsc::channel(MOST_WAITING);
        let exporter = Exporter {
            waiting,
            collector: Collector::new(config)?,
            counts: Arc::default(),
            region: region.clone(),
            node,
        };
        let traces = Self {
            waiting: sender,
            share: config.share,
            counts: exporter.counts.clone(),
        };
        Ok((traces, exporter))
    }

    /// Returns the number of spans for each outcome.
    fn span_counts(&self) -> [(&'static str, u64); 4] {
        [
            ("exported", &self.counts.exported),
            ("queue_full", &self.counts.queue_full),
            ("failed", &self.counts.failed),
            ("rejected", &self.counts.rejected),
        ]
        .map(|(outcome, count)| (outcome, count.load(Relaxed)))
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        let name = "meridian_trace_spans_total";
        page.family(
            name,
            Kind::Counter,
            "Sampled spans; all but `exported` are lost.",
        );
        for (outcome, count) in self.span_counts() {
            page.sample(name, &[("outcome", outcome)], whole(count));
        }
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
            let queued = self.waiting.try_send(Traced {
                service,
                operation,
                request,
                parent,
                error,
                trace,
                until: Instant::now(),
            });
            if let Err(full) = queued {
                self.counts
                    .queue_full
                    .fetch_add(full.into_inner().span_count(), Relaxed);
            }
        }
    }
}

impl Exporter {
    /// Runs until the last [`Traces`] is gone.
    pub(crate) async fn run(mut self) {
        let mut reminded = None;
        while let Some(calls) = self.next_batch().await {
            let spans: u64 = calls.iter().map(Traced::span_count).sum();
            let body =
                otlp::request(&calls, &self.region, self.node, otlp::Clocks::now()).to_string();
            let exported = self.collector.export(body.into()).await;
            task_alarms::observe("export request traces", &exported);
            match exported {
                Ok(rejected) => {
                    let rejected = rejected.min(spans);
                    self.counts.rejected.fetch_add(rejected, Relaxed);
                    self.counts.exported.fetch_add(spans - rejected, Relaxed);
                }
                Err(error) => {
                    self.counts.failed.fetch_add(spans, Relaxed);
                    if reminded.is_none_or(|at: Instant| at.elapsed() > REMIND_EVERY) {
                        reminded = Some(Instant::now());
                        let to = self.collector.address();
                        tracing::warn!(%error, to, calls = calls.len(),
                            "cannot export request traces");
                    }
                }
            }
        }
    }

    /// Returns a batch as soon as it is full, or its first call has waited for [`PAUSE`].
    async fn next_batch(&mut self) -> Option<Vec<Traced>> {
        let mut calls = vec![self.waiting.recv().await?];
        let deadline = Instant::now() + PAUSE;
        while calls.len() < BATCH
            && let Ok(Some(call)) = timeout_at(deadline, self.waiting.recv()).await
        {
            calls.push(call);
        }
        Some(calls)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn full_batches_do_not_wait_and_an_overflow_is_counted() {
        let config = TracesConfig::new("http://127.0.0.1:1".into());
        let (traces, mut exporter) =
            Traces::open(&config, &"us-east-1".parse().unwrap(), 1).unwrap();
        for _ in 0..MOST_WAITING + 3 {
            let request = RequestId::from_random([0; 16]);
            traces.note(
                ("KMS", "Encrypt"),
                request,
                None,
                None,
                RequestTrace::begin(true),
            );
        }
        assert!(traces.span_counts().contains(&("queue_full", 3)));
        let start = Instant::now();
        for _ in 0..MOST_WAITING / BATCH {
            assert_eq!(exporter.next_batch().await.unwrap().len(), BATCH);
        }
        assert_eq!(
            Instant::now(),
            start,
            "the paused clock advances on any wait"
        );
    }
}
