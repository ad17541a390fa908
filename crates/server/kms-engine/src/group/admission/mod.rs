//! Admission: a node that starts takes part once a majority of its Region has nothing against it,
//! and not while any node remembers a further position of it than its disk has now (invariant A5,
//! docs/adr/0019-histories.md).
//!
//! ```text
//! asking ──── a majority agrees, nobody remembers more ───► admitted ──── a node remembers more, or a newer start ──┐
//!   ▲ └────── a node remembers more ──────► refused                                                              ▼
//!   └──────── removed and added again ─────────┘                                                          refused, stops
//! ```
//!
//! Everybody is answered from what is durable, by nodes that are not admitted themselves as well: a
//! Region that lost power starts with any majority.

mod judge;

use super::{Group, GroupParts, READ_DEADLINE, rules};
pub(super) use judge::Refusal;
use judge::{OwnMembership, Starting, Verdict, Wait};
use kms_raft::{Boot, NodeIncarnation, Peer, PeerNodePosition};
use kms_transport::{CallError, Found, MembersOpinion, Opinion, Participation, async_trait};
use kms_types::{NodeId, Region};
use openraft::async_runtime::watch::WatchReceiver;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Longest wait for a node's opinion; it looks at the address meanwhile.
const OPINION_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest wait for whoever answers at a node's address.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(250);
/// Pause after the first round of asking. It doubles with every round: the other nodes may be
/// starting as well, and a Region that lost power waits for this.
const FIRST_PAUSE: Duration = Duration::from_millis(10);
/// Longest pause of a node that waits.
const LONGEST_PAUSE: Duration = Duration::from_millis(160);
/// Pause of a node that was refused: only an operator changes that.
const REFUSED_PAUSE: Duration = Duration::from_millis(1_000);
/// How often a node announces its position, if it has changed. What it promised in the meantime is
/// known only to the leader that it promised it to.
const ANNOUNCE_EVERY: Duration = Duration::from_millis(200);
/// How often it does so although nothing has changed: it may learn that another start replaced it.
/// Longer than between two moves of Region time, each of which changes the position anyway.
const REPEAT_EVERY: Duration = Duration::from_millis(1_500);
/// Both in a Region at rest, whose time moves every ten seconds. A node that was replaced would not
/// hear its Region.
const RESTING_ANNOUNCE_EVERY: Duration = Duration::from_secs(2);
const RESTING_REPEAT_EVERY: Duration = Duration::from_secs(15);
/// Longest wait for an announcement to be stored.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_millis(250);

/// How far a node has got into its Region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdmissionPhase {
    /// It asks the others; why it is not admitted yet.
    Asking(Arc<str>),
    /// It takes part.
    Admitted {
        /// Whether it was admitted in order to found the Region.
        founding: bool,
    },
    /// It takes no part; why, and what to do.
    Refused(Arc<str>),
}

impl AdmissionPhase {
    pub(super) fn begin() -> Self {
        Self::Asking("it has just started".into())
    }

    pub(super) fn participation(&self) -> Participation {
        match self {
            Self::Asking(_) => Participation::Starting,
            Self::Admitted { .. } => Participation::Admitted,
            Self::Refused(_) => Participation::Refused,
        }
    }

    /// Why it takes no part, if it does not.
    pub fn why_not(&self) -> Option<&Arc<str>> {
        match self {
            Self::Admitted { .. } => None,
            Self::Asking(why) | Self::Refused(why) => Some(why),
        }
    }
}

/// Decides whether a node may found its Region once every configured node is known to be empty.
#[async_trait]
pub trait FoundingGate: Send + Sync {
    /// The error says why not, and what to do.
    async fn check(&self) -> Result<(), String>;
}

impl Group {
    /// How far this node has got into its Region.
    pub fn admission_phase(&self) -> AdmissionPhase {
        self.admission.borrow().clone()
    }

    /// True while this node takes part in its Region.
    pub fn is_admitted(&self) -> bool {
        self.core.positions.is_admitted()
    }

