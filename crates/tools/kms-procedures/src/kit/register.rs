//! Registers a recovery kit, by delivering its trust root to every Region.

use futures::future::join_all;
use kms_admin::{
    AdminClient, OperatorError,
    access::{Access, Contact},
    deployment::DeploymentView,
};
use kms_os::error::explain;
use kms_region::OrderedAction;
use kms_state::{DeploymentFact, Level, SignedOrder, TrustRoot};
use kms_types::Region;

use super::{Kit, public, trust};
use crate::{KitError, ProcedureError};

/// The leader of one Region.
pub(super) struct RegionLeader {
    pub(super) client: AdminClient,
    pub(super) view: DeploymentView,
}

/// The leaders of all voting Regions, which have feature level 6.
pub(super) struct AllLeaders(pub(super) Vec<RegionLeader>);

/// Registers the kit in every Region, and returns the version of the trust root.
pub async fn register(access: &Access, kit: &Kit) -> Result<u64, ProcedureError> {
    let mut leaders = AllLeaders::find(access, kit).await?;
    let root = kit.next_root(kit, &leaders.registrations())?;
    let registration = leaders.deliver(&root, kit).await?;
    if let Some(dir) = access.folder() {
        public::write(dir, &registration)?;
    }
    Ok(root.version)
}

/// Finds the leader of each voting Region, including those that the operator has not listed.
pub(super) async fn find_leaders(
    access: &Access,
) -> Result<Vec<(Region, Result<RegionLeader, ProcedureError>)>, ProcedureError> {
    let views = access.views().await?;
    let views = views.iter().filter(|view| view.leader_address().is_some());
    let newest = views.max_by_key(|view| {
        (
            view.directory.as_ref().map(|it| it.generation),
            view.is_leader(),
        )
    });
    let address = newest.and_then(|view| view.leader_address());
    let mut node = match address {
        Some(address) => access.operator().connect(address).await?,
        None => access.leader(None).await?,
    };
    let mut contacts = DeploymentView::of(&mut node).await?.contacts();
    for known in access.region_contacts() {
        let same = contacts
            .iter_mut()
            .filter(|it| Some(&it.region) == known.region.as_ref());
        same.for_each(|contact| contact.nodes.clone_from(&known.nodes));
    }
    let access = Access::new(access.operator().clone(), contacts);
    let found = access.regions().map(async |(region, _)| {
        let leader = async {
            let mut client = access.leader(Some(region)).await?;
            let view = DeploymentView::of(&mut client).await?;
            Ok(RegionLeader { client, view })
        };
        (region.clone(), leader.await)
    });
    Ok(join_all(found).await)
}

impl AllLeaders {
    pub(super) async fn find(access: &Access, kit: &Kit) -> Result<Self, ProcedureError> {
        let mut leaders = Vec::new();
        let mut failures = Vec::new();
        for (region, leader) in find_leaders(access).await? {
            match leader {
                Ok(leader) if Level::from(leader.view.reply.level) < Level::DEPLOYMENT_ORDERS => {
                    failures.push(format!(
                        "{region}: needs feature level 6; run `meridian region upgrade`"
                    ));
                }
                Ok(leader) => {
                    kit.check_deployment(leader.view.deployment, region)?;
                    trust::check_online(&kit.authority, &leader.view)?;
                    leaders.push(leader);
                }
                Err(error) => failures.push(format!("{region}: {}", explain(&error))),
            }
        }
        match failures.is_empty() {
            true => Ok(Self(leaders)),
            false => Err(KitError::NotEverywhere(failures).into()),
        }
    }

    pub(super) fn registrations(&self) -> Vec<SignedOrder> {
        self.0
            .iter()
            .filter_map(|leader| leader.view.registration())
            .collect()
    }

    /// Returns each Region with the addresses of its members, the identity home first.
    pub(super) async fn contacts(&mut self) -> Result<Vec<Contact>, ProcedureError> {
        let first = self.0.first_mut().ok_or(OperatorError::NoAddress)?;
        let home = first.client.status(Default::default()).await?.identity_home;
        let own = |view: &DeploymentView| {
            view.contacts()
                .into_iter()
                .find(|it| it.region == view.region)
        };
        let mut contacts: Vec<_> = self
            .0
            .iter()
            .filter_map(|leader| own(&leader.view))
            .collect();
        contacts.sort_by_key(|contact| contact.region.as_str() != home);
        Ok(contacts)
    }

    /// Puts `root` in force in every Region, and returns its order.
    pub(super) async fn deliver(
        &mut self,
        root: &TrustRoot,
        signer: &Kit,
    ) -> Result<SignedOrder, ProcedureError> {
        let action = OrderedAction::Deployment(DeploymentFact::Trust(Box::new(root.clone())));
        let order = self
            .0
            .first()
            .ok_or(OperatorError::NoAddress)?
            .view
            .order(action);
        // A Region that is added later can verify only the authority's signature.
        let signed = signer.sign_as_authority(&order)?;
        let mut failures = Vec::new();
        for RegionLeader { client, view } in &mut self.0 {
            let mut result = DeploymentView::after(client, Some(signed.clone().into())).await;
            let registered = view.registration().as_ref().and_then(public::trust_root);
            // The authority may have been taken out of `ca.pem` by hand.
            if result.is_err() && registered.is_some_and(|it| it.kit == signer.verifying_key()) {
                result = DeploymentView::after(client, Some(signer.sign(&order).into())).await;
            }
            match result {
                Ok(after)
                    if after
                        .registration()
                        .and_then(|it| public::trust_root(&it))
                        .as_ref()
                        == Some(root) =>
                {
                    *view = after;
                }
                Ok(_) => failures.push(format!(
                    "{}: another kit was registered meanwhile",
                    view.region
                )),
                Err(error) => failures.push(format!("{}: {}", view.region, explain(&error))),
            }
        }
        match failures.is_empty() {
            true => Ok(signed),
            false => Err(KitError::NotEverywhere(failures).into()),
        }
    }
}
