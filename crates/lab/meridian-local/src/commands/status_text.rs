//! A cluster's status as text for a person. Computes nothing.

use kms_admin::operator::{IdentityView, NodeView, PeerView};
use kms_os::table::{Align::Left, Table};
use meridian_services::ServicesReport;
use std::fmt::Write;

use crate::{
    region_notes::{self, MAX_DETAILED_REGIONS},
    status::{ClusterStatus, NodeStatus, RegionStatus},
};

/// The latency preset alone is 45 faults, which would push the Regions off the screen.
const MAX_FAULTS: usize = 12;

/// The whole status, some 80 columns wide.
pub(super) fn render(status: &ClusterStatus) -> String {
    let mut text = format!(
        "deployment {}\nendpoint   {} (all Regions)\ndata       {}\n",
        status.deployment,
        status.endpoint,
        status.data_dir.display()
    );
    if let Some(console) = &status.console {
        let _ = writeln!(text, "console    {console}");
    }
    let is_overview = status.regions.len() > MAX_DETAILED_REGIONS;
    if is_overview {
        render_overview(&mut text, &status.regions);
    } else {
        for region in &status.regions {
            render_region(&mut text, region);
        }
    }
    if let Some(services) = &status.services {
        render_services(&mut text, services);
    }
    if !status.faults.is_empty() {
        text.push_str("\nactive faults\n");
        let shown = if is_overview { MAX_FAULTS } else { usize::MAX };
        for fault in status.faults.iter().take(shown) {
            let _ = writeln!(text, "  {fault}");
        }
        if let more @ 1.. = status.faults.len().saturating_sub(shown) {
            let _ = writeln!(text, "  and {more} more; `meridian local faults` lists all");
        }
    }
    text
}

fn render_services(text: &mut String, services: &ServicesReport) {
    let _ = writeln!(text, "\nother AWS services  {}", services.emulator);
    for (title, counters) in [
        ("forwarded without checking a key", &services.unchecked),
        ("failed S3 replication", &services.replication_failures),
    ] {
        if !counters.is_empty() {
            let _ = writeln!(text, "  {title}");
        }
        for (name, count) in counters {
            let _ = writeln!(text, "  {count:>8}  {name}");
        }
    }
}

/// One line for each Region, because the details grow with the square of their number.
fn render_overview(text: &mut String, regions: &[RegionStatus]) {
    let mut table = Table::new("", &[Left]);
    table.row([
        "REGION",
        "AVAILABILITY",
        "NODES",
        "LEADER",
        "KEYS",
        "PEERS IN SYNC",
        "ENDPOINT",
    ]);
    for region in regions {
        let ready = region.nodes.iter().filter(|node| node.ready).count();
        let in_sync = region
            .peers
            .iter()
            .filter(|peer| region_notes::is_in_sync(peer.lag, peer.canary_age_ms));
        table.row([
            region.name.clone(),
            region.availability.as_str().to_owned(),
            format!("{ready} of {}", region.nodes.len()),
            number(region.leader),
            number(region.keys),
            match region.peers.len() {
                0 => number(None),
                all => format!("{} of {all}", in_sync.count()),
            },
            region.endpoint.as_deref().unwrap_or("no API").to_owned(),
        ]);
    }
    let notes: Vec<_> = regions
        .iter()
        .map(|region| (region.name.as_str(), notes(region)))
        .collect();
    let _ = write!(text, "\n{table}{}", region_notes::render(&notes));
}

fn notes(region: &RegionStatus) -> Vec<String> {
    let mut notes: Vec<String> = region
        .alarms
        .iter()
        .map(|alarm| format!("alarm: {alarm}"))
        .collect();
    for node in &region.nodes {
        if !node.ready {
            notes.push(format!("node {}: {}, not ready", node.id, node.process));
        }
        if node.restarts > 0 {
            notes.push(format!("node {}: {} restarts", node.id, node.restarts));
        }
    }
    for peer in &region.peers {
        let name = &peer.region;
        notes.extend(
            peer.alarms
                .iter()
                .map(|alarm| format!("alarm about {name}: {alarm}")),
        );
        if peer.rotations_waiting > 0 {
            notes.push(format!(
                "rotations blocked by {name}: {}",
                peer.rotations_waiting
            ));
        }
    }
    notes
}