    /// Waits for admission as long as a call waits for a leader; a node that was refused says so at
    /// once.
    pub async fn takes_part(&self) -> bool {
        if matches!(*self.admission.borrow(), AdmissionPhase::Admitted { .. }) {
            return true;
        }
        let mut phases = self.admission.subscribe();
        let decided = phases.wait_for(|phase| !matches!(phase, AdmissionPhase::Asking(_)));
        let decided = timeout(READ_DEADLINE, decided).await;
        matches!(decided, Ok(Ok(phase)) if matches!(*phase, AdmissionPhase::Admitted { .. }))
    }

    /// Completes when this node takes part; true when it is to found the Region.
    pub async fn until_admitted(&self) -> bool {
        let mut phases = self.admission.subscribe();
        let admitted = phases
            .wait_for(|phase| matches!(phase, AdmissionPhase::Admitted { .. }))
            .await;
        admitted.is_ok_and(|phase| matches!(*phase, AdmissionPhase::Admitted { founding: true }))
    }

    /// Takes this node out of its Region until it is restarted.
    pub(super) async fn withdraw(&self, region: &Region, refusal: Refusal) {
        // First of all it answers no vote and no entry any more; the rest may take a while.
        self.core.positions.dismiss();
        self.refuse(region, refusal);
        self.shutdown().await;
    }

    /// Says why this node takes no part, and what to do about it.
    fn refuse(&self, region: &Region, refusal: Refusal) {
        let node = self.core.node;
        let advice = match refusal {
            Refusal::RolledBack { .. } => format!(
                "check that its data volume is mounted. If its data is lost, empty its data \
                 directory, start it, and run `meridian node replace {node} --in {region}`. If a \
                 majority of nodes has lost its data, see `meridian restore --help`"
            ),
            Refusal::OtherHistory { .. } => format!(
                "decide which history the Region continues, stop the nodes of the other one, move \
                 their data directories away, and restart this node. Then add the emptied nodes \
                 with `meridian node add` or `meridian node replace` in {region}"
            ),
            Refusal::Diverged | Refusal::Removed => format!(
                "empty its data directory, start it, and run `meridian node replace {node} --in \
                 {region}`"
            ),
            Refusal::OtherKey => {
                "give it a certificate for its previous key, or remove it, empty its data \
                 directory, and add it again"
                    .into()
            }
            Refusal::TooOld(_) => "start it with the same release as the other nodes".into(),
            Refusal::Another => {
                "stop one of the two processes. To change a node's address, remove it and add it \
                 again"
                    .into()
            }
        };
        let text: Arc<str> = format!("{refusal}. What to do: {advice}").into();
        tracing::error!(node, %region, "this node is not admitted to its Region: {text}");
        self.admission.send_replace(AdmissionPhase::Refused(text));
    }
}

/// Asks for admission, then announces this node's position, until it is dropped. `configured` are
/// the Region's nodes by configuration: whom to ask while the log names nobody.
pub async fn run_admission(
    group: Group,
    region: Region,
    configured: BTreeMap<NodeId, Peer>,
    founding: Arc<dyn FoundingGate>,
) {
    let admission = Admission {
        group,
        region,
        configured,
        founding,
    };
    if admission.ask().await {
        admission.announce().await;
    }
}

/// What a node was told last, and when.
struct Announcement {
    position: PeerNodePosition,
    at: Instant,
}

struct Admission {
    group: Group,
    region: Region,
    configured: BTreeMap<NodeId, Peer>,
    founding: Arc<dyn FoundingGate>,
}

