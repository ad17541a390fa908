//! Finds the IAM changes that a promotion would undo although a running Region has them (rule 19).
//!
//! A Region reports its changes to the candidate with its promise. One that is cut off from the
//! candidate, or below feature level 8, cannot, but may still respond to the operator.

use futures::future::join_all;
use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{NodeStatus, PeerRegion, Role},
    deployment::DeploymentView,
};
use kms_state::Level;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

use super::{CATCH_UP_PAUSE, HEARD_MS, PromotionScope};
use crate::{
    ProcedureError,
    registers::{awaits_repeats, identity_key, identity_position as position},
};

/// A node connects to the other Regions within this time after its start.
const START_MS: u64 = 10_000;
const STATUS_LIMIT: Duration = Duration::from_secs(2);
/// Shorter, because it delays every failover from hosts that drop packets.
const LOST_STATUS_LIMIT: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Eq)]
enum IamDecision {
    /// The candidate has every change, or fetches the rest during the promotion.
    Proceed,
    Wait,
    /// These Regions have changes that the candidate cannot get.
    Behind(Vec<String>),
}

/// Returns the Regions whose changes this promotion would undo.
pub(super) async fn find(
    access: &Access,
    candidate: &mut AdminClient,
    scope: &PromotionScope,
) -> Result<Vec<String>, ProcedureError> {
    let status = candidate.status(Default::default()).await?;
    if !moves_identity_key(&status, scope) {
        return Ok(Vec::new());
    }
    let deployment = DeploymentView::of(candidate).await?;
    let mut asked = Vec::new();
    for mut contact in deployment.contacts() {
        if contact.region == deployment.region || !deployment.directory.is_data(&contact.region) {
            continue;
        }
        // The operator may reach a Region at other addresses than its peers do.
        for listed in access.region_contacts() {
            if listed.region.as_ref() == Some(&contact.region) {
                contact.nodes.retain(|it| !listed.nodes.contains(it));
                contact.nodes.extend(listed.nodes);
            }
        }
        let limit = match scope.lost() == Some(&contact.region) {
            true => LOST_STATUS_LIMIT,
            false => STATUS_LIMIT,
        };
        let voter = deployment.directory.voters.get(&contact.region);
        let incarnation = voter.map(|it| it.incarnation.to_string());
        asked.push((contact.nodes, incarnation, limit));
    }
    let began = Instant::now();
    loop {
        let mut reports = Vec::new();
        for (nodes, incarnation, limit) in &asked {
            reports.push(report_of(access, nodes, incarnation, *limit));
        }
        let reports = Vec::from_iter(join_all(reports).await.into_iter().flatten());
        // Read last, so that a change which reaches all Regions meanwhile shows none as ahead.
        let status = candidate.status(Default::default()).await?;
        match decide(&status, &reports, began.elapsed()) {
            IamDecision::Proceed => return Ok(Vec::new()),
            IamDecision::Wait => sleep(CATCH_UP_PAUSE).await,
            IamDecision::Behind(regions) => return Ok(regions),
        }
    }
}

fn decide(candidate: &NodeStatus, others: &[NodeStatus], waited: Duration) -> IamDecision {
    let may_wait = waited < Duration::from_millis(START_MS);
    if may_wait && others.iter().any(|it| awaits_repeats(it, candidate)) {
        return IamDecision::Wait;
    }
    let ahead = Vec::from_iter(others.iter().filter(|it| !has_all_of(candidate, it)));
    if ahead.is_empty() {
        return IamDecision::Proceed;
    }
    // A link that has only just failed still looks good.
    if waited < Duration::from_millis(HEARD_MS) {
        return IamDecision::Wait;
    }
    let is_relayed = |region: &NodeStatus| {
        let mut linked = others.iter().filter(|it| can_report(it, candidate));
        linked.any(|it| has_all_of(it, region))
    };
    let cut_off = Vec::from_iter(ahead.into_iter().filter(|it| !is_relayed(it)));
    let may_connect = |region: &&NodeStatus| {
        !is_isolated(region, candidate) && region.uptime_ms.min(candidate.uptime_ms) < START_MS
    };
    if cut_off.is_empty() {
        IamDecision::Proceed
    } else if cut_off.iter().any(may_connect) && may_wait {
        IamDecision::Wait
    } else {
        IamDecision::Behind(cut_off.iter().map(|it| it.region.clone()).collect())
    }
}

fn moves_identity_key(status: &NodeStatus, scope: &PromotionScope) -> bool {
    let home = &status.identity_home;
    let is_covered = match scope {
        // After an interrupted promotion, a Region names no home.
        PromotionScope::Lost(lost) => home.is_empty() || home == lost.as_str(),
        PromotionScope::Key(key) => Some(*key) == identity_key(status),
    };
    is_covered && status.identity_ready && *home != status.region
}

/// A position that cannot be read may be ahead of any.
fn has_all_of(one: &NodeStatus, other: &NodeStatus) -> bool {
    position(other).is_some_and(|other| position(one) >= Some(other))
}

pub(super) fn is_heard(peer: &PeerRegion) -> bool {
    peer.last_heard_ms.is_some_and(|ms| ms < HEARD_MS)
}

fn is_isolated(one: &NodeStatus, other: &NodeStatus) -> bool {
    let mut isolated = [one, other].into_iter().flat_map(|it| &it.directory);
    isolated.any(|it| it.isolated.contains(&one.region) || it.isolated.contains(&other.region))
}

/// Returns `true` if the candidate learns of the Region's changes from its promise.
fn can_report(region: &NodeStatus, candidate: &NodeStatus) -> bool {
    let hears = |one: &NodeStatus, other: &NodeStatus| {
        let mut peers = one.peer_regions.iter();
        peers.any(|peer| peer.region == other.region && is_heard(peer))
    };
    Level::from(region.level.min(candidate.level)) >= Level::SIGNED_IDENTITIES
        && hears(region, candidate)
        && hears(candidate, region)
        && !is_isolated(region, candidate)
}

/// Returns the status of the Region's most advanced node. A replaced incarnation has no say.
async fn report_of(
    access: &Access,
    nodes: &[String],
    incarnation: &Option<String>,
    limit: Duration,
) -> Option<NodeStatus> {
    let mut queries = Vec::new();
    for address in nodes {
        queries.push(timeout(limit, async move {
            let mut node = access.operator().connect(address).await.ok()?;
            node.status(Default::default()).await.ok()
        }));
    }
    let statuses = join_all(queries).await.into_iter().flatten().flatten();
    // Only a leader knows which peers it hears.
    statuses
        .filter(|it| it.incarnation == *incarnation)
        .max_by_key(|it| (position(it), it.role() == Role::Leader, it.term))
}

#[cfg(test)]
mod tests;
