//! Asks the Regions before and after a change of the voters.

use futures::future::join_all;
use kms_admin::{
    AdminClient, OperatorError,
    access::{Access, Contact, status_in},
    admin_messages as messages,
    deployment::DeploymentView,
    node_file::Role,
    operator::NodeView,
};
use kms_types::Region;
use std::{cmp::Reverse, time::Duration};
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};

use super::{
    RegionChange, goal,
    plan::{self, Found, RegionState},
};
use crate::{
    ProcedureError, Remainder,
    registers::{self, is_live, is_member},
};

/// Regions digest a change within a second or two. After this time, their refusal names the cause.
const SETTLE_WAIT: Duration = Duration::from_secs(15);
/// Regions send each other a message every second.
const CONTACT_WAIT: Duration = Duration::from_secs(10);
const IN_FLIGHT: Duration = Duration::from_millis(500);
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);

impl RegionChange<'_> {
    /// Returns the proposer's leader, once the Regions that respond have digested the last change.
    pub(super) async fn connect(
        &self,
        changed: &Region,
    ) -> Result<(AdminClient, Vec<NodeView>), ProcedureError> {
        let views = self
            .observe_until(&[], |states| plan::is_settled(changed, states))
            .await?;
        let listed = Vec::from_iter(self.access.regions().map(|(region, _)| region));
        let proposer = self
            .proposer
            .or(plan::proposer(changed, &listed, &states(&views)));
        Ok((self.access.leader(proposer).await?, views))
    }

    /// `unlisted` has the addresses of Regions that the operator's own list lacks.
    async fn observe_until(
        &self,
        unlisted: &[String],
        is_done: impl Fn(&[RegionState]) -> bool,
    ) -> Result<Vec<NodeView>, OperatorError> {
        let deadline = Instant::now() + SETTLE_WAIT;
        loop {
            let more = join_all(unlisted.iter().map(|at| self.access.operator().status(at)));
            let (views, more) = tokio::join!(self.access.views(), more);
            let views = Vec::from_iter(views?.into_iter().chain(more.into_iter().flatten()));
            if is_done(&states(&views)) || Instant::now() >= deadline {
                return Ok(views);
            }
            sleep(PAUSE).await;
        }
    }

    /// A majority has accepted the change. This checks that the other voters that respond go by it
    /// too, as a failover needs.
    pub(super) async fn verify(
        &self,
        mut proposer: AdminClient,
        changed: &Region,
    ) -> Vec<Remainder> {
        let checked = async {
            let view = DeploymentView::of(&mut proposer).await?;
            let voters = view.directory.voters.keys();
            let unlisted = voters.filter(|it| *it != changed && self.access.nodes_of(it) == 0);
            let unlisted = Vec::from_iter(unlisted.flat_map(|it| view.addresses(it)));
            let generation = view.directory.generation;
            let judge = |states: &[RegionState]| goal::judge_voters(generation, changed, states);
            let views = self
                .observe_until(&unlisted, |it| judge(it).is_empty())
                .await?;
            Ok::<_, OperatorError>(judge(&states(&views)))
        };
        let what = "the other Regions have learned of the change";
        checked
            .await
            .unwrap_or_else(|error| vec![Remainder::unchecked(what, &error)])
    }

    /// Waits until a Region hears a message that was sent to its new addresses.
    pub(super) async fn await_contact(
        &self,
        region: &Region,
        nodes: &[String],
    ) -> Option<Remainder> {
        sleep(IN_FLIGHT).await;
        let began = Instant::now();
        let own = Contact {
            region: region.clone(),
            role: Role::Data,
            nodes: nodes.to_vec(),
        };
        let own = Access::new(self.access.operator().clone(), vec![own]);
        while began.elapsed() < CONTACT_WAIT {
            let elapsed = began.elapsed();
            let views = own.views().await.unwrap_or_default();
            let mut ages = views
                .iter()
                .flat_map(|it| &it.peers)
                .flat_map(|it| it.last_heard_ms);
            if ages.any(|ms| Duration::from_millis(ms) < elapsed) {
                return None;
            }
            sleep(PAUSE).await;
        }
        Some(Remainder::NotReached(region.clone()))
    }

    /// Returns the Region's nodes that respond at these addresses. Fails for one of another Region.
    pub(super) async fn probe(
        &self,
        region: &Region,
        nodes: &[String],
    ) -> Result<Vec<NodeView>, OperatorError> {
        let operator = self.access.operator();
        let asked = nodes.iter().map(|at| status_in(operator, at, Some(region)));
        let responses = join_all(asked).await.into_iter();
        responses
            .filter(|it| matches!(it, Ok(_) | Err(OperatorError::OtherRegion { .. })))
            .collect()
    }

    pub(super) async fn look_at(
        &self,
        region: &Region,
        nodes: &[String],
    ) -> Result<Found, OperatorError> {
        let views = self.probe(region, nodes).await?;
        let is_own = |view: &NodeView| {
            let mut members = view.members.iter();
            members.any(|it| it.node == view.node && nodes.contains(&it.cluster))
        };
        if views.iter().any(is_own) {
            return Ok(Found::Member);
        } else if !views.is_empty() {
            return Ok(Found::Forwarded);
        }
        for address in nodes {
            if let Ok(Ok(_)) = timeout(CONNECT_LIMIT, TcpStream::connect(address)).await {
                return Ok(Found::Stranger(address.clone()));
            }
        }
        Ok(Found::Nothing)
    }

    pub(super) async fn others_have_majority(
        &self,
        view: &DeploymentView,
        region: &Region,
    ) -> bool {
        let voters = &view.directory.voters;
        let asked = voters.keys().filter(|it| *it != region).map(async |other| {
            let own = self.probe(other, &view.addresses(other)).await;
            own.is_ok_and(|own| !own.is_empty()) || *other == view.region
        });
        join_all(asked).await.into_iter().filter(|it| *it).count() * 2 > voters.len()
    }

    /// An invitation is refused until the primaries have dropped an earlier Region of that name.
    pub(super) async fn await_forgotten(
        &self,
        leader: &mut AdminClient,
        views: &[NodeView],
        region: &Region,
    ) -> Result<(), ProcedureError> {
        let directory = DeploymentView::of(leader).await?.directory;
        let mut removed = directory.removed.values();
        if directory.voters.contains_key(region) || !removed.any(|it| it.region == *region) {
            return Ok(());
        }
        let mut leaders = vec![leader.clone()];
        let others = views
            .iter()
            .filter(|it| it.is_leader() && it.region != region.as_str());
        for address in others.filter_map(NodeView::leader_address) {
            leaders.push(self.access.operator().connect(address).await?);
        }
        let deadline = Instant::now() + SETTLE_WAIT;
        let lists = |it: &messages::RegisterView| is_live(it) && is_member(it, region);
        for leader in &leaders {
            while !registers::filter(leader, lists).await?.is_empty() && Instant::now() < deadline {
                sleep(PAUSE).await;
            }
        }
        Ok(())
    }
}

/// Returns one state for each Region: its leader's, or else that of its most advanced node.
pub(super) fn states(views: &[NodeView]) -> Vec<RegionState> {
    let mut best = Vec::from_iter(views);
    best.sort_by_key(|it| (&it.region, Reverse((it.is_leader(), it.term, it.applied))));
    best.dedup_by_key(|it| it.region.clone());
    best.into_iter().filter_map(state_of).collect()
}

fn state_of(view: &NodeView) -> Option<RegionState> {
    let directory = view.directory.as_ref()?;
    let is_heard = |ms: u64| ms < crate::promotion::HEARD_MS;
    let peers = view.peers.iter();
    let heard = peers.filter(|peer| peer.last_heard_ms.is_some_and(is_heard));
    Some(RegionState {
        region: view.region.clone(),
        has_leader: view.is_leader(),
        generation: directory.generation,
        is_reading: directory.reading,
        is_excluded: directory.removed || directory.rolled_back_by.is_some(),
        hears: heard.map(|peer| peer.region.clone()).collect(),
        lost_iam_changes: view.identity.lost_changes.clone(),
    })
}