impl Admission {
    /// Returns once this node is admitted; false when only a restart can change that. Who was
    /// refused stays so until somebody says otherwise: silence is no answer.
    async fn ask(&self) -> bool {
        let mut pause = FIRST_PAUSE;
        let mut refused = None;
        loop {
            match (self.round().await, refused) {
                (Verdict::Admitted(_), _) => return self.admit(false).await,
                // Final: this node must not take over when the other history's nodes restart.
                (
                    Verdict::Refused(refusal @ (Refusal::OtherHistory { .. } | Refusal::Diverged)),
                    _,
                ) => {
                    self.group.refuse(&self.region, refusal);
                    return false;
                }
                (Verdict::Refused(refusal), before) => {
                    // Said once, not every second.
                    if before.is_none_or(|before| !same_kind(before, refusal)) {
                        self.group.refuse(&self.region, refusal);
                    }
                    refused = Some(refusal);
                    pause = REFUSED_PAUSE;
                }
                // Those who remembered more may only be out of reach.
                (
                    Verdict::Waits(Wait::Answers { .. } | Wait::Silent(_) | Wait::Unasked(_)),
                    Some(_),
                ) => {}
                (Verdict::AllEmpty, _) => {
                    match self.founding.check().await {
                        Ok(()) => return self.admit(true).await,
                        Err(why) => self.wait(why),
                    }
                    refused = None;
                    pause = (pause * 2).min(LONGEST_PAUSE);
                }
                (Verdict::Waits(wait), _) => {
                    self.wait(wait.to_string());
                    refused = None;
                    pause = (pause * 2).min(LONGEST_PAUSE);
                }
            }
            sleep(pause).await;
        }
    }

    /// Publishes why this node waits, and logs each new reason.
    fn wait(&self, why: String) {
        let phase = AdmissionPhase::Asking(why.as_str().into());
        if self.group.admission_phase() != phase {
            tracing::info!("this node is not ready: {why}");
            self.enter(phase);
        }
    }

    fn enter(&self, phase: AdmissionPhase) {
        self.group.admission.send_replace(phase);
    }

    async fn admit(&self, founding: bool) -> bool {
        let core = &self.group.core;
        let number = core.positions.own().boot.number;
        if let Err(error) = core.positions.admit().await {
            tracing::error!(%error, "cannot record this node's start on disk");
            return false;
        }
        tracing::info!(node = core.node, start = number, "admitted to the Region");
        self.enter(AdmissionPhase::Admitted { founding });
        true
    }

    async fn round(&self) -> Verdict {
        let verdict = self.ask_nodes(self.others()).await;
        let callers = self.group.history_watch.callers().clone();
        let is_undecided = matches!(
            verdict,
            Verdict::AllEmpty
                | Verdict::Waits(Wait::Silent(_) | Wait::Answers { .. } | Wait::Unasked(_))
        );
        let is_empty = self.group.core.positions.own().last.is_none();
        if !is_undecided
            || !is_empty
            || callers
                .keys()
                .all(|node| self.configured.contains_key(node))
        {
            return verdict;
        }
        // The members have changed since this node's configuration was written.
        let callers = callers.into_iter().map(|(node, cluster)| {
            (
                node,
                Peer {
                    cluster,
                    ..Peer::default()
                },
            )
        });
        match self.ask_nodes(callers.chain(self.others()).collect()).await {
            Verdict::AllEmpty => Verdict::Waits(Wait::Invitation),
            verdict => verdict,
        }
    }

    async fn ask_nodes(&self, others: BTreeMap<NodeId, Peer>) -> Verdict {
        let core = &self.group.core;
        let position = core.positions.own();
        if core.positions.history_mark().divergence().is_some() {
            return Verdict::Refused(Refusal::Diverged);
        }
        // An empty node that lists no others either founds a Region or is added to one.
        if position.last.is_some() && rules::may_start_unasked(&others) {
            return Verdict::Admitted(NodeIncarnation::default());
        }
        let introduce = |node, peer: Peer| async move {
            (core
                .client
                .introduce(node, &peer, position, OPINION_TIMEOUT))
            .await
        };
        // Everybody is waited for, not a majority alone: the one that remembers more may be the
        // last to answer.
        let asked = Vec::from_iter(others.clone());
        let others = BTreeSet::from_iter(others.into_keys());
        let answers = self.group.ask_members(asked, &others, introduce).await;
        let refusals = answers
            .iter()
            .filter_map(|(node, answer)| Some((*node, answer.as_ref().err()?)));
        let foreign = self.group.foreign_among(refusals);
        let is_active = |theirs| theirs != Some(Participation::Refused);
        if let Some(refusal) = self.group.outnumbered_by(&foreign, is_active) {
            return Verdict::Refused(refusal);
        }
        let opinions: BTreeMap<NodeId, Opinion> = answers
            .into_iter()
            .filter(|(node, _)| !foreign.contains_key(node))
            .filter_map(|(node, answer)| self.take_opinion(node, answer))
            .collect();
        let own: BTreeSet<NodeId> = core.raft.voter_ids().collect();
        // An empty log names no voters. The configuration then says how many are a majority.
        let voters = if own.is_empty() {
            self.configured.keys().copied().collect()
        } else {
            own
        };
        Starting {
            node: core.node,
            position: &position,
            membership: core.own_membership(),
            voters,
            asked: others,
            knows: core.release.knows,
        }
        .judge(&opinions)
    }

