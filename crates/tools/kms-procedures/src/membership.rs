//! Adds, promotes, removes and replaces the nodes of one Region.

mod quorum;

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

use crate::{ProcedureError, Remainder};

/// A leader hears each running member within this time, also in an idle Region.
const HEARD_WAIT: Duration = Duration::from_secs(3);
const HEARD_PAUSE: Duration = Duration::from_millis(50);

/// A change of one Region's nodes.
pub struct Membership<'a> {
    access: &'a Access,
    region: Option<&'a Region>,
    began: Instant,
    report: MembershipReport,
}

/// What a change has done.
#[derive(Debug, Default)]
pub struct MembershipReport {
    /// The leader's summary of each step.
    pub steps: Vec<String>,
    /// What is left to do.
    pub remainders: Vec<Remainder>,
}

impl<'a> Membership<'a> {
    /// Without a `region`, it changes the first one, or that of the one known node.
    pub fn new(access: &'a Access, region: Option<&'a Region>) -> Self {
        Self {
            access,
            region,
            began: Instant::now(),
            report: MembershipReport::default(),
        }
    }

    /// Adds a learner and waits until it has caught up. Without addresses, the leader takes those
    /// in its configuration.
    pub async fn add(
        mut self,
        node: messages::AddNodeRequest,
        as_voter: bool,
    ) -> Result<MembershipReport, ProcedureError> {
        let before = self.status().await?;
        let id = node.node;
        self.add_learner(node).await?;
        let promoted = match as_voter {
            true => self.make_voter(id).await,
            false => Ok(()),
        };
        // Also after a refusal: the node is a member either way.
        self.announce(before).await;
        promoted.map(|()| self.report)
    }

    /// Makes a learner a voter. For a voter, it finishes an interrupted [`Self::add`].
    pub async fn promote(mut self, node: NodeId) -> Result<MembershipReport, ProcedureError> {
        let before = self.status().await?;
        self.make_voter(node).await?;
        self.readmit(node).await;
        self.announce(before).await;
        Ok(self.report)
    }

    /// Removes a voter or a learner. The leader asks for a confirmation if that costs the quorum.
    pub async fn remove(
        mut self,
        node: NodeId,
        confirm: &ConfirmArgs,
    ) -> Result<MembershipReport, ProcedureError> {
        let before = self.status().await?;
        let was_member = before.members.iter().any(|member| member.node == node);
        let removed = self.remove_member(node, confirm).await;
        // An interrupted run may have removed it, and told nobody.
        if removed.is_ok() || !was_member {
            self.announce(before).await;
        }
        removed.map(|()| self.report)
    }

    /// Replaces a node at its address, so that the others forget what they know of its lost disk.
    pub async fn replace(
        mut self,
        node: NodeId,
        confirm: &ConfirmArgs,
    ) -> Result<MembershipReport, ProcedureError> {
        let mut members = self.status().await?.members.into_iter();
        // An interrupted run may have removed it.
        let member = members.find(|member| member.node == node);
        if member.is_some() {
            self.remove_member(node, confirm).await?;
        }
        let messages::Member { cluster, api, .. } = member.unwrap_or_default();
        let added = async {
            self.add_learner(messages::AddNodeRequest { node, cluster, api })
                .await?;
            self.make_voter(node).await
        };
        let added = added.await.map_err(Box::new);
        added.map_err(|source| ProcedureError::NotReplaced { node, source })?;
        Ok(self.report)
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
        let deadline = Instant::now() + HEARD_WAIT;
        loop {
            let elapsed = self.began.elapsed();
            let status = leader.status(Default::default()).await?;
            // Only a leader hears the members.
            if status.role() != messages::Role::Leader {
                leader = self.access.leader(self.region).await?;
            }
            match quorum::check_promotion(&status, node, elapsed) {
                Ok(()) => break,
                Err(error @ ProcedureError::NotMember(_)) => return Err(error),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => sleep(HEARD_PAUSE).await,
            }
        }
        let request = messages::NodeRequest { node };
        let promote = async |leader: &mut AdminClient| Ok(leader.promote_node(request).await?);
        let reply = self.access.command(self.region, promote).await?;
        self.report.steps.push(reply.summary);
        Ok(())
    }

    /// A leader hands over before it goes, so that this may need two nodes.
    async fn remove_member(
        &mut self,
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
            Ok(leader.remove_node(request).await?)
        };
        let reply = self.access.command(self.region, remove).await?;
        self.report.steps.push(reply.summary);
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

    async fn announce(&mut self, before: messages::NodeStatus) {
        // A local cluster gives its nodes their addresses itself.
        if self.access.local().is_none()
            && let Err(error) = announce_nodes(self.access, before).await
        {
            let remainder = Remainder::NotAnnounced(explain(&error));
            self.report.remainders.push(remainder);
        }
    }
}
