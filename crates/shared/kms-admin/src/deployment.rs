//! A node's view of the whole deployment, and the orders that change it (rule 17).

use kms_os::system::now;
use kms_region::{Order, OrderedAction};
use kms_state::{DeploymentFact, Directory, Level, NodeAddresses, RegionRole, SignedOrder, decode};
use kms_types::{DeploymentId, Incarnation, Region};
use std::collections::BTreeSet;

use crate::{
    AdminClient, OperatorError,
    access::{Access, Contact},
    admin_messages as messages, node_file,
};

/// The parsed response of one node.
pub struct DeploymentView {
    /// The deployment.
    pub deployment: DeploymentId,
    /// The node's Region.
    pub region: Region,
    /// That Region's incarnation.
    pub incarnation: Incarnation,
    /// The voting Regions.
    pub directory: Directory,
    /// The whole response.
    pub reply: messages::DeploymentReply,
}

impl DeploymentView {
    /// Queries a node.
    pub async fn of(node: &mut AdminClient) -> Result<Self, OperatorError> {
        Self::after(node, None).await
    }

    /// Returns the view after the node's Region has applied an order.
    pub async fn after(
        node: &mut AdminClient,
        order: Option<messages::Order>,
    ) -> Result<Self, OperatorError> {
        let reply = node
            .deployment(messages::DeploymentRequest { order })
            .await?;
        Ok(Self {
            deployment: reply.deployment.parse().map_err(unreadable)?,
            region: reply.region.parse().map_err(unreadable)?,
            incarnation: reply.incarnation.parse().map_err(unreadable)?,
            directory: decode(&reply.directory).map_err(unreadable)?,
            reply,
        })
    }

    /// Returns an unsigned order for the node's Region.
    pub fn order(&self, action: OrderedAction) -> Order {
        order(self.deployment, &self.region, action)
    }

    /// Returns the order that registered the recovery kit.
    pub fn registration(&self) -> Option<SignedOrder> {
        self.reply.trust_root.clone().map(Into::into)
    }

    /// Returns the cluster addresses of a Region.
    pub fn addresses(&self, region: &Region) -> Vec<String> {
        self.reply
            .regions
            .get(region.as_str())
            .cloned()
            .unwrap_or_default()
            .nodes
    }

    /// Returns all Regions, starting with the node's.
    pub fn contacts(&self) -> Vec<Contact> {
        contacts(&self.directory, Some(&self.region), |region| {
            self.addresses(region)
        })
    }
}

/// Returns an order that holds under any directory.
pub fn order(deployment: DeploymentId, region: &Region, action: OrderedAction) -> Order {
    Order {
        deployment,
        region: region.clone(),
        generation: 0,
        issued_at: now(),
        action,
    }
}

/// Lists the voters with `first` in front, since commands default to it, and witnesses last.
pub fn contacts(
    directory: &Directory,
    first: Option<&Region>,
    addresses: impl Fn(&Region) -> Vec<String>,
) -> Vec<Contact> {
    let voters = directory.voters.iter().map(|(region, voter)| Contact {
        region: region.clone(),
        role: match voter.role {
            RegionRole::Data => node_file::Role::Data,
            RegionRole::Witness => node_file::Role::Witness,
        },
        nodes: addresses(region),
    });
    let mut contacts: Vec<_> = voters.collect();
    contacts.sort_by_key(|it| (!directory.is_data(&it.region), Some(&it.region) != first));
    contacts
}

/// Returns the `[[voter]]` tables of a configuration.
pub fn voter_entries(directory: &Directory, contacts: &[Contact]) -> Vec<node_file::Voter> {
    let entries = contacts.iter().filter_map(|contact| {
        let voter = directory.voters.get(&contact.region)?;
        Some(node_file::Voter {
            name: contact.region.to_string(),
            role: contact.role,
            incarnation: voter.incarnation.to_string(),
            verifying_key: hex::encode(voter.verifying_key.0),
            nodes: contact.nodes.clone(),
        })
    });
    entries.collect()
}

/// Tells the operator's directory and all Regions the current nodes of a Region. `before` is its
/// leader's status before the members changed.
pub async fn announce_nodes(
    access: &Access,
    before: messages::NodeStatus,
) -> Result<(), OperatorError> {
    let former: BTreeSet<_> = before.members.into_iter().map(|it| it.cluster).collect();
    // The only node that the operator has named may just have been removed.
    let members = Contact {
        region: before.region.parse().map_err(unreadable)?,
        role: node_file::Role::Data,
        nodes: former.iter().cloned().collect(),
    };
    let mut leader = Access::new(access.operator().clone(), vec![members])
        .leader(None)
        .await?;
    let status = leader.status(messages::StatusRequest::default()).await?;
    let nodes: Vec<_> = status.members.into_iter().map(|it| it.cluster).collect();
    let Some(incarnation) = status.incarnation.and_then(|it| it.parse().ok()) else {
        return Ok(());
    };
    let mut next = NodeAddresses {
        incarnation,
        version: 1,
        nodes,
        former,
    };
    access.remember_nodes(&status.region, &next);
    if Level::from(status.level) < Level::DEPLOYMENT_ORDERS {
        if !status.peer_regions.is_empty() {
            kms_os::say_err!(
                "note: below feature level 6, tell the other Regions with `meridian region link`"
            );
        }
        return Ok(());
    }
    let view = DeploymentView::of(&mut leader).await?;
    if let Ok(last) = decode::<NodeAddresses>(&view.reply.announced) {
        if last.nodes == next.nodes {
            return Ok(());
        }
        next.version = last.version.saturating_add(1);
        next.former
            .extend(last.former.into_iter().chain(last.nodes));
    }
    next.former.retain(|address| !next.nodes.contains(address));
    let order = view.order(OrderedAction::Deployment(DeploymentFact::Addresses(next)));
    let order = leader.sign_order(&order)?;
    DeploymentView::after(&mut leader, Some(order))
        .await
        .map(drop)
}

pub(crate) fn unreadable(error: impl ToString) -> OperatorError {
    OperatorError::OtherAnswer(error.to_string())
}
