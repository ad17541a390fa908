//! Decides whether an empty node may found its Region (invariant A5).
//!
//! An unmounted volume looks like a first start. Founding therefore needs a request, which is
//! `meridian region found`, a ticket from `meridian init` or `bootstrap = true`, and no evidence of
//! an earlier history. Admission has asked the Region's own nodes before the checks here run.

use futures::future::{join_all, try_join_all};
use kms_engine::group::{AdmissionPhase, FoundingGate, Group};
use kms_os::system::now;
use kms_transport::{TonicRegionLink, async_trait};
use kms_types::Timestamp;
use parking_lot::Mutex;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};

use crate::{
    backup::evidence::earlier_backup,
    config::{
        NodeConfig,
        founding_ticket::{self, FoundingTicket, TicketError},
    },
};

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
    /// The last obstacle that was found. Each waiting request of an operator holds a receiver, so
    /// a request that has ended permits nothing.
    obstacle: watch::Sender<Option<Obstacle>>,
    /// When the ticket was redeemed, until an operator confirms that founding.
    redeemed_at: Mutex<Option<Instant>>,
    /// The first evidence of an earlier history, as advice to the operator.
    earlier_history: OnceLock<String>,
}

#[derive(Debug, Clone)]
struct Obstacle {
    found_at: Instant,
    advice: String,
}

impl Founding {
    pub(crate) fn new(config: NodeConfig, group: Group, link: Arc<TonicRegionLink>) -> Self {
        Self {
            config,
            group,
            link,
            obstacle: watch::Sender::default(),
            redeemed_at: Mutex::default(),
            earlier_history: OnceLock::new(),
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
        self.replace_redeemed_at(None);
        Ok(())
    }

    /// Returns `true` once, if the ticket has recently founded the Region. A script that runs
    /// `region found` gets the same response and audit record whichever of the two came first.
    pub(crate) fn confirm_ticket(&self) -> bool {
        let redeemed_at = self.replace_redeemed_at(None);
        redeemed_at.is_some_and(|at| at.elapsed() < founding_ticket::LIFETIME)
    }

    fn replace_redeemed_at(&self, at: Option<Instant>) -> Option<Instant> {
        let mut slot = self.redeemed_at.lock();
        std::mem::replace(&mut slot, at)
    }

    /// Deletes an unused ticket, with which the node could found its Region a second time.
    pub(crate) async fn discard_ticket_once_founded(&self) {
        if self.group.positions().own().last.is_none() {
            self.group.until_admitted().await;
        }
        self.discard_ticket();
    }

    fn discard_ticket(&self) {
        if let Some(ticket) = &self.config.founding_ticket
            && let Err(error) = ticket.discard()
            // An expired ticket is harmless, and a read-only configuration keeps it for ever.
            && ticket.check(self.config.incarnation, self.config.node, now()).is_ok()
        {
            let path = ticket.path().display();
            tracing::warn!(%path, %error, "cannot delete the founding ticket: delete it yourself");
        }
    }

    /// Runs `step` on the ticket, if this node is the founder. The error is advice to the operator.
    fn with_ticket(
        &self,
        step: impl FnOnce(&FoundingTicket) -> Result<(), TicketError>,
    ) -> Result<(), String> {
        let advice = format!(
            "the data directories of all nodes are empty. If the Region is new, run `meridian \
             region found --in {}`. Otherwise mount its data volumes, or run `meridian restore`",
            self.config.region
        );
        let engine = self.config.engine().map_err(|error| error.to_string())?;
        let ticket = self.config.founding_ticket.as_ref();
        let Some(ticket) = ticket.filter(|_| engine.may_found()) else {
            return Err(advice);
        };
        step(ticket).map_err(|error| match error {
            TicketError::Absent => advice,
            _ => format!("{advice}. The ticket `{}` {error}", ticket.path().display()),
        })
    }

    /// Records an obstacle for waiting requests and for later checks, and returns it.
    fn blocked_by(&self, found_at: Instant, advice: String) -> String {
        self.obstacle.send_replace(Some(Obstacle {
            found_at,
            advice: advice.clone(),
        }));
        advice
    }

    /// Voids the ticket, which would otherwise found the Region once the evidence is out of reach.
    fn note_earlier_history(&self, advice: String) -> String {
        self.discard_ticket();
        self.earlier_history.get_or_init(|| advice.clone());
        advice
    }

    fn is_requested(&self) -> bool {
        self.obstacle.receiver_count() > 0
    }

    async fn find_obstacle(&self) -> Option<String> {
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
        Some(self.note_earlier_history(format!(
            "its data directory is empty, but Region `{peer}` knows an earlier history of it. \
             Check that the data volumes are mounted. If the data is lost, run `meridian region \
             renew` and `meridian restore`, or `meridian region invite` to begin without it"
        )))
    }

    async fn search_backups(&self) -> Option<String> {
        let searched = timeout(BACKUP_TIMEOUT, earlier_backup(&self.config)).await;
        match searched.unwrap_or_else(|_| Err("it does not respond".to_owned())) {
            Ok(None) => None,
            Ok(Some(backup)) => Some(self.note_earlier_history(format!(
                "its data directory is empty, but the Region has an earlier history: {backup}. \
                 Check that the data volumes are mounted. If the data is lost, run `meridian \
                 restore`"
            ))),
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
        let incarnation = self.config.incarnation;
        let node = self.config.node;
        if !self.is_requested() {
            if !self.config.bootstrap {
                if let Some(advice) = self.earlier_history.get() {
                    return Err(advice.clone());
                }
                self.with_ticket(|ticket| ticket.check(incarnation, node, now()))?;
            }
            let last = self.obstacle.borrow().clone();
            if let Some(last) = last.filter(|last| last.found_at.elapsed() < RECHECK_INTERVAL) {
                return Err(last.advice);
            }
        }
        if let Some(advice) = self.find_obstacle().await {
            return Err(self.blocked_by(Instant::now(), advice));
        }
        // Taken first, so that a useless ticket is no obstacle to a request that arrives meanwhile.
        let checked_at = Instant::now();
        // The operator may have been told that the request failed while the checks ran.
        if self.config.bootstrap || self.is_requested() {
            return Ok(());
        }
        self.with_ticket(|ticket| ticket.redeem(incarnation, node, now()))
            .map_err(|advice| self.blocked_by(checked_at, advice))?;
        tracing::info!("founding the Region with the ticket from `meridian init`");
        self.replace_redeemed_at(Some(checked_at));
        Ok(())
    }
}
