//! The metrics of this node's Raft group, its Region's state, and the link to other Regions.

use kms_engine::{
    group::Group,
    region_driver::{LinkStatus, PeerStatus, RegionHandle},
};
use kms_state::State;
use std::sync::Arc;

use super::{failover_risks::FailoverRisks, readiness::Readiness};
use crate::telemetry::metrics::{Kind, Page, flag, whole};

pub(crate) struct RegionMetrics {
    pub(crate) group: Group,
    pub(crate) region: RegionHandle,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) failover_risks: FailoverRisks,
}

impl RegionMetrics {
    pub(crate) fn write_metrics(&self, page: &mut Page, state: &State) {
        self.node(page, state);
        node_info(page, state);
        directory(page, state);
        // Only the leader knows these; other nodes leave them out.
        if let Some(link) = self.region.link() {
            leader(page, &link);
            let name = "meridian_failover_risks";
            let help = "Keys or functions that would fail if this Region were lost, by kind, as \
                of an earlier scrape. Other Regions' replicas are assumed to be enabled.";
            page.family(name, Kind::Gauge, help);
            for (kind, count) in self
                .failover_risks
                .counts(state.clone(), self.region.peers())
            {
                page.sample(name, &[("kind", kind.as_str())], whole(count as u64));
            }
        }
        peers(
            page,
            self.region
                .peers()
                .iter()
                .map(|(region, status)| (region.as_str(), status)),
        );
    }

    fn node(&self, page: &mut Page, state: &State) {
        let status = self.group.status();
        let version = env!("CARGO_PKG_VERSION");
        page.family(
            "meridian_build_info",
            Kind::Gauge,
            "Always 1; the labels have the version and the commit, which is empty if unknown.",
        );
        let commit = kms_os::build_info::commit().unwrap_or_default();
        page.sample(
            "meridian_build_info",
            &[("version", version), ("commit", commit)],
            1.0,
        );
        page.gauge(
            "meridian_node_ready",
            "1 while the node is ready for requests.",
            flag(self.readiness.is_ready()),
        );
        page.gauge(
            "meridian_node_admitted",
            "1 while the node is admitted to its Region. Stays 0 if its disk was rolled back.",
            flag(self.group.is_admitted()),
        );
        page.gauge(
            "meridian_node_foreign_nodes",
            "Configured nodes that are not members and hold another history of the Region.",
            whole(self.group.foreign_nodes().len() as u64),
        );
        page.gauge(
            "meridian_node_differing_members",
            "Members whose state differed from this node's when they were last compared.",
            whole(self.group.differing_members().len() as u64),
        );
        page.gauge(
            "meridian_node_state_confirmed_index",
            "The last log index at which a majority had the same state as this node; 0 if none yet.",
            whole(self.group.confirmed_state_index().unwrap_or_default()),
        );
        page.gauge(
            "meridian_node_leader",
            "1 while the node is its Region's leader.",
            flag(self.group.is_leader()),
        );
        page.gauge(
            "meridian_node_members_unpinned",
            "Members whose keys are not pinned yet, so any valid certificate with their node \
             number is accepted.",
            whole(self.group.unpinned_members() as u64),
        );
        page.gauge(
            "meridian_region_feature_level",
            "The Region's current feature level.",
            whole(state.level().number().into()),
        );
        page.gauge(
            "meridian_node_known_feature_level",
            "The highest feature level that the node supports.",
            whole(self.group.own_release().knows.number().into()),
        );
        page.gauge("meridian_raft_term", "Raft term.", whole(status.term));
        let applied = whole(status.last_applied_index.unwrap_or_default());
        page.gauge(
            "meridian_raft_applied_index",
            "Last applied log index.",
            applied,
        );
        let time = whole(state.region_time().as_millis()) / 1e3;
        if let Some(count) = state.unconfirmed_identity_changes() {
            page.gauge(
                "meridian_iam_changes_unconfirmed",
                "IAM changes that a promotion could lose. Only in the identity home, once every \
                 data Region has feature level 8.",
                whole(count),
            );
        }
        page.gauge(
            "meridian_region_alarms_unacknowledged",
            "Stored alarms about past events, which `meridian region acknowledge` ends.",
            whole(state.stored_alarms().count() as u64),
        );
        if let Some(days) = state.access_key_days_left() {
            page.gauge(
                "meridian_access_key_days_left",
                "Days for which this Region can verify every access key without the identity home.",
                whole(days.into()),
            );
        }
        page.gauge(
            "meridian_region_time_held_back_seconds",
            "How far the Region's clocks are ahead of the time used to delete and rotate keys. \
             Above 3600 while a clock jump awaits confirmation.",
            whole(state.held_back_ms()) / 1e3,
        );
        page.gauge(
            "meridian_region_time_seconds",
            "Region time, in seconds since the epoch.",
            time,
        );
    }
}

fn directory(page: &mut Page, state: &State) {
    let Some(directory) = state.directory() else {
        return;
    };
    let voters = directory.voters.len() as u64;
    page.gauge(
        "meridian_region_directory_generation",
        "Generation of the current directory of Regions.",
        whole(directory.generation),
    );
    page.gauge(
        "meridian_region_voters",
        "Number of voting Regions.",
        whole(voters),
    );
    page.gauge(
        "meridian_region_directory_proposed",
        "1 while a directory change is accepted here but not known to be committed.",
        flag(state.next_directory().is_some()),
    );
    page.gauge(
        "meridian_region_directory_reading",
        "1 while the Region catches up with other Regions after a directory change.",
        flag(state.is_survey_open()),
    );
    page.gauge(
        "meridian_region_excluded",
        "1 if the Region was removed or rolled back, and so does not serve requests.",
        flag(state.is_excluded()),
    );
    page.gauge(
        "meridian_region_isolated_peers",
        "Regions that an operator has isolated from this one. Isolation from all peers counts as \
         1.",
        whole(state.isolated().count() as u64),
    );
}

