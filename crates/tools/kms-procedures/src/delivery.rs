//! Sends new secrets to the members, signed by the kit (docs/adr/0038-the-root-of-trust.md).

pub mod certificates;
pub mod credential;
pub mod keys;
pub mod saved;

use futures::future::join_all;
use kms_admin::{
    access::Access,
    admin_messages::{DeliverReply, DeliverRequest, Member, NodeStatus},
    delivery::{self, Delivery},
    deployment::DeploymentView,
    pins::PinnedClient,
};
use kms_os::{error::explain, table::escape_text};
use kms_types::{NodeId, Region};
use zeroize::Zeroizing;

use crate::{
    KeyError, ProcedureError,
    kit::{Kit, trust},
    pins,
};

/// A member whose key is pinned.
pub(crate) struct Addressee {
    pub(crate) status: NodeStatus,
    pub(crate) view: DeploymentView,
    client: PinnedClient,
}

impl Addressee {
    /// Fails unless the node is this member, and trusts the kit.
    pub(crate) async fn connect(
        access: &Access,
        kit: &Kit,
        region: &Region,
        member: &Member,
    ) -> Result<Self, ProcedureError> {
        let client = access.operator().connect(&member.cluster).await?;
        let mut client = pins::require(access, region, member, &client).await?;
        let view = DeploymentView::of(&mut client).await?;
        kit.check_deployment(view.deployment, region)?;
        trust::check_online(&kit.authority, &view)?;
        let status = client.status(Default::default()).await?;
        Ok(Self {
            status,
            view,
            client,
        })
    }

    /// Connects to each member that can store a delivery or `is_served`, and says why the others
    /// cannot.
    async fn of_region(
        access: &Access,
        kit: &Kit,
        leader: &NodeStatus,
        is_served: impl Fn(&NodeStatus) -> bool,
    ) -> Result<(Vec<Self>, Vec<String>), ProcedureError> {
        let region = pins::parse_region(&leader.region)?;
        let connected = leader.members.iter().map(async |member| {
            let node = Self::connect(access, kit, &region, member).await?;
            if !is_served(&node.status) {
                node.check_can_store()?;
            }
            Ok(node)
        });
        let mut able = Vec::new();
        let mut failures = Vec::new();
        for (member, result) in leader.members.iter().zip(join_all(connected).await) {
            match result {
                Ok(node) => able.push(node),
                Err(error @ ProcedureError::Kit(_)) => return Err(error),
                Err(error) => failures.push(failure(leader, member.node, &error)),
            }
        }
        Ok((able, failures))
    }

    pub(crate) fn check_can_store(&self) -> Result<(), KeyError> {
        let reply = &self.view.reply;
        match (&*reply.delivery_challenge, &*reply.delivery_obstacle) {
            ([], _) => Err(KeyError::Obstacle("it runs an earlier release".into())),
            (_, "") => Ok(()),
            (_, why) => Err(KeyError::Obstacle(escape_text(why))),
        }
    }

    pub(crate) async fn send(
        &mut self,
        kit: &Kit,
        delivery: &Delivery,
    ) -> Result<DeliverReply, ProcedureError> {
        // Another delivery may have spent the challenge.
        let view = DeploymentView::of(&mut self.client).await?;
        let content = Zeroizing::new(kms_state::encode(delivery));
        let action = delivery::action(&view.reply.delivery_challenge, &content);
        let request = DeliverRequest {
            order: Some(kit.sign_as_authority(&view.order(action))?.into()),
            content: content.to_vec(),
        };
        Ok(self.client.deliver(request).await?)
    }
}

fn failure(leader: &NodeStatus, node: NodeId, error: &dyn std::error::Error) -> String {
    let region = leader.region.escape_debug();
    format!("node {node} of {region}: {}", explain(error))
}
