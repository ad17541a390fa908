//! Adds, promotes, removes and replaces the nodes of one Region.

mod goal;
mod journal;
mod quorum;

use futures::future::join_all;
use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{self as messages, cost_request::Command},
    confirm::ConfirmArgs,
    deployment::announce_nodes,
    readmission,
};
use kms_os::error::explain;
use kms_types::{NodeId, Region};
use std::time::Duration;
use tokio::time::{Instant, sleep};

use self::{goal::NodeGoal, journal::RemovalJournal};
use crate::{
    ChangeReport, ProcedureError, Remainder,
    pins::parse_region,
    thefts::{self, Theft},
};

/// A leader hears each running member within this time, also in an idle Region.
const HEARD_WAIT: Duration = Duration::from_secs(3);
/// An election follows the removal of a leader.
const SERVE_WAIT: Duration = Duration::from_secs(15);
/// A node that has just been started listens well within this time.
const START_WAIT: Duration = Duration::from_secs(10);
/// A node that can unlock itself has done so within this time.
const UNLOCK_WAIT: Duration = Duration::from_secs(3);
const HEARD_PAUSE: Duration = Duration::from_millis(50);

/// A change of one Region's nodes.
pub struct Membership<'a> {
    access: &'a Access,
    region: Option<&'a Region>,
    began: Instant,
    /// Whether the operator has confirmed that the Region may stop serving.
    accepts_outage: bool,
    report: ChangeReport,
}

impl<'a> Membership<'a> {
    /// Without a `region`, it changes the first one, or that of the one known node.
    pub fn new(access: &'a Access, region: Option<&'a Region>) -> Self {
        Self {
            access,
            region,
            began: Instant::now(),
            accepts_outage: false,
            report: ChangeReport::default(),
        }
    }

    /// Adds a learner and waits until it has caught up. Without addresses, the leader takes those
    /// in its configuration.
    pub async fn add(
        mut self,
        node: messages::AddNodeRequest,
        as_voter: bool,
    ) -> Result<ChangeReport, ProcedureError> {
        let before = self.status().await?;
        let id = node.node;
        // A member's addresses cannot be corrected, but the node may only start during the call.
        if let Ok(own) = self.access.operator().whole_status(&node.cluster).await {
            goal::check_newcomer(&node, &before, &own)?;
        }
        self.add_learner(node).await?;
        let promoted = match as_voter {
            true => self.make_voter(id).await,
            false => self.check_learner(&self.status().await?, id).await,
        };
        // Also after a refusal: the node is a member either way.
        self.announce(&before).await;
        promoted?;
        let goal = if as_voter {
            NodeGoal::Voter
        } else {
            NodeGoal::Member
        };
        Ok(self.verify(&before, id, goal).await)
    }

    /// Makes a learner a voter. For a voter, it finishes an interrupted [`Self::add`].
    pub async fn promote(mut self, node: NodeId) -> Result<ChangeReport, ProcedureError> {
        let before = self.status().await?;
        self.make_voter(node).await?;
        self.readmit(node).await;
        self.announce(&before).await;
        Ok(self.verify(&before, node, NodeGoal::Voter).await)
    }

    /// Removes a voter or a learner. The leader asks for a confirmation if that costs the quorum.
    pub async fn remove(
        mut self,
        node: NodeId,
        confirm: &ConfirmArgs,
    ) -> Result<ChangeReport, ProcedureError> {
        let mut before = self.status().await?;
        let journal = RemovalJournal::new(self.access, &before, node);
        let was_member = before.members.iter().any(|member| member.node == node);
        let removed = match journal.member(&before) {
            Some(former) if !was_member => {
                before.members.push(former);
                self.report.steps.push(format!("node {node} is removed"));
                Ok(())
            }
            _ => self.remove_member(&before, node, confirm).await,
        };
        // The others may be too few to outvote its pin.
        if removed.is_ok() {
            self.unpin(&before, node)?;
        }
        // An interrupted run may have removed it, and told nobody.
        if removed.is_ok() || !was_member {
            self.announce(&before).await;
        }
        removed?;
        let report = self.verify(&before, node, NodeGoal::Gone).await;
        // A repetition can only announce it: the removed node's audit log is out of reach.
        let is_unannounced = |it: &Remainder| matches!(it, Remainder::NotAnnounced(_));
        if !report.remainders.iter().any(is_unannounced) {
            journal.finish();
        }
        Ok(report)
    }

