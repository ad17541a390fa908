//! Signs a theft or an acknowledgement, and gives it to every Region that responds. Those pass it
//! on to the others (rule 17).

use futures::future::join_all;
use kms_admin::{
    AdminClient, AdminError, OperatorError,
    access::Access,
    admin_messages::{ExposuresReply, NodeStatus, Order},
    deployment::DeploymentView,
};
use kms_crypto::VerifyingKey;
use kms_failover::risk::secrets::SecretKind;
use kms_region::OrderedAction;
use kms_state::{
    DeploymentFact, Directory, Level, RegionKeyNames, RegionRole, RobbedRegion, StolenItem,
    TheftAcknowledgement, TheftId, TheftReport, Voter,
};
use kms_types::{Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use super::Theft;
use crate::{kit::public, serving};

/// How far the robbed Region's clock may move the date of a report beyond the other Regions' time.
const MAX_CLOCK_SKEW_MS: u64 = 15 * 60_000;

/// One node of each Region that responds.
pub(super) struct Responders(Vec<Responder>);

struct Responder {
    region: Region,
    client: AdminClient,
    view: DeploymentView,
    status: NodeStatus,
    /// `None` below the feature level of these orders.
    exposures: Option<ExposuresReply>,
}

/// The result of sending an order.
#[derive(Default)]
pub(super) struct Delivery {
    pub(super) accepted: BTreeSet<Region>,
    /// Each Region that has the feature level and refused, with the reason.
    pub(super) failures: Vec<String>,
}

impl Responders {
    /// The query that follows every order names the Regions that are missing here.
    pub(super) async fn find(access: &Access) -> Self {
        let regions = serving::regions(access).await.unwrap_or_default();
        let found = regions.into_iter().map(async |(region, serving)| {
            for client in serving.nodes {
                if let Ok(responder) = Responder::query(region.clone(), client).await {
                    return Some(responder);
                }
            }
            None
        });
        Self(join_all(found).await.into_iter().flatten().collect())
    }

    /// Returns the entry of a present or former Region, from which a node was stolen.
    pub(super) fn voter(&self, region: &Region) -> Option<Voter> {
        let directory = newest_directory(&self.informants(Some(region)))?;
        directory.voters.get(region).cloned().or_else(|| {
            let mut removed = directory.removed.iter();
            let (incarnation, former) = removed.find(|(_, former)| former.region == *region)?;
            Some(Voter {
                incarnation: *incarnation,
                verifying_key: former.verifying_key,
                // The directory forgets the role, and this one exposes more.
                role: RegionRole::Data,
            })
        })
    }

    /// `replaced` names the kinds whose present secrets are already the new ones.
    pub(super) async fn report(&mut self, theft: Theft<'_>, replaced: &[SecretKind]) -> Delivery {
        match self.draft_report(theft, replaced) {
            Some(report) => self.deliver(DeploymentFact::Theft(Box::new(report))).await,
            None => Delivery::default(),
        }
    }

    pub(super) fn thefts(&self) -> BTreeSet<TheftId> {
        let ids = self.replies().flat_map(|reply| &reply.thefts);
        ids.flat_map(|id| id[..].try_into()).map(TheftId).collect()
    }

    pub(super) async fn acknowledge(
        &mut self,
        thefts: BTreeSet<TheftId>,
        names: &[String],
    ) -> Delivery {
        if thefts.is_empty() {
            return Delivery::default();
        }
        let names = names.to_vec();
        let acknowledgement = TheftAcknowledgement { thefts, names };
        self.deliver(DeploymentFact::Acknowledgement(acknowledgement))
            .await
    }

    fn draft_report(&self, theft: Theft<'_>, replaced: &[SecretKind]) -> Option<TheftReport> {
        let informants = self.informants(match theft {
            Theft::OperatorDirectory => return None,
            Theft::Kit => None,
            Theft::Node(region) | Theft::Witness(region) => Some(region),
        });
        let directory = newest_directory(&informants)?;
        let (item, voters) = match theft {
            Theft::OperatorDirectory => return None,
            Theft::Kit => (StolenItem::Kit, directory.voters.clone()),
            Theft::Node(region) | Theft::Witness(region) => (
                StolenItem::Node,
                BTreeMap::from([(region.clone(), self.voter(region)?)]),
            ),
        };
        let regions = voters.into_iter().map(|(region, voter)| {
            let mut responders = self.0.iter();
            let own = responders.find(|it| it.view.incarnation == voter.incarnation);
            let keys = own.and_then(|it| key_names(&it.status));
            (region, RobbedRegion { voter, keys })
        });
        let registrations = informants.iter().filter_map(|it| it.view.registration());
        let roots = registrations.filter_map(|order| public::trust_root(&order));
        let last_retirement = roots.flat_map(|root| root.retired).map(|(_, at)| at).max();
        let latest_ms = self.replies().map(|reply| reply.time_ms).max()?;
        let times = informants.iter().flat_map(|it| &it.exposures);
        let limit_ms = times
            .map(|it| it.time_ms.saturating_add(MAX_CLOCK_SKEW_MS))
            .max();
        Some(TheftReport {
            item,
            at: Timestamp::from_millis(limit_ms.map_or(latest_ms, |limit| latest_ms.min(limit))),
            generation: directory.generation,
            regions: regions.collect(),
            last_retirement: last_retirement.filter(|_| !replaced.contains(&SecretKind::Authority)),
            is_rekeying: replaced.contains(&SecretKind::SigningKey),
        })
    }

    /// Returns a report that is not sent yet, with its id.
    pub(super) fn signed_report(&self, theft: Theft<'_>) -> Option<(TheftId, Order)> {
        let report = self.draft_report(theft, &[])?;
        let signed = self.sign(DeploymentFact::Theft(Box::new(report)))?.ok()?;
        Some((TheftId::of(&signed.clone().into()), signed))
    }

    fn sign(&self, fact: DeploymentFact) -> Option<Result<Order, AdminError>> {
        let first = self.0.first()?;
        Some(
            first
                .client
                .sign_order(&first.view.order(OrderedAction::Deployment(fact))),
        )
    }

    async fn deliver(&mut self, fact: DeploymentFact) -> Delivery {
        match self.sign(fact) {
            Some(Ok(signed)) => self.send(signed).await,
            failed => Delivery {
                failures: Vec::from_iter(
                    failed
                        .and_then(Result::err)
                        .map(|it| format!("any Region: {it}")),
                ),
                ..Delivery::default()
            },
        }
    }

    pub(super) async fn send(&mut self, signed: Order) -> Delivery {
        let mut delivery = Delivery::default();
        let able = self.0.iter_mut().filter(|it| it.exposures.is_some());
        let results = able.map(async |Responder { client, view, .. }| {
            let result = DeploymentView::after(client, Some(signed.clone())).await;
            (view.region.clone(), result)
        });
        for (region, result) in join_all(results).await {
            match result {
                Ok(_) => delivery.accepted.extend([region]),
                Err(error) => delivery.failures.push(format!("{region}: {error}")),
            }
        }
        delivery
    }

    /// The thief may speak for the `robbed` Region, so it is believed only if no other responds.
    fn informants(&self, robbed: Option<&Region>) -> Vec<&Responder> {
        let others = Vec::from_iter(self.0.iter().filter(|it| Some(&it.region) != robbed));
        match others.is_empty() {
            true => self.0.iter().collect(),
            false => others,
        }
    }

    fn replies(&self) -> impl Iterator<Item = &ExposuresReply> {
        self.0.iter().flat_map(|it| &it.exposures)
    }
}

impl Responder {
    async fn query(region: Region, mut client: AdminClient) -> Result<Self, OperatorError> {
        let view = DeploymentView::of(&mut client).await?;
        let exposures = match Level::from(view.reply.level) >= Level::THEFT_ORDERS {
            true => Some(client.exposures(Default::default()).await?),
            false => None,
        };
        Ok(Self {
            region,
            status: client.status(Default::default()).await?,
            client,
            view,
            exposures,
        })
    }
}

fn newest_directory<'a>(responders: &[&'a Responder]) -> Option<&'a Directory> {
    let directories = responders.iter().map(|it| &it.view.directory);
    directories.max_by_key(|directory| directory.generation)
}

fn key_names(status: &NodeStatus) -> Option<RegionKeyNames> {
    let signing_key = hex::decode(&status.known_signing_key).ok()?;
    let root_keys = status.root_keys.iter().map(|name| name.parse().ok());
    Some(RegionKeyNames {
        signing_key: VerifyingKey(signing_key.try_into().ok()?),
        root_keys: root_keys.collect::<Option<_>>()?,
        domain_version: status.domain_keys.last().map(|key| key.version),
    })
}
