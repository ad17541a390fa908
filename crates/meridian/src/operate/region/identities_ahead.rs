//! Compares the Regions' IAM changes before a promotion, where the candidate cannot (rule 19).
//!
//! From feature level 8 on both sides, a Region reports its position with its promise. Below that,
//! only the operator can ask it.

use futures::future::join_all;
use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{NodeStatus, PeerRegion, StatusRequest},
};
use kms_os::say_err;
use kms_state::{Level, Position, decode, iam::identity_key_id};
use kms_types::{KeyId, Region};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

use crate::failure::Failure;

/// A Region that the candidate has not heard for longer counts as silent.
const HEARD_MS: u64 = 3_000;
/// How long a candidate may take to catch up with a home that responds, as in a failback.
const CATCH_UP_WAIT: Duration = Duration::from_secs(3);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(200);

/// A node that takes longer is left out of the comparison.
const STATUS_LIMIT: Duration = Duration::from_secs(2);

/// Returns the Regions below level 8 that have IAM changes which this promotion would undo.
pub(super) async fn find(
    access: &Access,
    candidate: &mut AdminClient,
    key: Option<KeyId>,
    lost: Option<&Region>,
) -> Result<Vec<String>, Failure> {
    let began = Instant::now();
    loop {
        let mut status = candidate.status(StatusRequest::default()).await?;
        if !moves_identity_key(&status, key, lost) {
            return Ok(Vec::new());
        }
        let peers = status.peer_regions.iter();
        let unasked = Vec::from_iter(peers.filter(|peer| needs_asking(status.level, peer, lost)));
        if unasked.is_empty() {
            return Ok(Vec::new());
        }
        let reports = join_all(unasked.iter().map(|peer| report_of(access, &peer.region))).await;
        let unchecked = unasked.iter().zip(&reports).filter(|(_, it)| it.is_none());
        let unchecked = Vec::from_iter(unchecked.map(|(peer, _)| peer.region.clone()));
        // Read last, so that a change which reaches all Regions meanwhile shows none as ahead.
        status = candidate.status(StatusRequest::default()).await?;
        let ahead = Vec::from_iter(reports.iter().flatten().filter(|it| is_ahead(it, &status)));
        if ahead.iter().any(|it| is_home(it)) && began.elapsed() < CATCH_UP_WAIT {
            sleep(CATCH_UP_PAUSE).await;
            continue;
        }
        let is_lost = |region: &String| lost.is_some_and(|lost| lost.as_str() == region);
        for region in unchecked.iter().filter(|region| !is_lost(region)) {
            say_err!("warning: not checked whether {region} has newer IAM changes.");
        }
        return Ok(ahead.iter().map(|it| it.region.clone()).collect());
    }
}

/// Warns of the data Regions, other than `lost`, that had no say in the new home's records.
pub(super) fn warn_of_silent_regions(status: &NodeStatus, lost: Option<&Region>) {
    let is_lost = |peer: &PeerRegion| lost.is_some_and(|lost| lost.as_str() == peer.region);
    let silent = status.peer_regions.iter().filter(|peer| {
        peer.role == "data" && !is_lost(peer) && peer.last_heard_ms.is_none_or(|ms| ms >= HEARD_MS)
    });
    for PeerRegion { region, .. } in silent {
        say_err!(
            "warning: {region} does not respond, so its IAM changes were not checked. If any are \
             lost, it names them in an alarm when it returns."
        );
    }
}

/// Returns the id of the identity key in the deployment of this node.
pub(super) fn identity_key(status: &NodeStatus) -> Option<KeyId> {
    status.deployment.parse().ok().map(identity_key_id)
}

fn moves_identity_key(status: &NodeStatus, key: Option<KeyId>, lost: Option<&Region>) -> bool {
    let home = &status.identity_home;
    // After an interrupted promotion, a Region names no home.
    let is_covered = match lost {
        Some(lost) => home.is_empty() || home == lost.as_str(),
        None => key == identity_key(status),
    };
    is_covered && status.identity_ready && *home != status.region
}

fn needs_asking(own_level: u32, peer: &PeerRegion, lost: Option<&Region>) -> bool {
    let is_heard = peer.last_heard_ms.is_some_and(|ms| ms < HEARD_MS);
    let is_lost = lost.is_some_and(|lost| lost.as_str() == peer.region);
    let level = Level::from(own_level.min(peer.level.unwrap_or_default()));
    // Waiting for the lost Region's addresses would delay every failover.
    peer.role == "data" && level < Level::SIGNED_IDENTITIES && (is_heard || !is_lost)
}

/// Returns the status of the Region's most advanced node.
async fn report_of(access: &Access, region: &str) -> Option<NodeStatus> {
    let mut contacts = access.region_contacts().into_iter();
    let contact = contacts.find(|it| it.region.as_ref().is_some_and(|it| it.as_str() == region))?;
    let status_of = async |address: &String| {
        let mut node = access.operator().connect(address).await.ok()?;
        timeout(STATUS_LIMIT, node.status(StatusRequest::default()))
            .await
            .ok()?
            .ok()
    };
    let statuses = join_all(contact.nodes.iter().map(status_of)).await;
    let statuses = statuses
        .into_iter()
        .flatten()
        .filter(|it| it.region == region);
    statuses.max_by_key(|status| status.last_applied_index)
}

fn is_home(status: &NodeStatus) -> bool {
    status.identity_home == status.region
}

fn is_ahead(other: &NodeStatus, candidate: &NodeStatus) -> bool {
    let position = |it: &NodeStatus| decode::<Position>(it.identity_position.as_ref()?).ok();
    // A position that cannot be read may be ahead.
    position(other).is_none() || position(other) > position(candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(region: &str, epoch: Option<u64>, sequence: u64) -> NodeStatus {
        let position = epoch.map(|counter| Position {
            epoch: Some(kms_types::Epoch {
                counter,
                region: "us-east-1".parse().unwrap(),
            }),
            sequence,
        });
        NodeStatus {
            region: region.into(),
            identity_home: "home".into(),
            identity_sequence: sequence,
            identity_position: position.as_ref().map(kms_state::encode),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn a_region_is_ahead_by_its_position_or_else_whenever_it_could_be() {
        let candidate = status("candidate", Some(2), 10);
        for (region, epoch, sequence, expected) in [
            ("other", Some(2), 11, true),
            ("other", Some(3), 9, true),
            ("other", Some(1), 11, false),
            ("other", None, 9, true),
        ] {
            let other = status(region, epoch, sequence);
            assert_eq!(
                is_ahead(&other, &candidate),
                expected,
                "{region} {epoch:?} {sequence}"
            );
        }
    }

    #[test]
    fn only_data_regions_that_cannot_report_to_the_candidate_are_asked() {
        let lost: Region = "us-east-1".parse().unwrap();
        for (own_level, region, role, level, last_heard_ms, is_asked) in [
            (8, "eu-west-1", "data", Some(8), Some(10), false),
            (7, "eu-west-1", "data", Some(8), Some(10), true),
            (8, "eu-west-1", "data", Some(7), Some(10), true),
            (8, "eu-west-1", "data", None, None, true),
            (7, "eu-west-1", "witness", Some(7), Some(10), false),
            (7, "us-east-1", "data", Some(7), Some(10), true),
            (7, "us-east-1", "data", Some(7), Some(9_000), false),
        ] {
            let peer = PeerRegion {
                region: region.into(),
                role: role.into(),
                level,
                last_heard_ms,
                ..PeerRegion::default()
            };
            assert_eq!(
                needs_asking(own_level, &peer, Some(&lost)),
                is_asked,
                "{peer:?}"
            );
        }
    }
}
