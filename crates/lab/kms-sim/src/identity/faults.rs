//! The faults under which the identity home moves.

use crate::address::{Address, RegionNumber};
use crate::deployment::Deployment;
use crate::draw::Draw;
use crate::faults::links;
use crate::host::Host;
use crate::invariants::{Violation, broken};
use crate::net::Rules;

/// Keeps the home's changes from reaching `region`, or from reaching it in time.
pub(super) fn hold_back(
    deployment: &mut Deployment,
    region: RegionNumber,
    home: RegionNumber,
    draw: &mut Draw,
) {
    match draw.below(3) {
        0 => cut_power(deployment, region),
        1 => partition(deployment, region, |_| true),
        _ => {
            let delay_ms = draw.between(200, 1_500);
            let slow = links(&nodes(deployment), |from, to| {
                from.region == home && to.region == region
            });
            let slow = slow.into_iter().map(|link| (link, delay_ms));
            deployment.net.change_rules(|it| it.slow_ms.extend(slow));
        }
    }
}

/// Cuts the links between `region` and the other Regions that `is_cut` selects.
pub(super) fn partition(
    deployment: &Deployment,
    region: RegionNumber,
    is_cut: impl Fn(RegionNumber) -> bool,
) {
    let leaves =
        |a: Address, b: Address| a.region == region && b.region != region && is_cut(b.region);
    let cut = links(&nodes(deployment), |a, b| leaves(a, b) || leaves(b, a));
    deployment.net.change_rules(|rules| rules.cut.extend(cut));
}

/// Loses, repeats and reorders messages on every link.
pub(super) fn lose_messages(deployment: &Deployment) {
    deployment.net.change_rules(|rules| {
        rules.loss_permille = 50;
        rules.twice_permille = 50;
        rules.late_permille = 50;
    });
}

pub(super) fn cut_power(deployment: &mut Deployment, region: RegionNumber) {
    let hosts = deployment.hosts.values_mut();
    hosts
        .filter(|host| host.address.region == region && host.is_up())
        .for_each(Host::cut_power);
}

pub(super) fn start(deployment: &mut Deployment, region: RegionNumber) -> Result<(), Violation> {
    let hosts = deployment.hosts.values_mut();
    for host in hosts.filter(|host| host.address.region == region && !host.is_up()) {
        if let Err(error) = host.start() {
            return broken("start", format!("{}: {error}", host.address));
        }
    }
    Ok(())
}

/// Ends every fault, and starts every node that is down.
pub(super) fn heal(deployment: &mut Deployment) -> Result<(), Violation> {
    deployment.net.change_rules(|it| *it = Rules::default());
    (0..deployment.regions()).try_for_each(|region| start(deployment, region))
}

/// Returns the data Regions that run and have a link to `from`, which is one of them.
pub(super) fn reachable_data_regions(
    deployment: &Deployment,
    from: RegionNumber,
) -> Vec<RegionNumber> {
    let first_node = |region| Address { region, node: 1 };
    let is_reachable = |region: &RegionNumber| {
        deployment.of_region(*region).all(Host::is_up)
            && !deployment.net.is_cut(first_node(from), first_node(*region))
    };
    (0..deployment.shape.data_regions)
        .filter(is_reachable)
        .collect()
}

/// Returns `true` if all Regions name the same home, and each data Region could take its place.
pub(super) fn all_follow_one_home(deployment: &Deployment) -> bool {
    let home_seen_by = |region| {
        let applied = deployment.leader(region)?.applied()?;
        let record = applied.state.identity_record()?;
        let is_complete = record.members.len() == deployment.shape.data_regions
            && record
                .members
                .values()
                .all(|it| *it == kms_state::Membership::Active);
        let (_, epoch) = applied.state.identity_home().filter(|_| is_complete)?;
        Some(epoch.clone())
    };
    let first = home_seen_by(0);
    first.is_some() && (1..deployment.regions()).all(|region| home_seen_by(region) == first)
}

fn nodes(deployment: &Deployment) -> Vec<Address> {
    deployment.hosts.keys().copied().collect()
}
