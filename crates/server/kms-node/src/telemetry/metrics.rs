//! What a node tells a monitoring system, in the text format of Prometheus [PROM:exposition]. Names
//! no key, no caller and no account; its labels are Regions of the directory and words of this
//! program.

use kms_engine::{
    group::Group,
    region_driver::{LinkStatus, PeerStatus, RegionHandle},
};
use kms_state::State;
use std::{collections::BTreeMap, fmt::Write, sync::Arc};
use tokio::time::Instant;

use crate::{
    api::{
        calls::{BOUNDS_S, Calls, Figures},
        unidentified::{Tally, UnidentifiedRefusals},
    },
    audit::{countersigned::Covered, scrub::AuditScrub},
    backup::{BackupPlan, BackupWatch},
    host::space::Space,
    keys::{
        certificates::Certificates, domain_keys::earlier_materials,
        restricted_keys::RestrictedKeys, root_tokens::RootTokens,
    },
    region::readiness::Readiness,
    telemetry::traces::Traces,
};

/// Where the figures come from.
pub(crate) struct Metrics {
    pub(crate) group: Group,
    pub(crate) region: RegionHandle,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) unidentified: Arc<UnidentifiedRefusals>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) failover_risks: crate::region::failover_risks::FailoverRisks,
    pub(crate) traces: Option<Traces>,
    pub(crate) audit_scrub: Arc<AuditScrub>,
    pub(crate) space: Arc<Space>,
    pub(crate) covered: Arc<Covered>,
    pub(crate) root_tokens: Arc<RootTokens>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) backups: Option<Arc<BackupPlan>>,
}

