//! The faults under which keys are stopped.

use crate::address::{Address, RegionNumber};
use crate::deployment::Deployment;
use crate::draw::Draw;
use crate::faults::links;
use crate::invariants::{Violation, broken};
use crate::net::Rules;
use kms_engine::group::run_stop_lease;
use std::sync::atomic::Ordering;

const MAX_SKEW_MS: u64 = 3_600_000;

/// Disturbs the links of one data Region.
pub(super) fn disturb_network(deployment: &Deployment, victim: RegionNumber, draw: &mut Draw) {
    let nodes: Vec<Address> = deployment.hosts.keys().copied().collect();
    let is_inbound = |from: Address, to: Address| from.region != victim && to.region == victim;
    let neighbour = deployment.leader((victim + 1) % deployment.shape.data_regions);
    let neighbour = neighbour.map(|host| host.address);
    let mut rules = Rules::default();
    match draw.below(6) {
        0 => rules.cut = links(&nodes, |a, b| is_inbound(a, b) || is_inbound(b, a)),
        1 => rules.cut = links(&nodes, is_inbound),
        2 => {
            // Another Region's leader is cut off with the victim, and could send stale replies.
            let is_inside = |node: Address| node.region == victim || Some(node) == neighbour;
            rules.cut = links(&nodes, |a, b| is_inside(a) != is_inside(b));
        }
        3 | 4 => {
            let delay_ms = draw.between(300, 3_500);
            rules.slow_ms = links(&nodes, is_inbound)
                .into_iter()
                .map(|link| (link, delay_ms))
                .collect();
        }
        _ => {
            (
                rules.loss_permille,
                rules.twice_permille,
                rules.late_permille,
            ) = (50, 50, 50)
        }
    }
    deployment.net.change_rules(|current| *current = rules);
}

/// Kills or pauses a leader, sets a Region's clocks wrong, or brings all nodes back.
pub(super) fn disturb_nodes(deployment: &mut Deployment, draw: &mut Draw) -> Result<(), Violation> {
    let region = draw.below(deployment.shape.data_regions as u64) as RegionNumber;
    let leader = deployment.leader(region).map(|host| host.address);
    match draw.below(5) {
        0 => {
            if let Some(host) = leader.and_then(|leader| deployment.hosts.get_mut(&leader)) {
                host.cut_power();
            }
        }
        1 => deployment.paused.extend(leader),
        2 => {
            for host in deployment.of_region(region) {
                let skew_ms = draw.below(2 * MAX_SKEW_MS).cast_signed() - MAX_SKEW_MS.cast_signed();
                host.skew_ms.store(skew_ms, Ordering::Relaxed);
            }
        }
        _ => start_nodes(deployment)?,
    }
    Ok(())
}

/// Ends every fault, and starts every node that is down.
pub(super) fn heal(deployment: &mut Deployment) -> Result<(), Violation> {
    deployment
        .net
        .change_rules(|rules| *rules = Rules::default());
    for host in deployment.hosts.values() {
        host.skew_ms.store(0, Ordering::Relaxed);
    }
    start_nodes(deployment)
}

fn start_nodes(deployment: &mut Deployment) -> Result<(), Violation> {
    deployment.paused.clear();
    for host in deployment.hosts.values_mut().filter(|host| !host.is_up()) {
        if let Err(error) = host.start() {
            return broken("start", format!("{}: {error}", host.address));
        }
        // Other scenarios have no bounds, and run without this task.
        host.spawn(|node| run_stop_lease(node.group));
    }
    Ok(())
}
