//! Keeps this node's view of the other Regions with the directory: where they are reached, and
//! whose nodes may use the link to this one.

use kms_engine::group::Group;
use kms_state::{Directory, State};
use kms_transport::{KnownRegions, TonicRegionLink};
use kms_types::Region;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Between two looks. Entries come by the thousand in a second, a new directory hardly ever.
const PAUSE: Duration = Duration::from_millis(20);

/// Follows the directory of Regions.
pub(crate) struct DirectoryWatch {
    pub(crate) group: Group,
    pub(crate) link: Arc<TonicRegionLink>,
    pub(crate) certificates: Arc<crate::keys::certificates::Certificates>,
    /// Of the configuration and of the invitation: used for Regions that the directory gives no
    /// addresses for.
    pub(crate) configured: BTreeMap<Region, Vec<String>>,
    /// Read by the cluster port.
    pub(crate) admitted: watch::Sender<KnownRegions>,
}

impl DirectoryWatch {
    /// Follows until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let mut followed = None;
        let rounds = async {
            loop {
                let seen = self.group.applied().index;
                self.follow_changes(&mut followed);
                tokio::time::sleep(PAUSE).await;
                self.group.until_entry_after(seen).await;
            }
        };
        stop.run_until_cancelled(rounds).await;
    }

    fn follow_changes(&self, followed: &mut Option<(Vec<Directory>, u64)>) {
        let state = &self.group.applied().state;
        let now = Some((directories(state).cloned().collect(), state.stop_sequence()));
        if *followed != now {
            self.follow(state);
            *followed = now;
        }
    }

    pub(crate) fn follow(&self, state: &State) {
        self.certificates.trust(state);
        let mut peers = addresses(state, &self.configured);
        // No announcement overrides `region link`, which can thus repair a false one.
        for (region, linked) in directories(state).flat_map(|directory| &directory.links) {
            if let Some(nodes) = peers.get_mut(region)
                && !linked.iter().any(|address| nodes.contains(address))
            {
                nodes.extend(linked.iter().cloned());
            }
        }
        self.link.set_peers(peers);
        self.admitted.send_replace(known(state, &self.configured));
    }
}

fn directories(state: &State) -> impl Iterator<Item = &Directory> {
    // The one in force comes last: its addresses count.
    state
        .next_directory()
        .map(|next| &next.directory)
        .into_iter()
        .chain(state.directory())
}

/// Where each other Region is reached. Regions that were removed are kept as far as they are
/// configured: they are told.
pub(crate) fn addresses(
    state: &State,
    configured: &BTreeMap<Region, Vec<String>>,
) -> BTreeMap<Region, Vec<String>> {
    let mut addresses = configured.clone();
    for directory in directories(state) {
        addresses.extend(directory.links.clone());
    }
    for region in state.directory().iter().flat_map(|it| it.voters.keys()) {
        if let Some(announced) = state.announced_addresses(region) {
            announced.update(addresses.entry(region.clone()).or_default());
        }
    }
    addresses.retain(|region, nodes| state.region() != Some(region) && !nodes.is_empty());
    addresses
}

/// Whose messages are taken at all; what they may do depends on their signatures.
fn known(state: &State, configured: &BTreeMap<Region, Vec<String>>) -> KnownRegions {
    let mut known = KnownRegions::default();
    for directory in directories(state) {
        known.present.extend(directory.voters.keys().cloned());
        let removed = directory.removed.values();
        known
            .removed
            .extend(removed.map(|removed| removed.region.clone()));
    }
    // A Region that joins knows the others by its configuration and invitation.
    if !state.is_bootstrapped() {
        known.present.extend(configured.keys().cloned());
    }
    known
}