    /// Replaces a node at its address, so that the others forget what they know of its lost disk.
    pub async fn replace(
        mut self,
        node: NodeId,
        confirm: &ConfirmArgs,
    ) -> Result<ChangeReport, ProcedureError> {
        let before = self.status().await?;
        let journal = RemovalJournal::new(self.access, &before, node);
        let messages::Member { cluster, api, .. } = journal.member(&before).unwrap_or_default();
        if before.members.iter().any(|member| member.node == node) {
            self.await_replacement(&before, node).await?;
            self.remove_member(&before, node, confirm).await?;
            self.unpin(&before, node)?;
        }
        let added = async {
            self.add_learner(messages::AddNodeRequest { node, cluster, api })
                .await?;
            self.make_voter(node).await
        };
        let added = added.await.map_err(Box::new);
        added.map_err(|source| ProcedureError::NotReplaced { node, source })?;
        let report = self.verify(&before, node, NodeGoal::Voter).await;
        journal.finish();
        Ok(report)
    }

    /// Silence counts only if this machine reaches the other members at their cluster addresses.
    async fn await_replacement(
        &self,
        leader: &messages::NodeStatus,
        node: NodeId,
    ) -> Result<(), ProcedureError> {
        loop {
            let found = self.ask(&leader.members).await;
            if found.iter().any(|it| it.node == node) {
                return goal::check_learner(leader, node, &found).map(drop);
            } else if found.is_empty() {
                return Ok(());
            } else if self.began.elapsed() >= START_WAIT {
                return Err(ProcedureError::SilentReplacement(node));
            }
            sleep(HEARD_PAUSE).await;
        }
    }

    /// Asks the node at the addresses that the leader has recorded, which may be configured ones.
    async fn check_learner(
        &mut self,
        leader: &messages::NodeStatus,
        node: NodeId,
    ) -> Result<(), ProcedureError> {
        let mut found = self.ask(&leader.members).await;
        // The pins may still have the key of its predecessor.
        if found.iter().all(|it| it.node != node) && self.access.observe().await.is_ok() {
            found = self.ask(&leader.members).await;
        }
        let unchecked = goal::check_learner(leader, node, &found)?;
        self.report.remainders.extend(unchecked);
        Ok(())
    }

    /// Returns the statuses of the members that respond at their cluster addresses.
    async fn ask(&self, members: &[messages::Member]) -> Vec<messages::NodeStatus> {
        let operator = self.access.operator();
        let asked = members.iter().map(|it| operator.whole_status(&it.cluster));
        Vec::from_iter(join_all(asked).await.into_iter().flatten())
    }

    /// Asks the members themselves, because the operator's only address may have been removed.
    async fn verify(
        mut self,
        before: &messages::NodeStatus,
        node: NodeId,
        goal: NodeGoal,
    ) -> ChangeReport {
        let must_serve = before.ready == Some(true) && !self.accepts_outage;
        let began = Instant::now();
        let mut members = before.members.clone();
        loop {
            members.retain(|it| goal != NodeGoal::Gone || it.node != node);
            let statuses = self.ask(&members).await;
            let remainder = goal.judge(node, must_serve, &statuses);
            let wait = match remainder {
                None => Duration::ZERO,
                Some(Remainder::StillSealed { .. }) => UNLOCK_WAIT,
                Some(_) => SERVE_WAIT,
            };
            if began.elapsed() >= wait {
                self.report.remainders.extend(remainder);
                return self.report;
            }
            if let Some(newest) = goal::newest(&statuses) {
                members.clone_from(&newest.members);
            }
            sleep(HEARD_PAUSE).await;
        }
    }

    async fn status(&self) -> Result<messages::NodeStatus, ProcedureError> {
        let mut leader = self.access.leader(self.region).await?;
        Ok(leader.status(Default::default()).await?)
    }

    async fn add_learner(&mut self, node: messages::AddNodeRequest) -> Result<(), ProcedureError> {
        let add = async |leader: &mut AdminClient| Ok(leader.add_node(node.clone()).await?);
        let reply = self.access.command(self.region, add).await?;
        self.report.steps.push(reply.summary);
        self.readmit(node.node).await;
        Ok(())
    }

