//! An exhaustive model of orders about the deployment (rule 17).
//!
//! Valid orders reach the first two Regions in any sequence, and those pull from each other in
//! between. The third hears nothing until the end, like a Region that was away.

use kms_crypto::{RecoveryKey, SigningKey};
use kms_region::{Order, OrderedAction, deployment_orders::sign_with_kit};
use kms_state::{
    DeploymentFact, KeyAccess, Level, NodeAddresses, OperatorKey, RestrictionKind,
    RestrictionStage, SignedOrder, TrustRoot,
};
use std::{
    collections::HashSet,
    hash::{BuildHasher, RandomState},
};

use super::{
    LINKS, restriction, seeded, settle,
    site::{AUTHORITY_SIGNATURE, StopSite, order_at, signed_by},
};
use crate::names::{first_incarnation, region};

/// This operator stops the key at time 1, and is revoked at time 5.
const THIEF: u8 = 1;

/// The version of the trust root, and whether the revocation, the stop and the addresses are known.
type Facts = (u64, [bool; 3]);

/// Returns the number of states within `max_polls` polls, or the first violated invariant.
pub fn explore(max_polls: usize, bug: Option<seeded::Bug>) -> Result<usize, &'static str> {
    let first = SignedOrder {
        signature: AUTHORITY_SIGNATURE.to_vec(),
        ..signed_by(0, &trust(1))
    };
    let valid = [
        first,
        sign_with_kit(&kit(1), &trust(2)),
        signed_by(
            0,
            &fact(DeploymentFact::Revocation(OperatorKey([THIEF; 32]))),
        ),
        signed_by(THIEF, &stop(1, 1, RestrictionStage::Imposed)),
        signed_by(0, &addresses(1)),
    ];
    let takeovers = [signed_by(0, &trust(3)), sign_with_kit(&kit(1), &trust(3))];
    seeded::with(bug, || {
        let hasher = RandomState::new();
        let mut seen = HashSet::new();
        let mut stack = vec![(StopSite::deployment(Level::NEWEST), [false; 5], 0)];
        while let Some((sites, given, polls)) = stack.pop() {
            if !seen.insert(hasher.hash_one((&sites, given, polls))) {
                continue;
            }
            check_denials(&sites[0], &takeovers)?;
            check_convergence(&sites, given)?;
            for (own, peer) in LINKS {
                // The second kit is registered where the first is known.
                let is_due = |n: &usize| !given[*n] && (*n != 1 || facts(&sites[own]).0 == 1);
                for n in (0..valid.len()).filter(is_due) {
                    let mut next = (sites.clone(), given, polls);
                    next.0[own].submit(valid[n].clone());
                    next.1[n] = true;
                    stack.push(next);
                }
                if polls < max_polls {
                    let mut next = sites.clone();
                    let poll = sites[own]
                        .exchange
                        .poll(&sites[own].state, &sites[peer].region, 0);
                    let reply = next[peer].reply(&sites[own].region, &poll);
                    next[own].receive(&sites[peer].region, reply, 0);
                    next[own].commit();
                    stack.push((next, given, polls + 1));
                }
            }
        }
        Ok(seen.len())
    })
}

/// Neither an operator nor a replaced kit changes the trust root, and a revoked operator nothing.
fn check_denials(
    site: &StopSite,
    [by_operator, by_old_kit]: &[SignedOrder; 2],
) -> Result<(), &'static str> {
    let (version, [is_revoked, ..]) = facts(site);
    let mut site = site.clone();
    site.submit(signed_by(0, &stop(9, 2, RestrictionStage::Imposed)));
    let before = site.state.stop_sequence();
    site.submit(by_operator.clone());
    site.submit(signed_by(0, &addresses(u64::MAX)));
    if version == 2 {
        site.submit(by_old_kit.clone());
    }
    if is_revoked {
        site.submit(signed_by(THIEF, &addresses(2)));
        site.submit(signed_by(THIEF, &stop(9, 1, RestrictionStage::Lifted)));
        // Backdated, to lift the later stop.
        site.submit(signed_by(THIEF, &stop(2, 2, RestrictionStage::Lifted)));
    }
    (site.state.stop_sequence() == before)
        .then_some(())
        .ok_or("K8")
}

fn check_convergence(
    sites: &[StopSite; 3],
    [first, second, others @ ..]: [bool; 5],
) -> Result<(), &'static str> {
    let mut sites = sites.clone();
    let is_silent = (1..=4).all(|second| settle(&mut sites, second * 1_000));
    let expected = (u64::from(first) + u64::from(second), others);
    (is_silent && sites.iter().all(|site| facts(site) == expected))
        .then_some(())
        .ok_or("B8")
}

fn facts(site: &StopSite) -> Facts {
    let known = [
        !site.state.revoked_operators().is_empty(),
        site.access(u64::MAX) == KeyAccess::Stopped,
        site.state.announced_addresses(&region("a")).is_some(),
    ];
    (
        site.state.trust_root().map_or(0, |root| root.version),
        known,
    )
}

fn kit(number: u8) -> SigningKey {
    SigningKey::from_seed([number; 32].into())
}

fn trust(version: u8) -> Order {
    let recipient = RecoveryKey::from_seed(&[version; 32].into()).expect("any seed is valid");
    fact(DeploymentFact::Trust(Box::new(TrustRoot {
        version: version.into(),
        kit: kit(version).verifying(),
        recipient: recipient.public().clone(),
        replaced_recipients: Default::default(),
        authorities: Vec::new(),
        retired: Vec::new(),
    })))
}

fn addresses(version: u64) -> Order {
    fact(DeploymentFact::Addresses(NodeAddresses {
        incarnation: first_incarnation(&region("a")),
        version,
        nodes: vec!["a:1".into()],
        former: Default::default(),
    }))
}

fn fact(fact: DeploymentFact) -> Order {
    order_at(5, OrderedAction::Deployment(fact))
}

fn stop(time_ms: u64, number: u64, stage: RestrictionStage) -> Order {
    let restriction = restriction(number, RestrictionKind::Stop);
    order_at(time_ms, OrderedAction::Restrict { restriction, stage })
}
