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
use kms_state::{Level, iam::identity_key_id};
use kms_types::{KeyId, Region};
use std::time::Duration;
use tokio::time::{Instant, sleep};

use crate::failure::Failure;

/// A Region that the candidate has not heard for longer counts as silent.
const HEARD_MS: u64 = 3_000;
/// How long a candidate may take to catch up with a home that responds, as in a failback.
const CATCH_UP_WAIT: Duration = Duration::from_secs(3);
const CATCH_UP_PAUSE: Duration = Duration::from_millis(200);

/// The identity records of one Region, as its status shows them in every release.
#[derive(Debug)]
struct IdentityReport {
    region: String,
    is_home: bool,
    sequence: u64,
}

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
        let own = IdentityReport {
            region: status.region.clone(),
            is_home: false,
            sequence: status.identity_sequence,
        };
        let ahead = Vec::from_iter(reports.iter().flatten().filter(|it| it.is_ahead_of(&own)));
        if ahead.iter().any(|it| it.is_home) && began.elapsed() < CATCH_UP_WAIT {
            sleep(CATCH_UP_PAUSE).await;
            continue;
        }
        let is_lost = |region: &String| lost.is_some_and(|lost| lost.as_str() == region);
        for region in unchecked.iter().filter(|region| !is_lost(region)) {
            say_err!("warning: not checked whether {region} has newer IAM changes.");
        }
        let ahead = Vec::from_iter(ahead.iter().map(|it| it.region.clone()));
        if !ahead.is_empty() && Level::from(status.knows_level) < Level::SIGNED_IDENTITIES {
            return Err(Failure::Description(format!(
                "nothing was promoted: newer IAM changes are reported by {}, and the release of {} \
                 can neither take them nor leave the identity key out. Promote a Region that you \
                 trust and that has them, or pass --accept-iam-loss",
                ahead.join(", "),
                own.region
            )));
        }
        return Ok(ahead);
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

/// Returns the report of the Region's most advanced node.
async fn report_of(access: &Access, region: &str) -> Option<IdentityReport> {
    let mut contacts = access.region_contacts().into_iter();
    let contact = contacts.find(|it| it.region.as_ref().is_some_and(|it| it.as_str() == region))?;
    let views = join_all(contact.nodes.iter().map(|at| access.operator().status(at))).await;
    let views = views.into_iter().flatten().filter(|it| it.region == region);
    let view = views.max_by_key(|view| view.applied)?;
    Some(IdentityReport {
        is_home: view.identity.home.as_deref() == Some(region),
        region: view.region,
        sequence: view.identity.sequence,
    })
}

impl IdentityReport {
    /// A former home can have more changes than its successor, and yet lack the successor's.
    fn is_ahead_of(&self, candidate: &Self) -> bool {
        self.sequence > candidate.sequence || self.is_home && self.sequence != candidate.sequence
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(region: &str, home: &str, sequence: u64) -> IdentityReport {
        IdentityReport {
            region: region.into(),
            is_home: region == home,
            sequence,
        }
    }

    #[test]
    fn a_region_is_ahead_if_it_has_more_changes_or_is_a_home_with_other_ones() {
        let candidate = report("b", "a", 10);
        for (other, is_ahead) in [
            (report("c", "a", 11), true),
            (report("c", "a", 10), false),
            (report("c", "a", 9), false),
            (report("a", "a", 10), false),
            (report("a", "a", 9), true),
        ] {
            assert_eq!(other.is_ahead_of(&candidate), is_ahead, "{other:?}");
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
