//! Decides whether an empty node may found its Region (invariant A5).
//!
//! An unmounted volume looks like a first start. Founding therefore needs `meridian region found`,
//! or `bootstrap = true` in test mode, and no evidence of an earlier history. Admission has asked
//! the Region's own nodes before the checks here run.

use futures::future::{join_all, try_join_all};
use kms_engine::group::{AdmissionPhase, FoundingGate, Group};
use kms_transport::{TonicRegionLink, async_trait};
use kms_types::Timestamp;
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{backup::evidence::earlier_backup, config::NodeConfig};

/// How long an operator's request waits for nodes that are still starting.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the backup location may take before it counts as unreadable.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a node that founds by itself waits before it looks for evidence again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The founding checks of one node.
pub(crate) struct Founding {
    config: NodeConfig,
    group: Group,
    link: Arc<TonicRegionLink>,
    /// Whether any invitation names the node's signing key.
    has_invited_key: bool,
    /// The last obstacle that was found. Each waiting request of an operator holds a receiver, so
    /// a request that has ended permits nothing.
    obstacle: watch::Sender<Option<Obstacle>>,
}

#[derive(Debug, Clone)]
struct Obstacle {
    found_at: Instant,
    advice: String,
}

impl Founding {
    pub(crate) fn new(
        config: NodeConfig,
        group: Group,
        link: Arc<TonicRegionLink>,
        has_invited_key: bool,
    ) -> Self {
        Self {
            config,
            group,
            link,
            has_invited_key,
            obstacle: watch::Sender::default(),
        }
    }

    /// Carries out an operator's request, and returns once the Region's clock has started. The
    /// error says why the Region was not founded.
    pub(crate) async fn request(&self) -> Result<(), String> {
        let engine = self.config.engine().map_err(|error| error.to_string())?;
        if !engine.may_found() {
            return Err(format!(
                "node {} cannot found its Region: start the node with the lowest number, and send \
                 the command there",
                self.config.node
            ));
        }
        let obstacle = self.obstacle.subscribe();
        let requested_at = Instant::now();
        while self.group.applied().state.calendar_time() == Timestamp::default() {
            let found = obstacle.borrow().clone();
            if let Some(found) = found.filter(|found| found.found_at >= requested_at) {
                return Err(found.advice);
            }
            let is_late = requested_at.elapsed() >= REQUEST_TIMEOUT;
            match self.group.admission_phase() {
                AdmissionPhase::Refused(why) => return Err(why.to_string()),
                AdmissionPhase::Asking(why) if is_late => return Err(why.to_string()),
                AdmissionPhase::Admitted { .. } if is_late => {
                    return Err("founding has begun and has not finished yet: check that a \
                                majority of nodes runs and that their root key is unlocked"
                        .to_owned());
                }
                _ => sleep(POLL_INTERVAL).await,
            }
        }
        Ok(())
    }

    /// Returns advice to the operator unless a founding is permitted now.
    fn check_permitted(&self) -> Result<(), String> {
        match self.is_requested() || self.config.founds_by_itself() {
            true => Ok(()),
            false => Err(format!(
                "the data directories of all nodes are empty. If the Region is new, run `meridian \
                 region found --in {}`. Otherwise mount its data volumes, or run `meridian recover`",
                self.config.region
            )),
        }
    }

    fn is_requested(&self) -> bool {
        self.obstacle.receiver_count() > 0
    }

    async fn find_obstacle(&self) -> Option<String> {
        if !self.has_invited_key {
            let why = "its invitation is for another signing key: correct `signing_key` in the \
                configuration, and restart the node";
            return Some(why.to_owned());
        }
        let (peer, backup, member) = tokio::join!(
            self.ask_peers(),
            self.search_backups(),
            self.check_members()
        );
        peer.or(backup).or(member)
    }

    /// The first members must meet the same conditions as those that are added later.
    async fn check_members(&self) -> Option<String> {
        let members = self.config.initial_members();
        let checks = members
            .iter()
            .map(|(node, peer)| self.group.check_release(*node, peer));
        try_join_all(checks)
            .await
            .err()
            .map(|error| error.to_string())
    }

    /// Silent peers are no obstacle: at a first founding they have not started yet.
    async fn ask_peers(&self) -> Option<String> {
        let asked = self.link.regions().into_iter().map(async |peer| {
            let replies = self.link.histories(&peer, self.config.incarnation, 0);
            let replies: Vec<_> = futures::StreamExt::collect(replies).await;
            replies
                .iter()
                .any(|reply| reply.caller_has_history)
                .then_some(peer)
        });
        let peer = join_all(asked).await.into_iter().flatten().next()?;
        Some(format!(
            "its data directory is empty, but Region `{peer}` knows an earlier history of it. \
             Check that the data volumes are mounted. If the data is lost, run `meridian region \
             renew` and `meridian restore`, or `meridian region invite` to begin without it"
        ))
    }

    async fn search_backups(&self) -> Option<String> {
        let searched = timeout(BACKUP_TIMEOUT, earlier_backup(&self.config)).await;
        match searched.unwrap_or_else(|_| Err("it does not respond".to_owned())) {
            Ok(None) => None,
            Ok(Some(backup)) => Some(format!(
                "its data directory is empty, but the Region has an earlier history: {backup}. \
                 Check that the data volumes are mounted. If the data is lost, run `meridian \
                 restore`"
            )),
            Err(why) => Some(format!(
                "its data directory is empty, and the backup location cannot be checked for an \
                 earlier history: {why}. Create the location, or make it readable"
            )),
        }
    }
}

#[async_trait]
impl FoundingGate for Founding {
    async fn check(&self) -> Result<(), String> {
        self.check_permitted()?;
        let last = self.obstacle.borrow().clone();
        let recent = last.filter(|last| last.found_at.elapsed() < RECHECK_INTERVAL);
        if let Some(last) = recent.filter(|_| !self.is_requested()) {
            return Err(last.advice);
        }
        if let Some(advice) = self.find_obstacle().await {
            self.obstacle.send_replace(Some(Obstacle {
                found_at: Instant::now(),
                advice: advice.clone(),
            }));
            return Err(advice);
        }
        // The operator may have been told that the request failed while the checks ran.
        self.check_permitted()
    }
}
