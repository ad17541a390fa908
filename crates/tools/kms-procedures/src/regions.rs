//! Changes which Regions vote, and where they are (rule 12).
//!
//! A change takes effect only once a majority of the new voters has accepted it, and keys do not
//! wait for one that is pending. So only a wrong address can cost a quorum.

mod goal;
mod observe;
mod plan;
pub mod prepare;

use kms_admin::{
    AdminClient, OperatorError,
    access::{Access, Contact},
    admin_messages::{self as messages, cost_request::Command},
    confirm::{ConfirmArgs, Cost},
    deployment::DeploymentView,
    node_file::Role,
};
use kms_types::Region;

use self::{
    observe::states,
    plan::{LinkPlan, RemovalPlan},
    prepare::PreparedRegion,
};
use crate::{
    ChangeReport, Notify, ProcedureError, Remainder,
    outlook::Obstacle,
    registers::{self, identity_key},
    thefts::Exposures,
};

/// A change of the voting Regions.
pub struct RegionChange<'a> {
    /// The deployment.
    pub access: &'a Access,
    /// The Region that proposes it; by default the first other one that has a leader.
    pub proposer: Option<&'a Region>,
}

/// Returns why the keys that this leader knows keep the Region from being removed.
pub async fn removal_obstacle(
    mut leader: AdminClient,
    region: &Region,
) -> Result<Option<Obstacle>, ProcedureError> {
    let directory = DeploymentView::of(&mut leader).await?.directory;
    let voters = Vec::from_iter(directory.voters.keys().map(Region::as_str));
    let led = registers::filter(&leader, |it| it.primary == region.as_str()).await?;
    Ok(goal::judge_keys(region, &voters, &led).map(|_| Obstacle::StillPrimary))
}

/// What the operator accepts for the renewal of a lost Region.
#[derive(Debug, Default)]
pub struct Renewal {
    /// The Region's name, as typed.
    pub confirmation: String,
    /// It stays the primary of its keys.
    pub stays_primary: bool,
    /// It also stays the identity home, which undoes IAM changes.
    pub accepts_iam_loss: bool,
    /// No majority of Regions is needed.
    pub is_unsafe: bool,
}

/// A Region that is admitted, or will be once it responds.
pub struct Admission {
    /// It has the invitation that the nodes need.
    pub reply: messages::RegionInviteReply,
    /// What is left to do, besides starting them.
    pub remainders: Vec<Remainder>,
}