fn render_region(text: &mut String, region: &RegionStatus) {
    let role = format!("{:?}", region.role).to_lowercase();
    let _ = writeln!(
        text,
        "\n{}  {role}  leader {}  term {}  applied {}  keys {}  {}",
        region.name,
        number(region.leader),
        number(region.term),
        number(region.applied),
        number(region.keys),
        region.endpoint.as_deref().unwrap_or("no API")
    );
    let mut nodes = Table::new("  ", &[Left]);
    for node in &region.nodes {
        render_node(&mut nodes, node, &region.members);
    }
    text.push_str(&nodes.to_string());
    let _ = writeln!(text, "  availability  {}", region.availability.as_str());
    for alarm in &region.alarms {
        let _ = writeln!(text, "    alarm: {alarm}");
    }
    let leader = region
        .nodes
        .iter()
        .filter_map(|node| node.raft.as_ref())
        .find(|view| view.is_leader() && Some(view.node) == region.leader);
    leader
        .into_iter()
        .for_each(|view| render_identities(text, &view.identity));
    region.peers.iter().for_each(|peer| render_peer(text, peer));
}

/// Only the leader pulls changes of identities, and so knows how many are missing.
fn render_identities(text: &mut String, identity: &IdentityView) {
    if let Some(home) = &identity.home {
        let _ = writeln!(
            text,
            "  identities  home {home}  changes {}  lag {}",
            identity.sequence,
            number(identity.lag)
        );
    }
}

fn render_node(table: &mut Table, node: &NodeStatus, members: &[u64]) {
    let raft = node.raft.as_ref();
    let role = raft.map_or("silent", NodeView::role_name);
    let ready = if node.ready { "ready" } else { "not ready" };
    // An empty list means that no node answered, and says nothing about this one.
    let member = if members.contains(&node.id) || members.is_empty() {
        ""
    } else {
        "  not a member"
    };
    let restarts = if node.restarts > 0 {
        format!("  {} restarts", node.restarts)
    } else {
        String::new()
    };
    table.row([
        format!("node {}", node.id),
        node.process.to_string(),
        ready.to_owned(),
        role.to_owned(),
        format!("applied {}", number(raft.and_then(|view| view.applied))),
        format!(
            "pid {}",
            node.pid.map_or("-".to_owned(), |pid| pid.to_string())
        ),
        format!("{}{member}{restarts}", node.api),
    ]);
}

fn render_peer(text: &mut String, peer: &PeerView) {
    let heard = peer.last_heard_ms.map_or_else(
        || "no contact yet".to_owned(),
        |ms| format!("last contact {ms} ms ago"),
    );
    let _ = writeln!(
        text,
        "  to {:<16} lag {:<4} {heard}",
        peer.region,
        number(peer.lag)
    );
    for alarm in &peer.alarms {
        let _ = writeln!(text, "    alarm: {alarm}");
    }
    if !peer.rotations_held_up.is_empty() {
        let more = peer
            .more_rotations()
            .map(|more| format!(" and {more} more"));
        let _ = writeln!(
            text,
            "    rotations blocked: {}{}",
            peer.rotations_held_up.join(", "),
            more.unwrap_or_default()
        );
    }
}

fn number(value: Option<u64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_types::Region;

    #[test]
    fn seventeen_regions_with_a_common_alarm_fit_on_one_screen() {
        let region = |name: &Region| RegionStatus {
            name: name.to_string(),
            role: kms_admin::node_file::Role::Data,
            endpoint: Some("http://127.0.0.1:10000".into()),
            availability: kms_types::Availability::Degraded,
            alarms: vec!["a peer is silent".into()],
            leader: Some(1),
            term: None,
            applied: None,
            members: vec![1],
            keys: Some(1_000_000),
            peers: Vec::new(),
            nodes: Vec::new(),
        };
        let regions: Vec<_> = crate::spec::aws_default_regions()
            .iter()
            .map(region)
            .collect();
        let mut text = String::new();
        render_overview(&mut text, &regions);
        assert!(text.lines().count() <= 24, "{text}");
        assert!(text.lines().all(|line| line.len() <= 100), "{text}");
        assert_eq!(text.matches("degraded").count(), 17);
        assert_eq!(text.matches("a peer is silent").count(), 1);
    }
}
