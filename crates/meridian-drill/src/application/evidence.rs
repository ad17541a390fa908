//! Collects the requests of the user's programs from the gateway of a local cluster.

use kms_types::Region;
use meridian_local::{
    control,
    key_use::may_write,
    layout::{Cluster, DataDir},
    protocol::{Reply, Request},
    recording::{PAGE_SIZE, RecordedRequest, RecordingCommand},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{
    data::DataLedger,
    data_check,
    requests::{RegionLoss, RequestLog, RequestSource},
};
use crate::{ground::Ground, observer::Observer};

/// AWS's SDKs add this variable's value to the `User-Agent` of each request.
pub const APP_ID_VARIABLE: &str = "AWS_SDK_UA_APP_ID";
pub(super) const APPLICATION_ID: &str = "meridian-app";
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// What the gateway has shown of the user's programs.
#[derive(Debug, Clone, Default)]
pub struct GatewayEvidence {
    pub(super) requests: RequestLog,
    pub(super) data: DataLedger,
    pub(super) losses: Vec<RegionLoss>,
    /// Why some requests are missing.
    pub(super) gap: Option<String>,
    /// The end of the setup; absent without an application.
    pub(super) application_from_ms: Option<u64>,
    /// The end of each `run` step, by its app id.
    command_ends: BTreeMap<String, u64>,
    /// Whether other programs may use the cluster.
    is_shared: bool,
    has_marked_requests: bool,
}

/// The evidence while it grows.
#[derive(Clone, Default)]
pub struct SharedEvidence(Arc<Mutex<GatewayEvidence>>);

/// Owns the recording and the tasks that work on it.
pub struct EvidenceCollector {
    /// What it has collected.
    pub evidence: SharedEvidence,
    recording: Arc<RecordingHandle>,
    poller: AbortOnDropHandle<()>,
    checker: AbortOnDropHandle<()>,
}

struct RecordingHandle {
    dir: DataDir,
    id: u64,
    started_ms: u64,
    /// Held while a page is on its way, which would be lost if its task were aborted.
    turn: tokio::sync::Mutex<()>,
}

impl GatewayEvidence {
    /// Notes until when the requests with this app id are a runbook's. A process that outlives its
    /// command is taken for the restarted application.
    pub fn set_command_end(&mut self, app_id: &str, end_ms: u64) {
        self.command_ends.insert(app_id.to_owned(), end_ms);
    }

    /// Notes which Regions are unavailable, each with the start of its outage.
    pub fn set_lost(&mut self, lost: &BTreeMap<Region, u64>, regions: Vec<Region>, now_ms: u64) {
        let mut from_ms = lost.values().copied().max().unwrap_or(now_ms);
        let lost = BTreeSet::from_iter(lost.keys().cloned());
        if let Some(open) = self.losses.last_mut().filter(|it| it.to_ms == u64::MAX) {
            if open.lost == lost {
                return;
            }
            open.to_ms = now_ms;
            from_ms = now_ms;
        }
        let survivors = Vec::from_iter(regions.into_iter().filter(|it| !lost.contains(it)));
        if !lost.is_empty() && !survivors.is_empty() {
            self.losses.push(RegionLoss {
                lost,
                survivors,
                from_ms,
                to_ms: u64::MAX,
            });
        }
    }

    /// Whether a `run` step has changed something through the API.
    pub fn has_runbook_write(&self) -> bool {
        self.requests
            .of(RequestSource::Runbook)
            .any(|it| it.has_succeeded() && may_write(&it.target.operation))
    }

    pub(super) fn add(&mut self, request: RecordedRequest) {
        let source = self.attribute(&request);
        if !self.requests.add(source, &request) {
            self.gap = Some("there were more requests than a drill records".to_owned());
        }
        for used in request
            .uses
            .into_iter()
            .filter(|_| source != RequestSource::Other)
        {
            self.data.add(
                used,
                (source == RequestSource::Application).then_some(request.at_ms),
            );
        }
    }

    fn attribute(&mut self, request: &RecordedRequest) -> RequestSource {
        let app_id = request.app_id.as_deref().unwrap_or_default();
        match (self.command_ends.get(app_id), self.application_from_ms) {
            (Some(end_ms), _) if request.at_ms <= *end_ms => RequestSource::Runbook,
            // Without an application, only the runbook knows the drill's own cluster.
            (_, None) if !self.is_shared => RequestSource::Runbook,
            (_, None) => RequestSource::Other,
            (Some(_), _) => RequestSource::Application,
            _ if app_id == APPLICATION_ID => {
                // Until now, the application might have been one that sends no app id.
                if !std::mem::replace(&mut self.has_marked_requests, true) && self.is_shared {
                    self.requests.disown();
                    self.data.disown();
                }
                RequestSource::Application
            }
            (_, Some(from_ms)) if request.at_ms < from_ms => RequestSource::Setup,
            _ if self.is_shared && self.has_marked_requests => RequestSource::Other,
            _ => RequestSource::Application,
        }
    }
}

impl SharedEvidence {
    /// Gives access to it.
    pub fn lock(&self) -> MutexGuard<'_, GatewayEvidence> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl EvidenceCollector {
    /// Starts recording. An error says why the drill cannot see requests.
    pub async fn start(
        ground: &Ground,
        observer: &Observer,
        aws_rules: bool,
    ) -> Result<Self, String> {
        let dir = ground
            .dir()
            .map_err(|_| "a drill sees requests only on a local cluster")?;
        let mut recording = RecordingHandle {
            dir: dir.clone(),
            id: observer.began().as_millis(),
            started_ms: 0,
            turn: Default::default(),
        };
        let started = recording.send(RecordingCommand::Start { aws_rules }).await;
        started
            .map_err(|_| "the cluster does not record requests; restart it with this version")?;
        recording.started_ms = observer.now_ms();
        let recording = Arc::new(recording);
        let evidence = SharedEvidence::default();
        evidence.lock().is_shared = !ground.is_temporary();
        let poller = tokio::spawn(recording.clone().keep_collecting(evidence.clone()));
        let checker = tokio::spawn(data_check::keep_checking(dir.clone(), evidence.clone()));
        Ok(Self {
            evidence,
            recording,
            poller: AbortOnDropHandle::new(poller),
            checker: AbortOnDropHandle::new(checker),
        })
    }

    /// Ends the recording. With a cluster, it completes the checks that a short outage has left.
    pub async fn finish(self, cluster: Option<&Cluster>) -> GatewayEvidence {
        let _turn = self.recording.turn.lock().await;
        drop((self.poller, self.checker));
        // What is left after the limit is reported as unchecked.
        let _ = timeout(FINISH_TIMEOUT, async {
            self.recording.collect(&self.evidence).await;
            // The recording also expires by itself.
            let _ = self.recording.send(RecordingCommand::Stop).await;
            if let Some(cluster) = cluster.filter(|_| !self.evidence.lock().losses.is_empty()) {
                data_check::complete(cluster, &self.evidence).await;
            }
        })
        .await;
        std::mem::take(&mut self.evidence.lock())
    }
}

impl RecordingHandle {
    async fn send(&self, action: RecordingCommand) -> Result<Vec<RecordedRequest>, String> {
        match control::request(
            &self.dir,
            &Request::Record {
                id: self.id,
                action,
            },
        )
        .await
        {
            Ok(Reply::Recorded { requests }) => Ok(requests),
            Ok(_) => Err("the supervisor sent an unexpected reply".to_owned()),
            Err(error) => Err(error.explain()),
        }
    }

    async fn keep_collecting(self: Arc<Self>, evidence: SharedEvidence) {
        loop {
            sleep(POLL_INTERVAL).await;
            let _turn = self.turn.lock().await;
            self.collect(&evidence).await;
        }
    }

    async fn collect(&self, evidence: &SharedEvidence) {
        loop {
            let page = self.send(RecordingCommand::Collect).await;
            let mut evidence = evidence.lock();
            let page = page
                .map_err(|reason| evidence.gap = Some(reason))
                .unwrap_or_default();
            let is_last = page.len() < PAGE_SIZE;
            for mut request in page {
                request.at_ms += self.started_ms;
                evidence.add(request);
            }
            if is_last {
                return;
            }
        }
    }
}
