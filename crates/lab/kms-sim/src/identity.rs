//! A scenario for invariant B8: access keys are revoked while the identity home is lost and
//! promoted, again and again.
//!
//! A round begins with all Regions in agreement, and has up to three promotions. Only the first
//! must succeed, because the later ones meet whatever the earlier ones have left.

mod checker;
mod faults;
mod forger;
mod promotion;
mod workload;

use crate::address::RegionNumber;
use crate::bug::Bug;
use crate::deployment::{Deployment, Shape, region_name};
use crate::draw::Draw;
use crate::invariants::{Violation, broken};
use crate::running::{Progress, Running};
use checker::{Checker, Records};
use forger::Forger;
use kms_engine::simulation::SimulatedNode;
use kms_state::{Command, Outcome};
use std::collections::BTreeMap;
use workload::Workload;

const ROUNDS: u64 = 4;

/// How long anything may take while there are no faults.
const SETTLE_LIMIT_MS: u64 = 60_000;

/// How long a Region may take to get from its peers what it has missed.
const CATCH_UP_LIMIT_MS: u64 = 15_000;

/// Long enough for a Region to notice that the home is silent, and to ask its peers.
const RELAY_MS: u64 = 6_000;

/// The result of one run of the scenario.
#[derive(Debug, Clone)]
pub struct IdentityReport {
    /// The deployment that the seed chose.
    pub shape: Shape,
    /// The first invariant that was violated.
    pub violation: Option<Violation>,
    /// How often each rule was put to the test.
    pub coverage: BTreeMap<IdentityCoverage, u64>,
}

/// A situation in which a rule could have been violated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum IdentityCoverage {
    /// A new home had a change that an earlier home had acknowledged as safe.
    SafeChangeKept,
    /// A candidate lacked a safe change, and had it as the new home.
    SafeChangeFetched,
    /// A candidate lacked a change of a responding Region, and had it as the new home.
    RespondersChangeFetched,
    /// A home made a change that it could not acknowledge as safe.
    ChangeUnconfirmed,
    /// A promotion followed another before the Regions had agreed again.
    RepeatedPromotion,
    /// A Region got the changes that it had missed while the home was down.
    CaughtUpFromPeers,
    /// A Region that was behind was sent a forged copy.
    ForgedCopySent,
    /// A Region took nothing of an isolated home from its peers, and was refused the promotion.
    IsolatedHomeIgnored,
}

impl IdentityCoverage {
    /// Every situation.
    pub const ALL: [Self; 8] = [
        Self::SafeChangeKept,
        Self::SafeChangeFetched,
        Self::RespondersChangeFetched,
        Self::ChangeUnconfirmed,
        Self::RepeatedPromotion,
        Self::CaughtUpFromPeers,
        Self::ForgedCopySent,
        Self::IsolatedHomeIgnored,
    ];
}

/// Runs one seed of the scenario.
pub fn run_identities(seed: u64, bug: Option<Bug>) -> IdentityReport {
    let _entered = kms_raft::simulation::enter(seed);
    let (data_regions, witness, nodes) = match seed % 6 {
        0 => (3, false, 3),
        1 => (3, false, 1),
        2 => (5, false, 1),
        3 => (2, true, 1),
        4 => (4, true, 1),
        _ => (2, true, 3),
    };
    let shape = Shape {
        data_regions,
        nodes,
        witness,
    };
    let mut checker = Checker::default();
    let result = Bug::with(bug, || {
        let deployment = Deployment::new(shape, kms_raft::LEASE, seed);
        Scenario {
            deployment: deployment.or_else(|text| broken("start", text))?,
            draw: Draw::new(seed, "identity faults"),
            workload: Workload::new(Draw::new(seed, "identity changes")),
            forger: None,
            checker: &mut checker,
        }
        .run()
    });
    IdentityReport {
        shape,
        violation: result.err(),
        coverage: checker.coverage,
    }
}

