//! A scenario for availability: disks stay slow or hung, and the Region has to serve meanwhile.
//! Other runs check that only after their faults have ended.

use crate::address::Address;
use crate::deployment::{Deployment, Shape};
use crate::disk::DiskSpeed;
use crate::draw::Draw;
use crate::running::{Progress, Running};
use kms_state::Command;

const SETTLE_MS: u64 = 20_000;
const OBSERVE_MS: u64 = 15_000;

/// Runs one seed. Consecutive seeds go through the kinds of fault. The error names the broken rule.
pub fn run_slow_disks(seed: u64) -> Result<(), String> {
    let _entered = kms_raft::simulation::enter(seed);
    let mut draw = Draw::new(seed, "slow disks");
    let mut deployment = Deployment::new(Shape::ONE_REGION, kms_raft::LEASE, seed)?;
    deployment.start().map_err(|error| error.to_string())?;
    advance(&mut deployment, draw.between(3_000, 10_000));
    let (victim, _) = leadership(&deployment)?;

    let all_ms = [3, 150, 400, draw.between(3, 400)];
    let all_ms = draw.pick(&all_ms).copied().unwrap_or_default();
    for host in deployment.hosts.values_mut() {
        host.disk.set_speed(DiskSpeed::BetweenMs(all_ms, all_ms));
        match seed % 4 {
            _ if host.address != victim => {}
            0 => host.kill(),
            1 => host.disk.set_speed(DiskSpeed::Hung),
            2 => host.disk.set_speed(DiskSpeed::BetweenMs(1_700, 4_000)),
            _ => {}
        }
    }
    advance(&mut deployment, SETTLE_MS);
    let settled = leadership(&deployment)?;
    if (settled.0 == victim) != (seed % 4 == 3) {
        return Err(format!(
            "{} leads after {victim}, with writes of {all_ms} ms",
            settled.0
        ));
    }

    let survivors = deployment
        .hosts
        .values()
        .filter(|host| host.address != victim);
    let requests: Vec<_> = survivors
        .map(|host| {
            Running::begin(host, async |node| {
                let group = node.group;
                group.check_confirmed()?;
                group.read_view().await.map_err(|error| error.to_string())?;
                let change =
                    group.own_proposal(Command::AcknowledgeAuditRecords { events: Vec::new() });
                group
                    .propose(change)
                    .await
                    .map_err(|error| error.to_string())
            })
        })
        .collect();
    advance(&mut deployment, OBSERVE_MS);
    for request in requests {
        let Progress::Answered(result) = request.poll() else {
            return Err("a request has no response".into());
        };
        result.map_err(|error| format!("{error}, with writes of {all_ms} ms"))?;
    }
    match leadership(&deployment)? == settled {
        true => Ok(()),
        false => Err(format!("leadership flaps, with writes of {all_ms} ms")),
    }
}

fn leadership(deployment: &Deployment) -> Result<(Address, u64), &'static str> {
    let hosts = deployment.hosts.values();
    let leaders = hosts.filter_map(|host| Some((host.address, host.term_as_leader()?)));
    leaders.max_by_key(|(_, term)| *term).ok_or("no node leads")
}

fn advance(deployment: &mut Deployment, ms: u64) {
    let end_ms = deployment.world.now_ms() + ms;
    while deployment.world.now_ms() < end_ms {
        deployment.step(&mut |_| {});
    }
}
