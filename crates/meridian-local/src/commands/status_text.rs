//! A cluster's status as text for a person. Computes nothing.

use kms_admin::operator::{IdentityView, NodeView, PeerView};
use kms_os::table::{Align::Left, Table};
use meridian_services::ServicesReport;
use std::fmt::Write;

use crate::status::{ClusterStatus, NodeStatus, RegionStatus};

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
    status
        .regions
        .iter()
        .for_each(|region| render_region(&mut text, region));
    if let Some(services) = &status.services {
        render_services(&mut text, services);
    }
    if !status.faults.is_empty() {
        text.push_str("\nactive faults\n");
        for fault in &status.faults {
            let _ = writeln!(text, "  {fault}");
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