impl Metrics {
    /// The page of the moment.
    pub(crate) fn page(&self) -> String {
        let mut page = Page::default();
        let state = self.group.applied().state.clone();
        self.node(&mut page, &state);
        node_info(&mut page, &state);
        let restricted = RestrictedKeys::of(&self.group);
        page.gauge(
            "meridian_keys_stopped",
            "Keys of this Region that an operator has stopped.",
            whole(restricted.stopped.len() as u64),
        );
        page.gauge(
            "meridian_keys_lease_expired",
            "Enabled keys with a bound that this node refuses, because it has no recent lease.",
            whole(restricted.lease_expired.len() as u64),
        );
        let name = "meridian_requests_received_total";
        let help = "API requests, including those that are refused or still in progress.";
        page.family(name, Kind::Counter, help);
        page.sample(name, &[], whole(self.calls.received()));
        calls(&mut page, &self.calls.figures());
        unidentified(&mut page, &self.unidentified.tallies());
        if let Some(traces) = &self.traces {
            let name = "meridian_trace_spans_total";
            page.family(
                name,
                Kind::Counter,
                "Sampled spans; all but `exported` are lost.",
            );
            for (outcome, count) in traces.span_counts() {
                page.sample(name, &[("outcome", outcome)], whole(count));
            }
        }
        directory(&mut page, &state);
        // Only the leader knows these; other nodes leave them out.
        if let Some(link) = self.region.link() {
            leader(&mut page, &link);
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
        page.gauge(
            "meridian_backup_configured",
            "1 if this node is configured to take backups when it is the leader.",
            flag(self.backups.is_some()),
        );
        if let Some(plan) = &self.backups {
            backups(&mut page, &plan.watch, Instant::now());
        }
        peers(
            &mut page,
            self.region
                .peers()
                .iter()
                .map(|(region, status)| (region.as_str(), status)),
        );
        page.0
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
            "meridian_disk_free_bytes",
            "Free space on the disk of the data directory.",
            whole(self.space.free_bytes()),
        );
        page.gauge(
            "meridian_disk_reserve_bytes",
            "Disk space reserved for the Raft log. Requests are rejected when less is free.",
            whole(self.space.reserve_bytes()),
        );
        page.gauge(
            "meridian_root_key_tokens_failing",
            "Configured PKCS#11 tokens that cannot unlock the root key.",
            whole(self.root_tokens.alarms().len() as u64),
        );
        page.gauge(
            "meridian_audit_files_damaged",
            "Damaged compressed audit files on this node, including copies.",
            whole(self.audit_scrub.damaged_count() as u64),
        );
        if let Some(lag) = self.covered.lag() {
            page.gauge(
                "meridian_audit_lag_seconds",
                "Upper bound on the age of the oldest audit record that no other Region has \
                 countersigned.",
                lag.as_secs_f64(),
            );
        }
        let name = "meridian_certificate_end_seconds";
        page.family(
            name,
            Kind::Gauge,
            "Expiry time of the node's certificates, in seconds since the epoch.",
        );
        for end in self.certificates.ends() {
            let labels = [("certificate", end.purpose.name())];
            page.sample(name, &labels, whole(end.at.as_secs()));
        }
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
        if let Some(version) = state.domain_versions().last() {
            page.gauge(
                "meridian_domain_key_version",
                "Version of the current domain key.",
                whole((*version).into()),
            );
            page.gauge(
                "meridian_domain_key_materials_waiting",
                "Key materials not yet rewrapped with the current domain key.",
                whole(earlier_materials(state)),
            );
            page.gauge(
                "meridian_root_keys",
                "Root keys enrolled in the Region. Above 1 until previous ones are retired.",
                whole(state.root_keys().len() as u64),
            );
        }
        let time = whole(state.region_time().as_millis()) / 1e3;
        if let Some(count) = state.unconfirmed_identity_changes() {
            page.gauge(
                "meridian_iam_changes_unconfirmed",
                "IAM changes that a promotion could lose. Only in the identity home, once every \
                 data Region has feature level 8.",
                whole(count),
            );
        }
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

fn calls(page: &mut Page, operations: &BTreeMap<&'static str, Figures>) {
    let name = "meridian_api_calls_total";
    page.family(
        name,
        Kind::Counter,
        "Authenticated requests, by operation and error code; `error` is empty for successes.",
    );
    for (operation, figures) in operations {
        for (error, count) in &figures.outcomes {
            let labels = [("operation", *operation), ("error", *error)];
            page.sample(name, &labels, whole(*count));
        }
    }
    let name = "meridian_api_call_seconds";
    page.family(
        name,
        Kind::Histogram,
        "Request latency, from receiving the headers until the audit record is durable.",
    );
    for (operation, figures) in operations.iter().filter(|(_, figures)| figures.timed > 0) {
        let bucket = |page: &mut Page, bound: &str, count| {
            let labels = [("operation", *operation), ("le", bound)];
            page.sample("meridian_api_call_seconds_bucket", &labels, whole(count));
        };
        for (bound, count) in BOUNDS_S.iter().zip(figures.within) {
            bucket(page, &bound.to_string(), count);
        }
        bucket(page, "+Inf", figures.timed);
        let labels = [("operation", *operation)];
        let total = figures.total.as_secs_f64();
        page.sample("meridian_api_call_seconds_sum", &labels, total);
        page.sample(
            "meridian_api_call_seconds_count",
            &labels,
            whole(figures.timed),
        );
    }
}

fn unidentified(page: &mut Page, tallies: &[(&'static str, Tally)]) {
    let each = |page: &mut Page, name, help, value: fn(&Tally) -> u64| {
        page.family(name, Kind::Counter, help);
        for (code, tally) in tallies {
            page.sample(name, &[("code", code)], whole(value(tally)));
        }
    };
    each(
        page,
        "meridian_api_unidentified_refusals_total",
        "Requests rejected before authentication, by error code.",
        |tally| tally.refused,
    );
    each(
        page,
        "meridian_api_unidentified_refusals_left_out_total",
        "Unauthenticated requests without an individual audit record.",
        |tally| tally.left_out,
    );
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

/// Only the leader makes them, and only it knows.
fn backups(page: &mut Page, watch: &BackupWatch, now: Instant) {
    let Some(is_overdue) = watch.is_overdue(now) else {
        return;
    };
    page.gauge(
        "meridian_backup_overdue",
        "1 if recent changes are not backed up, or a full backup is overdue.",
        flag(is_overdue),
    );
    page.gauge(
        "meridian_backup_succeeded",
        "1 when this leader has made a backup, and has not found it unusable since.",
        flag(watch.last().is_some()),
    );
    let report = watch.report();
    page.gauge(
        "meridian_backup_foreign_files",
        "Files in the backup location that belong to another history of this Region.",
        whole(report.foreign.len() as u64),
    );
    page.gauge(
        "meridian_backup_unreadable_files",
        "Files of this Region in the backup location that are known to be unreadable or damaged.",
        whole(report.unreadable.len() as u64),
    );
    let Some(last) = watch.last() else {
        return;
    };
    page.gauge(
        "meridian_backup_age_seconds",
        "Age of the newest backed-up state.",
        (now - last.taken).as_secs_f64(),
    );
    page.gauge(
        "meridian_backup_whole_age_seconds",
        "Age of the latest full backup.",
        (now - last.whole_taken).as_secs_f64(),
    );
    page.gauge(
        "meridian_backup_bytes",
        "Total size of the latest full backup and its incremental backups.",
        whole(last.bytes),
    );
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

fn flag(set: bool) -> f64 {
    if set { 1.0 } else { 0.0 }
}

/// Exact up to 2^53, as every number of the format.
fn whole(number: u64) -> f64 {
    number as f64
}

#[derive(Debug, Clone, Copy)]
enum Kind {
    Gauge,
    Counter,
    Histogram,
}

#[derive(Debug, Default)]
struct Page(String);

impl Page {
    fn family(&mut self, name: &str, kind: Kind, help: &str) {
        let kind = match kind {
            Kind::Gauge => "gauge",
            Kind::Counter => "counter",
            Kind::Histogram => "histogram",
        };
        // Writing to a string does not fail.
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, name: &str, labels: &[(&str, &str)], value: f64) {
        let labels: Vec<String> = labels
            .iter()
            .map(|(label, text)| format!("{label}=\"{}\"", escaped(text)))
            .collect();
        let labels = if labels.is_empty() {
            String::new()
        } else {
            format!("{{{}}}", labels.join(","))
        };
        let _ = writeln!(self.0, "{name}{labels} {value}");
    }

    fn gauge(&mut self, name: &str, help: &str, value: f64) {
        self.family(name, Kind::Gauge, help);
        self.sample(name, &[], value);
    }
}

fn escaped(text: &str) -> String {
    text.replace('\\', "\\\\")
        .replace('"', "\\\"")
        .replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_written_as_the_format_wants_them() {
        let mut page = Page::default();
        page.gauge("meridian_a", "Something.", 1.5);
        page.sample(
            "meridian_b_total",
            &[("peer", "eu-west-1"), ("reason", "a\"b\\c\nd")],
            3.0,
        );
        let expected = "# HELP meridian_a Something.\n# TYPE meridian_a gauge\nmeridian_a 1.5\n\
                        meridian_b_total{peer=\"eu-west-1\",reason=\"a\\\"b\\\\c\\nd\"} 3\n";
        assert_eq!(page.0, expected);
    }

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
                page.0.lines().any(|found| found == line),
                "{line}\n{}",
                page.0
            );
        }
        assert!(!page.0.contains("silence_seconds{"), "never heard");
    }

    #[test]
    fn unidentified_refusals_are_counted_by_code() {
        let mut page = Page::default();
        let tally = Tally {
            refused: 9,
            left_out: 2,
        };
        unidentified(&mut page, &[("InvalidSignatureException", tally)]);
        for line in [
            "meridian_api_unidentified_refusals_total{code=\"InvalidSignatureException\"} 9",
            "meridian_api_unidentified_refusals_left_out_total{code=\"InvalidSignatureException\"} 2",
        ] {
            assert!(page.0.lines().any(|found| found == line), "{}", page.0);
        }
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
            page.0
                .contains("meridian_region_alarms_total{alarm=\"peer-behind\"} 2\n")
        );
    }
}
