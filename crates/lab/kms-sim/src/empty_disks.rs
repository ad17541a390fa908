//! A scenario for invariant A5: any subset of a Region's disks is emptied or put back, and the
//! nodes start in any order. Node 1 keeps `bootstrap = true`, and there are no backups or peers, so
//! only the nodes themselves can keep histories apart.
//!
//! The checks tell histories apart by the domain key that each founding draws, so they do not rely
//! on the history id that they test.

use crate::address::Address;
use crate::bug::Bug;
use crate::deployment::{Deployment, Shape};
use crate::disk::DiskImage;
use crate::draw::Draw;
use crate::invariants::{Violation, broken};
use crate::running::{Progress, Running};
use kms_crypto::WrappedDomainKey;
use std::collections::BTreeMap;

const ROUNDS: u32 = 8;
/// How long the nodes run after the last of them has started.
const SETTLE_MS: u64 = 2_000;
const PROBE_INTERVAL_MS: u64 = 100;

/// What one run of the scenario came to.
#[derive(Debug, Clone, Default)]
pub struct EmptyDisksReport {
    /// The first rule that was broken.
    pub violation: Option<Violation>,
    /// How many histories served at some time.
    pub histories: usize,
    /// How many reads were served.
    pub reads: u64,
}

/// Runs one seed of the scenario.
pub fn run_empty_disks(seed: u64, bug: Option<Bug>) -> EmptyDisksReport {
    let _entered = kms_raft::simulation::enter(seed);
    Bug::with(bug, || {
        match Deployment::new(Shape::ONE_REGION, kms_raft::LEASE, seed) {
            Ok(deployment) => Scenario::new(deployment, seed).run(),
            Err(text) => EmptyDisksReport {
                violation: broken::<()>("start", text).err(),
                ..EmptyDisksReport::default()
            },
        }
    })
}

struct Scenario {
    deployment: Deployment,
    draw: Draw,
    /// The disk that was last taken out of each machine.
    unmounted: BTreeMap<Address, DiskImage>,
    /// Reads that have not ended, with the domain key of the state that they were served from.
    probes: Vec<Running<Option<WrappedDomainKey>>>,
    histories: Vec<WrappedDomainKey>,
    /// The history that has served since the nodes were last stopped.
    serving: Option<usize>,
    /// Whether a disk that is mounted in this round held the state of a history that has served.
    has_earlier_data: bool,
    reads: u64,
}

impl Scenario {
    fn new(deployment: Deployment, seed: u64) -> Self {
        Self {
            deployment,
            draw: Draw::new(seed, "empty disks"),
            unmounted: BTreeMap::new(),
            probes: Vec::new(),
            histories: Vec::new(),
            serving: None,
            has_earlier_data: false,
            reads: 0,
        }
    }

    fn run(mut self) -> EmptyDisksReport {
        let violation = self.rounds().err();
        EmptyDisksReport {
            violation,
            histories: self.histories.len(),
            reads: self.reads,
        }
    }

    fn rounds(&mut self) -> Result<(), Violation> {
        // For each mounted and each unmounted disk: whether it holds a founded Region.
        let mut mounted_data: BTreeMap<Address, bool> = BTreeMap::new();
        let mut unmounted_data = mounted_data.clone();
        for round in 0..ROUNDS {
            self.has_earlier_data = mounted_data.values().any(|has_data| *has_data);
            self.start_in_any_order()?;
            if round == 0 && self.serving.is_none() {
                return broken("H2", "a new Region does not serve");
            }
            self.probes.clear();
            self.serving = None;
            // Swapping all disks is what makes a second history, so it gets extra weight.
            let swaps_all = self.draw.chance(300);
            for (address, host) in &mut self.deployment.hosts {
                let applied = host.applied();
                let mut has_data = applied.is_some_and(|applied| applied.state.is_bootstrapped());
                host.kill();
                if swaps_all || self.draw.chance(500) {
                    let other = self.unmounted.insert(*address, host.disk.image());
                    let other_has_data = unmounted_data.insert(*address, has_data);
                    let other = other.filter(|_| self.draw.chance(700));
                    has_data = other.is_some() && other_has_data == Some(true);
                    host.disk.restore(other.unwrap_or_default());
                }
                mounted_data.insert(*address, has_data);
            }
        }
        Ok(())
    }

    fn start_in_any_order(&mut self) -> Result<(), Violation> {
        let mut stopped: Vec<Address> = self.deployment.hosts.keys().copied().collect();
        while let Some(next) = self.draw.pick(&stopped).copied() {
            stopped.retain(|address| *address != next);
            let started = self
                .deployment
                .hosts
                .get_mut(&next)
                .map(|host| host.start());
            if let Some(Err(error)) = started {
                return broken("start", format!("{next}: {error}"));
            }
            let pause_ms = self.draw.between(0, 1_500);
            self.advance(pause_ms)?;
        }
        self.advance(SETTLE_MS)
    }

    fn advance(&mut self, ms: u64) -> Result<(), Violation> {
        let end_ms = self.deployment.world.now_ms() + ms;
        while self.deployment.world.now_ms() < end_ms {
            self.deployment.step(&mut |_| {});
            if self
                .deployment
                .world
                .now_ms()
                .is_multiple_of(PROBE_INTERVAL_MS)
            {
                self.judge_probes()?;
                self.begin_probes();
            }
        }
        Ok(())
    }

    fn begin_probes(&mut self) {
        for host in self.deployment.hosts.values() {
            self.probes.push(Running::begin(host, async |node| {
                if !node.group.is_admitted() {
                    return None;
                }
                let view = node.group.read_view().await.ok()?;
                view.state.domain_keys().next().cloned()
            }));
        }
    }

    fn judge_probes(&mut self) -> Result<(), Violation> {
        for probe in std::mem::take(&mut self.probes) {
            match probe.poll() {
                Progress::Answered(Some(domain_key)) => self.judge_read(domain_key)?,
                Progress::Answered(None) | Progress::Lost => {}
                Progress::Open(probe) => self.probes.push(probe),
            }
        }
        Ok(())
    }

    fn judge_read(&mut self, domain_key: WrappedDomainKey) -> Result<(), Violation> {
        self.reads += 1;
        let history = match self.histories.iter().position(|known| *known == domain_key) {
            Some(history) => history,
            None if self.has_earlier_data => {
                return broken("A5", "a Region was founded although a node held its data");
            }
            None => {
                self.histories.push(domain_key);
                self.histories.len() - 1
            }
        };
        match *self.serving.get_or_insert(history) == history {
            true => Ok(()),
            false => broken("A5", "two histories serve as one Region"),
        }
    }
}