    /// What a node answered, or refused to answer. A refusal says which members it goes by, too.
    fn take_opinion(
        &self,
        node: NodeId,
        answer: Result<Opinion, CallError>,
    ) -> Option<(NodeId, Opinion)> {
        let opinion = match answer {
            Ok(opinion) => opinion,
            Err(CallError::NotAMember(members)) => Opinion {
                members: Some(*members),
                remembered: None,
            },
            Err(_) => return None,
        };
        self.group.reported.note(node, &opinion);
        Some((node, opinion))
    }

    /// The other nodes, by this node's log and by its configuration.
    fn others(&self) -> BTreeMap<NodeId, Peer> {
        let mut others = self.configured.clone();
        others.extend(self.group.core.members());
        others.remove(&self.group.core.node);
        others
    }

    /// Announces this node's position, until an answer shows that it was rolled back, or that
    /// another start of it was admitted.
    async fn announce(&self) {
        let core = &self.group.core;
        let mut announced = BTreeMap::new();
        let mut applied = self.group.watch_applied();
        let mut role = core.raft.server_metrics();
        let mut moved_at = Instant::now();
        loop {
            if applied.has_changed().unwrap_or(true) {
                applied.mark_unchanged();
                moved_at = Instant::now();
            }
            let is_resting = moved_at.elapsed() >= REPEAT_EVERY && self.group.hears_its_region();
            let repeat_every = match is_resting {
                true => RESTING_REPEAT_EVERY,
                false => REPEAT_EVERY,
            };
            if let Some(refusal) = self.announce_once(&mut announced, repeat_every).await {
                return self.group.withdraw(&self.region, refusal).await;
            }
            if is_resting {
                // An entry or a vote is announced as soon as ever.
                tokio::select! {
                    biased;
                    _ = applied.changed() => moved_at = Instant::now(),
                    _ = role.changed() => moved_at = Instant::now(),
                    () = sleep(RESTING_ANNOUNCE_EVERY) => {}
                }
            } else {
                sleep(ANNOUNCE_EVERY).await;
            }
        }
    }

    async fn announce_once(
        &self,
        announced: &mut BTreeMap<NodeId, Announcement>,
        repeat_every: Duration,
    ) -> Option<Refusal> {
        let core = &self.group.core;
        let set_by = core.own_membership()?.set_by;
        let mut members = core.members();
        // Nobody keeps the position of a node that is no member.
        let Peer {
            incarnation,
            cluster,
            ..
        } = members.remove(&core.node)?;
        let position = core.positions.own().remembered_in(incarnation);
        let fresh = |node: &NodeId| {
            announced
                .get(node)
                .is_some_and(|last| last.position == position && last.at.elapsed() < repeat_every)
        };
        let others = BTreeSet::from_iter(members.keys().copied());
        let due: Vec<(NodeId, Peer)> = members
            .into_iter()
            .filter(|(node, _)| !fresh(node))
            .collect();
        let cluster = &cluster;
        let announce = |node, peer: Peer| async move {
            let limit = core.elections.extend(ANNOUNCE_TIMEOUT);
            (core.client.announce(node, &peer, position, cluster, limit)).await
        };
        let answers = self.group.ask_members(due, &others, announce).await;
        let opinions = answers.into_iter();
        for (node, opinion) in opinions.filter_map(|(node, it)| self.take_opinion(node, it)) {
            let at = Instant::now();
            announced.insert(node, Announcement { position, at });
            // The other may go by an older list of members, and speak of an earlier incarnation.
            let same_incarnation = opinion
                .members
                .is_some_and(|members| members.incarnation == Some(incarnation));
            // A replaced node replays the lists of its earlier incarnation, whose position a
            // removed or lagging node still remembers.
            let is_current = !self.group.reported.supersede(set_by, incarnation);
            let remembered = opinion
                .remembered
                .filter(|_| same_incarnation && is_current);
            // Compared with the position of now: the node may have announced a further one since.
            let own = core.positions.own();
            let rollback = remembered.and_then(|remembered| rules::rollback(&own, &remembered));
            if let Some(rollback) = rollback {
                return Some(Refusal::RolledBack { by: node, rollback });
            }
        }
        None
    }
}