impl RegionChange<'_> {
    /// Adds a Region at these addresses.
    pub async fn invite(
        &self,
        prepared: &PreparedRegion,
        nodes: &[String],
    ) -> Result<Admission, ProcedureError> {
        self.probe(&prepared.region, nodes).await?;
        let (mut leader, views) = self.connect(&prepared.region).await?;
        self.await_forgotten(&mut leader, &views, &prepared.region)
            .await?;
        let reply = leader.region_invite(invitation(prepared, nodes)).await?;
        self.remember(&prepared.region, prepared.role, nodes)?;
        let remainders = self.verify(leader, &prepared.region).await;
        Ok(Admission { reply, remainders })
    }

    /// Admits a lost Region as a new incarnation.
    pub async fn renew(
        &self,
        prepared: &PreparedRegion,
        nodes: &[String],
        renewal: Renewal,
    ) -> Result<Admission, ProcedureError> {
        self.probe(&prepared.region, nodes).await?;
        let (mut leader, _) = self.connect(&prepared.region).await?;
        if renewal.stays_primary && !renewal.accepts_iam_loss && !renewal.is_unsafe {
            check_is_not_home(&mut leader, &prepared.region).await?;
        }
        let request = messages::RegionInviteRequest {
            renews: true,
            stays_primary: renewal.stays_primary,
            unsafe_without_majority: renewal.is_unsafe,
            confirmation: renewal.confirmation,
            ..invitation(prepared, nodes)
        };
        let reply = leader.region_invite(request).await?;
        let remainders = self.verify(leader, &prepared.region).await;
        Ok(Admission { reply, remainders })
    }

    /// Announces a Region's new addresses.
    pub async fn link(
        &self,
        region: &Region,
        nodes: &[String],
        confirm: &ConfirmArgs,
    ) -> Result<ChangeReport, ProcedureError> {
        let found = self.look_at(region, nodes).await?;
        let is_there = found.is_node();
        let (mut leader, _) = self.connect(region).await?;
        let view = DeploymentView::of(&mut leader).await?;
        let has_majority = self.others_have_majority(&view, region).await;
        let LinkPlan { announced, losses } =
            LinkPlan::new(region, nodes, &view.addresses(region), &found, has_majority);
        let name = region.to_string();
        confirm.of(&Cost { losses, name })?;
        let request = messages::RegionLinkRequest {
            region: region.to_string(),
            nodes: announced.clone(),
            order: None,
        };
        let mut summary = leader.region_link(request).await?.summary;
        if !is_there {
            summary += ". None of its nodes responds at the new addresses yet, so the earlier ones \
                stay too: repeat the command after the move";
        }
        let role = match view.directory.is_data(region) {
            true => Role::Data,
            false => Role::Witness,
        };
        // The operator must still reach the Region until it has moved.
        self.remember(region, role, if is_there { nodes } else { &announced })?;
        let mut remainders = self.verify(leader, region).await;
        if is_there {
            remainders.extend(self.await_contact(region, nodes).await);
        }
        let steps = vec![summary];
        Ok(ChangeReport { steps, remainders })
    }

    /// Removes a Region, with its vote and its replicas.
    pub async fn remove(
        &self,
        region: &Region,
        is_unsafe: bool,
        confirm: &ConfirmArgs,
        notify: Notify,
    ) -> Result<ChangeReport, ProcedureError> {
        let (mut leader, mut views) = self.connect(region).await?;
        let view = DeploymentView::of(&mut leader).await?;
        let directory = &view.directory;
        if views.iter().all(|it| it.region != region.as_str()) {
            // With --admin, no address of another Region is listed.
            let own = self.probe(region, &view.addresses(region)).await;
            views.extend(own.unwrap_or_default());
        }
        let was_voter = directory.removed.values().any(|it| it.region == *region);
        let is_removed = was_voter && !directory.voters.contains_key(region);
        let removed_as_of = is_removed.then_some(directory.generation);
        let is_data = directory.is_data(region);
        let voters = Vec::from_iter(directory.voters.keys().map(Region::as_str));
        let summary = match RemovalPlan::new(region, is_data, removed_as_of, &states(&views)) {
            RemovalPlan::Finished => format!("`{region}` is removed already"),
            RemovalPlan::Remove { mut losses } => {
                let key = kms_state::iam::identity_key_id(view.deployment);
                let identity = registers::get(&leader, key).await?;
                losses.extend(plan::check_iam_survives(
                    region,
                    &voters,
                    identity.as_ref(),
                    is_unsafe,
                )?);
                self.send_removal(&mut leader, region, is_unsafe, losses, confirm, notify)
                    .await?
            }
        };
        self.access.forget(region)?;
        let mut remainders = self.verify(leader.clone(), region).await;
        match registers::filter(&leader, |it| it.primary == region.as_str()).await {
            Ok(led) => remainders.extend(goal::judge_keys(region, &voters, &led)),
            Err(error) => remainders.push(Remainder::unchecked("every key has a primary", &error)),
        }
        let steps = vec![summary];
        Ok(ChangeReport { steps, remainders })
    }

    async fn send_removal(
        &self,
        leader: &mut AdminClient,
        region: &Region,
        is_unsafe: bool,
        losses: Vec<String>,
        confirm: &ConfirmArgs,
        notify: Notify,
    ) -> Result<String, ProcedureError> {
        let mut request = messages::RegionRemoveRequest {
            region: region.to_string(),
            unsafe_without_majority: is_unsafe,
            ..Default::default()
        };
        let command = Command::RegionRemove(request.clone());
        request.confirmation = confirm
            .of_command_and(leader, command.clone(), &losses)
            .await?;
        // A report is permanent, so it waits for a removal that the Region will not refuse.
        let command = Some(command);
        let cost = leader.cost(messages::CostRequest { command }).await?;
        let is_confirmed = cost.name == request.confirmation;
        if is_confirmed {
            losses.iter().for_each(|loss| notify(loss));
        } else if cost.losses.is_empty() {
            // The Region checks a typed name only for the losses that it knows.
            let name = cost.name;
            confirm.of(&Cost { losses, name })?;
        }
        if is_confirmed || cost.losses.is_empty() {
            Exposures::keep_theft_of(self.access, region, notify).await;
        }
        Ok(leader.region_remove(request).await?.summary)
    }

    /// Cancels a pending change, and returns the proposer's summary.
    pub async fn withdraw(&self) -> Result<String, ProcedureError> {
        let mut leader = self.access.leader(self.proposer).await?;
        let pending = leader.status(Default::default()).await?.directory;
        let summary = leader.region_withdraw(Default::default()).await?.summary;
        // A Region that was only invited.
        let voters = DeploymentView::of(&mut leader).await?.directory.voters;
        let invited = pending.iter().flat_map(|it| &it.next_voters);
        for region in invited.flat_map(|it| it.parse::<Region>()) {
            if !voters.contains_key(&region) {
                self.access.forget(&region)?;
            }
        }
        Ok(summary)
    }

    fn remember(&self, region: &Region, role: Role, nodes: &[String]) -> Result<(), OperatorError> {
        self.access.remember(Contact {
            region: region.clone(),
            role,
            nodes: nodes.to_vec(),
        })
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Data => "data",
        Role::Witness => "witness",
    }
}

fn invitation(prepared: &PreparedRegion, nodes: &[String]) -> messages::RegionInviteRequest {
    messages::RegionInviteRequest {
        region: prepared.region.to_string(),
        role: role_name(prepared.role).into(),
        incarnation: prepared.incarnation.to_string(),
        verifying_key: prepared.verifying_key.clone(),
        nodes: nodes.to_vec(),
        ..Default::default()
    }
}

/// A restored home continues from its backup, and the other Regions give up their newer records.
async fn check_is_not_home(
    leader: &mut AdminClient,
    renewed: &Region,
) -> Result<(), ProcedureError> {
    let status = leader.status(Default::default()).await?;
    // Without the identity key this Region could not take over, but a third one might.
    let mut peers = status.peer_regions.iter();
    let has_third = peers.any(|peer| peer.role == "data" && peer.region != renewed.as_str());
    let Some(key) = identity_key(&status).filter(|_| status.identity_ready || has_third) else {
        return Ok(());
    };
    let register = registers::get(leader, key).await?;
    if register.is_none_or(|it| it.primary != renewed.as_str()) {
        return Ok(());
    }
    Err(ProcedureError::RenewsHome {
        region: renewed.clone(),
        key,
        successor: match status.identity_ready {
            true => status.region,
            false => "REGION".into(),
        },
    })
}