struct Scenario<'a> {
    deployment: Deployment,
    draw: Draw,
    workload: Workload,
    forger: Option<Forger>,
    checker: &'a mut Checker,
}

impl Scenario<'_> {
    fn run(mut self) -> Result<(), Violation> {
        self.converge()?;
        for _ in 0..ROUNDS {
            let has_relays = self.deployment.shape.data_regions > 2;
            match self.draw.below(6) {
                0 | 1 if has_relays => self.return_while_home_is_down()?,
                2 if has_relays => self.isolate_home()?,
                _ => {
                    self.lose_home(true)?;
                    for _ in 0..self.draw.below(3) {
                        self.lose_home(false)?;
                    }
                }
            }
            self.converge()?;
        }
        Ok(())
    }

    /// Ends every fault, and waits until a change is safe and all Regions have the home's records.
    fn converge(&mut self) -> Result<(), Violation> {
        self.forger = None;
        faults::heal(&mut self.deployment)?;
        self.until(SETTLE_LIMIT_MS, "every Region follows one home", |it| {
            faults::all_follow_one_home(&it.deployment)
        })?;
        let safe_before = self.checker.safe_changes();
        self.workload.is_running = true;
        self.until(SETTLE_LIMIT_MS, "a change is safe", |it| {
            it.checker.safe_changes() > safe_before
        })?;
        self.workload.is_running = false;
        self.until(SETTLE_LIMIT_MS, "all have the same records", |it| {
            it.workload.is_idle()
                && faults::all_follow_one_home(&it.deployment)
                && it.checker.all_agree()
        })
    }

    /// A Region misses changes, and returns when only its peers have them. One of those may lie.
    fn return_while_home_is_down(&mut self) -> Result<(), Violation> {
        let home = self.checker.home()?;
        let (behind, peer) = self.two_regions_other_than(home)?;
        faults::cut_power(&mut self.deployment, behind);
        self.change_until_received_by(peer)?;
        faults::cut_power(&mut self.deployment, home);
        let missed = self.checker.changes_of(peer);
        faults::start(&mut self.deployment, behind)?;
        if self.draw.chance(500) {
            let mut others = self.data_regions_other_than(home);
            others.retain(|region| ![behind, peer].contains(region));
            let liar = self.draw.pick(&others).copied().unwrap_or(peer);
            self.forger = Some(Forger::new(liar, behind, self.draw.branch()));
            // A liar can withhold its own copy, but must not keep an honest peer's out.
            if liar == peer {
                self.advance(RELAY_MS)?;
                self.forger = None;
            }
        }
        let name = region_name(behind);
        let what = format!("{name} catches up from its peers while the home is down");
        self.until(CATCH_UP_LIMIT_MS, &what, |it| {
            it.checker.changes_of(behind).is_superset(&missed)
        })?;
        self.checker.count(IdentityCoverage::CaughtUpFromPeers, 1);
        self.forger = None;
        self.promote_and_check(behind, true, true)
    }

    /// One Region distrusts the home, whose changes its peers still take.
    fn isolate_home(&mut self) -> Result<(), Violation> {
        let home = self.checker.home()?;
        let (wary, peer) = self.two_regions_other_than(home)?;
        self.set_isolation(wary, home, true)?;
        self.checker.forbid_new_changes(Some(wary));
        self.change_until_received_by(peer)?;
        faults::cut_power(&mut self.deployment, home);
        self.advance(RELAY_MS)?;
        // It may neither take the peer's changes nor undo them, so the checker fails any promotion.
        self.promote_and_check(wary, true, false)?;
        self.checker.count(IdentityCoverage::IsolatedHomeIgnored, 1);
        self.checker.forbid_new_changes(None);
        self.set_isolation(wary, home, false)?;
        self.promote_and_check(wary, true, true)
    }

    fn set_isolation(
        &mut self,
        at: RegionNumber,
        peer: RegionNumber,
        isolated: bool,
    ) -> Result<(), Violation> {
        let region: kms_types::Region = region_name(peer)
            .parse()
            .or_else(|_| broken("start", "invalid Region name"))?;
        let command = Command::SetIsolation { region, isolated };
        let outcome = self.on_leader(at, async move |node| {
            node.group.propose(node.group.own_proposal(command)).await
        })?;
        match outcome {
            Some(Ok(Outcome::Applied)) => Ok(()),
            other => broken("H2", format!("the isolation is not applied: {other:?}")),
        }
    }

    /// Makes changes until `peer` has some of them.
    fn change_until_received_by(&mut self, peer: RegionNumber) -> Result<(), Violation> {
        // More than one, because a Region that has just stopped may have got the first.
        let wanted = self.checker.changes_of(peer).len() + 5;
        self.workload.is_running = true;
        self.until(SETTLE_LIMIT_MS, "a peer receives changes", |it| {
            it.checker.changes_of(peer).len() >= wanted
        })?;
        self.workload.is_running = false;
        Ok(())
    }

    fn data_regions_other_than(&self, home: RegionNumber) -> Vec<RegionNumber> {
        let all = 0..self.deployment.shape.data_regions;
        all.filter(|region| *region != home).collect()
    }

    fn two_regions_other_than(
        &mut self,
        home: RegionNumber,
    ) -> Result<(RegionNumber, RegionNumber), Violation> {
        let mut others = self.data_regions_other_than(home);
        let first = self.pick(&others)?;
        others.retain(|region| *region != first);
        Ok((first, self.pick(&others)?))
    }

    fn pick(&mut self, regions: &[RegionNumber]) -> Result<RegionNumber, Violation> {
        let region = self.draw.pick(regions).copied();
        region.map_or_else(|| broken("start", "there are too few Regions"), Ok)
    }

    /// Runs a command on the Region's leader. Returns `None` if that node ends first.
    fn on_leader<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &mut self,
        region: RegionNumber,
        command: impl FnOnce(SimulatedNode) -> F,
    ) -> Result<Option<T>, Violation> {
        self.until_led(region)?;
        let leader = self.deployment.leader(region);
        let mut running = leader.map(|host| Running::begin(host, command));
        let mut response = None;
        self.until(SETTLE_LIMIT_MS, "a command ends", |_| {
            match running.take().map(Running::poll) {
                Some(Progress::Answered(done)) => response = Some(done),
                Some(Progress::Open(open)) => running = Some(open),
                Some(Progress::Lost) | None => {}
            }
            running.is_none()
        })?;
        Ok(response)
    }

    fn until_led(&mut self, region: RegionNumber) -> Result<(), Violation> {
        let what = format!("{} has a leader", region_name(region));
        self.until(SETTLE_LIMIT_MS, &what, |it| {
            it.deployment.leader(region).is_some()
        })
    }

    fn until(
        &mut self,
        limit_ms: u64,
        what: &str,
        mut holds: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), Violation> {
        let end_ms = self.deployment.world.now_ms() + limit_ms;
        while !holds(self) {
            if self.deployment.world.now_ms() > end_ms {
                return broken("H2", format!("not within {limit_ms} ms: {what}"));
            }
            self.advance(10)?;
        }
        Ok(())
    }

    fn advance(&mut self, ms: u64) -> Result<(), Violation> {
        let end_ms = self.deployment.world.now_ms() + ms;
        while self.deployment.world.now_ms() < end_ms {
            self.deployment.step(&mut |_| {});
            for region in 0..self.deployment.shape.data_regions {
                if let Some(applied) = self.deployment.newest(region)
                    && self.checker.is_newer(region, applied.index)
                {
                    let records = Records::of(&applied.state);
                    self.checker.observe(region, applied.index, records)?;
                }
            }
            self.workload.advance(&self.deployment, self.checker)?;
            if let Some(forger) = &mut self.forger {
                forger.advance(&self.deployment, self.checker);
            }
        }
        Ok(())
    }
}