fn same_kind(one: Refusal, other: Refusal) -> bool {
    std::mem::discriminant(&one) == std::mem::discriminant(&other)
}

impl GroupParts {
    pub(super) fn members(&self) -> BTreeMap<NodeId, Peer> {
        let metrics = self.raft.server_metrics();
        let members = metrics.borrow_watched().membership_config.clone();
        members
            .nodes()
            .map(|(node, peer)| (*node, peer.clone()))
            .collect()
    }

    /// What this node's own log says of it as a member.
    pub(super) fn own_membership(&self) -> Option<OwnMembership> {
        let metrics = self.raft.server_metrics();
        let members = metrics.borrow_watched().membership_config.clone();
        let own = members.nodes().find(|(node, _)| **node == self.node);
        own.map(|(_, peer)| OwnMembership {
            set_by: *members.log_id(),
            incarnation: peer.incarnation,
        })
    }

    /// What this node says of another, from what it remembers.
    pub(super) fn opinion(&self, node: NodeId) -> Opinion {
        let metrics = self.raft.server_metrics();
        let members = metrics.borrow_watched().membership_config.clone();
        let incarnation = members
            .nodes()
            .find(|(id, _)| **id == node)
            .map(|(_, peer)| peer.incarnation);
        // An empty log has no list of members, which is something else than a list without this
        // node.
        let has_members = members.nodes().next().is_some();
        Opinion {
            members: has_members.then(|| MembersOpinion {
                set_by: *members.log_id(),
                voters: members.voter_ids().collect(),
                incarnation,
                found: Found::Unasked,
                level: self.applied.borrow().state.level(),
                keys: members.nodes().map(|(id, peer)| (*id, peer.key)).collect(),
            }),
            remembered: incarnation.and_then(|of| self.positions.remembered(node, of)),
        }
    }

    /// The same, with whom this node finds at the other's address: a copy of a node's disk that
    /// runs elsewhere is not it.
    pub(super) async fn opinion_with_address(&self, node: NodeId, boot: Boot) -> Opinion {
        // It runs, or it would not have asked: the call below must not be held back by earlier
        // failures.
        self.client.came_back(node);
        let mut opinion = self.opinion(node);
        if let (Some(members), Some(peer)) = (&mut opinion.members, self.peer(node)) {
            members.found = match self.client.boot(node, &peer, ADDRESS_TIMEOUT).await {
                Ok(there) if there == boot => Found::It,
                Ok(_) => Found::Another,
                Err(_) => Found::Nobody,
            };
        }
        opinion
    }

    /// Stores the position that another node announces, if it is of the incarnation that this node
    /// knows.
    pub(super) async fn note_announcement(
        &self,
        node: NodeId,
        position: PeerNodePosition,
    ) -> Option<Opinion> {
        // One incarnation is remembered of each node. A late announcement of an earlier one would
        // replace what is known of the present one.
        if self.peer(node).map(|peer| peer.incarnation) == Some(position.incarnation) {
            let before = match self.positions.announced(node, position).await {
                Ok(before) => before,
                Err(error) => {
                    tracing::error!(%error, node, "the position of a node could not be stored");
                    return None;
                }
            };
            // A new start: links that had given the node up are to call it again at once.
            if before.is_none_or(|before| before.boot != position.boot) {
                self.client.came_back(node);
            }
        }
        Some(self.opinion(node))
    }
}
