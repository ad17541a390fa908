//! Connects to the serving nodes of every Region, for commands that ask all Regions.

use futures::future::join_all;
use kms_admin::{
    AdminClient, OperatorError, access::Access, admin_messages::NodeStatus, health::Observations,
};
use kms_state::Level;
use kms_types::Region;
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, sleep};

/// A node is not ready for a moment after a founding, its start or an election, and scripts run
/// commands right after each.
const READY_WAIT: Duration = Duration::from_secs(3);
const READY_PAUSE: Duration = Duration::from_millis(250);

/// One voting Region.
pub struct ServingRegion {
    /// Its nodes that serve, starting with the leader.
    pub nodes: Vec<AdminClient>,
    /// Whether every member is among them.
    pub is_complete: bool,
    /// Whether the operator has any of its addresses.
    pub is_known: bool,
    /// Its feature level.
    pub level: Level,
    /// Whether it takes itself for the identity home.
    pub is_home: bool,
    /// Whether it only votes.
    pub is_witness: bool,
}

/// Returns every voter of the newest directory.
pub async fn regions(access: &Access) -> Result<BTreeMap<Region, ServingRegion>, OperatorError> {
    let seen = observe_when_ready(access).await?;
    let directories = seen.views.iter().flat_map(|it| &it.directory);
    let newest = directories
        .max_by_key(|it| it.generation)
        .ok_or(OperatorError::NoRegion)?;
    let mut found = BTreeMap::new();
    for region in newest.voters.iter().flat_map(|it| it.parse::<Region>()) {
        let name = region.as_str();
        let best = seen.best_view(name);
        let health = seen.judge(name);
        let mut members = Vec::from_iter(best.iter().flat_map(|it| &it.members));
        members.sort_by_key(|it| Some(it.node) != health.leader);
        let serving = members
            .iter()
            .filter(|it| health.serving.contains(&it.node));
        let nodes = join_all(serving.map(|it| access.operator().connect(&it.cluster))).await;
        let nodes = Vec::from_iter(nodes.into_iter().flatten());
        let is_listed = access.nodes_of(&region) > 0;
        let serving = ServingRegion {
            is_complete: best.is_some() && nodes.len() == members.len(),
            is_known: best.is_some() || is_listed,
            level: best.map(|it| it.level.into()).unwrap_or_default(),
            is_home: best.is_some_and(|it| it.identity.home.as_deref() == Some(name)),
            is_witness: seen
                .views
                .iter()
                .flat_map(|it| &it.peers)
                .any(|it| it.region == name && it.role == "witness"),
            nodes,
        };
        found.insert(region, serving);
    }
    Ok(found)
}

/// Asks every node, and waits a moment for those that are not ready.
pub async fn observe_when_ready(access: &Access) -> Result<Observations, OperatorError> {
    let began = Instant::now();
    loop {
        let seen = access.observe().await?;
        if began.elapsed() >= READY_WAIT
            || !seen
                .views
                .iter()
                .any(|it| it.ready == Some(false) && it.not_admitted.is_none())
        {
            return Ok(seen);
        }
        sleep(READY_PAUSE).await;
    }
}

/// Returns the status of a Region's leader.
pub async fn leader_status(
    access: &Access,
    region: Option<&Region>,
) -> Result<NodeStatus, OperatorError> {
    let mut leader = access.leader(region).await?;
    Ok(leader.status(Default::default()).await?)
}