    async fn make_voter(&mut self, node: NodeId) -> Result<(), ProcedureError> {
        let mut leader = self.access.leader(self.region).await?;
        let status = self.await_heard(&mut leader, node).await?;
        let began = Instant::now();
        self.check_learner(&status, node).await?;
        // That check waits for silent members, and another may have died meanwhile.
        if began.elapsed() > HEARD_PAUSE {
            self.began = Instant::now();
            self.await_heard(&mut leader, node).await?;
        }
        let request = messages::NodeRequest { node };
        let promote = async |leader: &mut AdminClient| Ok(leader.promote_node(request).await?);
        let reply = self.access.command(self.region, promote).await?;
        self.report.steps.push(reply.summary);
        Ok(())
    }

    /// Waits until the leader has heard a quorum of the voters that there will be.
    async fn await_heard(
        &self,
        leader: &mut AdminClient,
        node: NodeId,
    ) -> Result<messages::NodeStatus, ProcedureError> {
        let deadline = Instant::now() + HEARD_WAIT;
        loop {
            let elapsed = self.began.elapsed();
            let status = leader.status(Default::default()).await?;
            // Only a leader hears the members.
            if status.role() != messages::Role::Leader {
                *leader = self.access.leader(self.region).await?;
            }
            match quorum::check_promotion(&status, node, elapsed) {
                Ok(()) => return Ok(status),
                Err(error @ ProcedureError::NotMember(_)) => return Err(error),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => sleep(HEARD_PAUSE).await,
            }
        }
    }

    /// A leader hands over before it goes, so that this may need two nodes.
    async fn remove_member(
        &mut self,
        before: &messages::NodeStatus,
        node: NodeId,
        confirm: &ConfirmArgs,
    ) -> Result<(), ProcedureError> {
        let remove = async |leader: &mut AdminClient| {
            let mut request = messages::RemoveNodeRequest {
                node,
                ..Default::default()
            };
            let command = Command::RemoveNode(request.clone());
            request.confirmation = confirm.of_command(leader, command).await?;
            let is_confirmed = !request.confirmation.is_empty();
            let exposed = leader.exposures(Default::default()).await?;
            let reply = leader.remove_node(request).await?;
            Ok((reply, is_confirmed, exposed))
        };
        let (reply, is_confirmed, exposed) = self.access.command(self.region, remove).await?;
        self.accepts_outage = is_confirmed;
        self.report.steps.push(reply.summary);
        let region = &parse_region(&before.region)?;
        if thefts::was_rekeyed_with_thief(&exposed, region) {
            let theft = Theft::of_node(region, before);
            let reported = thefts::report_noted(self.access, theft, |_| Ok(())).await;
            self.report
                .remainders
                .push(Remainder::RemovedAfterRekey(node));
            self.report.remainders.extend(
                reported
                    .err()
                    .map(|it| Remainder::unchecked("that is recorded", &it)),
            );
        }
        if reply.lacks_audit_copy {
            self.report.remainders.push(Remainder::Unchecked {
                what: format!("the newest audit records of node {node} have a copy"),
                why: "no other member confirmed one. Keep its `audit` directory".into(),
            });
        }
        Ok(())
    }

    fn unpin(&self, leader: &messages::NodeStatus, node: NodeId) -> Result<(), ProcedureError> {
        let region = parse_region(&leader.region)?;
        let pins = self.access.operator().pins();
        pins.update(|pins| pins.remove(&region, node));
        Ok(())
    }

    async fn readmit(&mut self, node: NodeId) {
        let sign = async |leader: &mut AdminClient| readmission::sign(leader, node).await;
        if let Err(error) = self.access.command(self.region, sign).await {
            let why = explain(&error);
            let remainder = Remainder::NotReadmitted { node, why };
            self.report.remainders.push(remainder);
        }
    }

    async fn announce(&mut self, before: &messages::NodeStatus) {
        // A local cluster gives its nodes their addresses itself.
        if self.access.local().is_none()
            && let Err(error) = announce_nodes(self.access, before.clone()).await
        {
            let remainder = Remainder::NotAnnounced(explain(&error));
            self.report.remainders.push(remainder);
        }
    }
}