fn leader(page: &mut Page, link: &LinkStatus) {
    let LinkStatus {
        unsettled_keys,
        rotations,
        alarm_counts,
        messages,
        ..
    } = link;
    page.gauge(
        "meridian_region_unsettled_keys",
        "Keys with an uncommitted change to their control record.",
        whole(*unsettled_keys),
    );
    page.gauge(
        "meridian_region_rotations_waiting",
        "Rotations that wait for other Regions.",
        whole(rotations.len() as u64),
    );
    let longest = rotations
        .iter()
        .map(|rotation| rotation.waiting_ms)
        .max()
        .unwrap_or_default();
    page.gauge(
        "meridian_region_rotation_wait_seconds",
        "Longest time that a pending rotation has waited for other Regions.",
        whole(longest) / 1e3,
    );
    let name = "meridian_region_messages_total";
    page.family(
        name,
        Kind::Counter,
        "Messages from other Regions, by outcome.",
    );
    page.sample(name, &[("result", "taken")], whole(messages.0));
    page.sample(name, &[("result", "refused")], whole(messages.1));
    page.family(
        "meridian_region_alarms_total",
        Kind::Counter,
        "Alarms since this node became the leader, by kind.",
    );
    for (alarm, count) in alarm_counts {
        page.sample(
            "meridian_region_alarms_total",
            &[("alarm", alarm)],
            whole(*count),
        );
    }
}

/// Lets alerting rules group nodes by Region, however the targets are labelled.
fn node_info(page: &mut Page, state: &State) {
    let (Some(deployment), Some(region)) = (state.deployment(), state.region()) else {
        return;
    };
    let name = "meridian_node_info";
    let help = "Always 1; the node's deployment, Region and role are in the labels.";
    let role = match state.domain_versions().is_empty() {
        true => "witness",
        false => "data",
    };
    // A prefix tells deployments apart, and this page is served without authentication.
    let deployment: String = deployment.to_string().chars().take(8).collect();
    let labels = [
        ("kms_deployment", deployment.as_str()),
        ("kms_region", region.as_str()),
        ("kms_role", role),
    ];
    page.family(name, Kind::Gauge, help);
    page.sample(name, &labels, 1.0);
}

fn peers<'a>(page: &mut Page, peers: impl Iterator<Item = (&'a str, &'a PeerStatus)> + Clone) {
    let each = |page: &mut Page, name, help, value: fn(&PeerStatus) -> Option<f64>| {
        page.family(name, Kind::Gauge, help);
        for (region, status) in peers.clone() {
            if let Some(value) = value(status) {
                page.sample(name, &[("peer", region)], value);
            }
        }
    };
    each(
        page,
        "meridian_region_peer_silence_seconds",
        "Time since the peer's last valid message.",
        |status| status.last_heard_ms.map(|ms| whole(ms) / 1e3),
    );
    each(
        page,
        "meridian_region_peer_lag_entries",
        "Replication lag behind the peer, in log entries.",
        |status| status.lag.map(whole),
    );
    each(
        page,
        "meridian_region_peer_canary_age_seconds",
        "Time since this Region was last fully caught up with the peer.",
        |status| Some(whole(status.canary_age_ms) / 1e3),
    );
    each(
        page,
        "meridian_region_peer_rotations_waiting",
        "Rotations that wait for the peer.",
        |status| Some(whole(status.rotations_waiting)),
    );
    let name = "meridian_region_peer_messages_refused_total";
    page.family(
        name,
        Kind::Counter,
        "Rejected messages that claimed to be from the peer, by reason.",
    );
    for (region, status) in peers {
        for (reason, count) in &status.refused {
            page.sample(name, &[("peer", region), ("reason", reason)], whole(*count));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_peer_has_its_lag_its_canary_and_its_refusals() {
        let mut page = Page::default();
        let status = PeerStatus {
            lag: Some(4),
            canary_age_ms: 2_500,
            refused: BTreeMap::from([("removed", 7)]),
            ..PeerStatus::default()
        };
        peers(&mut page, [("eu-west-1", &status)].into_iter());
        for line in [
            "meridian_region_peer_lag_entries{peer=\"eu-west-1\"} 4",
            "meridian_region_peer_canary_age_seconds{peer=\"eu-west-1\"} 2.5",
            "meridian_region_peer_messages_refused_total{peer=\"eu-west-1\",reason=\"removed\"} 7",
        ] {
            assert!(
                page.text.lines().any(|found| found == line),
                "{line}\n{}",
                page.text
            );
        }
        assert!(!page.text.contains("silence_seconds{"), "never heard");
    }

    #[test]
    fn alarms_are_counted_by_kind() {
        let mut page = Page::default();
        let link = LinkStatus {
            alarm_counts: [("peer-behind", 2)].into(),
            ..LinkStatus::default()
        };
        leader(&mut page, &link);
        assert!(
            page.text
                .contains("meridian_region_alarms_total{alarm=\"peer-behind\"} 2\n")
        );
    }
}
