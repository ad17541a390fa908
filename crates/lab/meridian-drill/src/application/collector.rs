//! Collects the requests of the user's programs from the gateway of a local cluster.

use kms_admin::operator::Operator;
use meridian_local::{
    control,
    layout::{Cluster, DataDir},
    operator::LocalOperator,
    protocol::{Reply, Request},
    recording::{PAGE_SIZE, RecordedRequest, RecordingCommand},
};
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::{
    data_check::SharedChecker,
    evidence::{GatewayEvidence, SharedEvidence},
};
use crate::{ground::Ground, observer::Observer};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const MAX_STARTS: usize = 10;
/// Well below the pause between two probes.
const GOOD_ROUND_TRIP_MS: u64 = 20;
const FINISH_TIMEOUT: Duration = Duration::from_secs(60);

/// Owns the recording and the tasks that work on it.
pub struct EvidenceCollector {
    /// What it has collected.
    pub evidence: SharedEvidence,
    recording: Arc<RecordingHandle>,
    data: SharedChecker,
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
        let evidence = SharedEvidence::default();
        // The round trip limits how exact the requests' times are, and a busy machine stretches it.
        for _ in 0..MAX_STARTS {
            let asked_ms = observer.now_ms();
            recording
                .send(RecordingCommand::Start { aws_rules })
                .await?;
            recording.started_ms = observer.now_ms();
            evidence.lock().max_delay_ms = recording.started_ms - asked_ms + 1;
            if recording.started_ms - asked_ms < GOOD_ROUND_TRIP_MS {
                break;
            }
        }
        let recording = Arc::new(recording);
        evidence.lock().is_shared = !ground.is_temporary();
        let report = control::report(dir).await.map_err(|it| it.explain())?;
        let counts = report.services.map(|it| it.replication_failures);
        evidence.lock().replication_counts = counts.unwrap_or_default();
        let poller = tokio::spawn(recording.clone().keep_collecting(evidence.clone()));
        let operator = Operator::of_cluster(dir)
            .map_err(|_| "the cluster's operator certificate cannot be read")?;
        let data = SharedChecker::new(operator, evidence.clone());
        let checker = tokio::spawn(data.clone().keep_checking(dir.clone()));
        Ok(Self {
            evidence,
            recording,
            data,
            poller: AbortOnDropHandle::new(poller),
            checker: AbortOnDropHandle::new(checker),
        })
    }

    /// Has STS state an early expiration for later sessions, apart from those of one access key.
    pub(super) async fn shorten_sessions(&self, except: Option<String>) -> Result<(), String> {
        let command = RecordingCommand::ShortenSessions { except };
        self.recording.send(command).await.map(drop)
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
            let has_work =
                |it: &GatewayEvidence| !it.losses.is_empty() || !it.identities.unnamed.is_empty();
            if let Some(cluster) = cluster.filter(|_| has_work(&self.evidence.lock())) {
                self.data.complete(cluster).await;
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
