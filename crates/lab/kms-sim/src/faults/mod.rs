//! What goes wrong, and how it ends: drawn while the simulation runs, so that a seed tries
//! combinations that nobody wrote down.
//!
//! Each file has one family of faults, each with how often it is drawn, what it breaks and what
//! ends it. [`Fault`] lists them all.

mod clocks;
mod context;
mod cuts;
mod disks;
mod messages;
mod overtaken;
mod promotion;
mod regions;
mod rollback;
mod start;
mod stops;

pub(crate) use context::Context;
pub(crate) use cuts::links;

use crate::address::{Address, RegionNumber};
use crate::deployment::{Deployment, STEP_MS};
use crate::draw::Draw;
use crate::host::Host;
use crate::invariants::{Violation, broken};
use crate::operators::{Rebuild, Repair};
use context::{Ongoing, What};
use kms_types::KeyId;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;

/// No new fault begins while so much is still to end: with more, nearly every call fails and little
/// is found out.
const AT_A_TIME: usize = 4;
/// Between the beginnings of two faults: least and most. From less than the length of an election,
/// so that faults overlap, to long enough for a Region to recover.
const PAUSE_MS: (u64, u64) = (150, 1_400);
/// Between the beginning of a fault and its end: least and most. From about one election to longer
/// than any call between nodes waits.
const LENGTH_MS: (u64, u64) = (300, 4_000);
/// How often it is looked at what nodes remember of each other: as often as heartbeats are sent.
const OBSERVE_MS: u64 = 50;
/// How much more often than usual a kind is drawn in a run; one of these for each kind, so that
/// some runs are nearly all of one kind.
const EMPHASIS: [u64; 5] = [0, 1, 1, 2, 6];

/// Writes a line of the trace.
pub(crate) type Log<'a> = &'a mut dyn FnMut(fmt::Arguments<'_>);

/// How a kind of fault is drawn and how it begins. What it breaks, its beginning schedules to be
/// whole again.
struct Kind {
    /// How often it is drawn, beside the others.
    weight: u64,
    needs: Needs,
    begin: fn(&mut Context<'_>, Target) -> Result<(), Violation>,
}

/// The smallest deployment in which a fault means something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Needs {
    OneRegion,
    SeveralRegions,
}

/// Whom a fault is about, and how long it lasts if nothing else is said.
#[derive(Debug, Clone, Copy)]
struct Target {
    victim: Address,
    until_ms: u64,
}

/// The list of all faults: its order is part of what a seed means.
macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident: $kind:path,)*) => {
        /// A kind of fault, for counting and for choosing.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault {
            $($(#[$doc])* $name,)*
        }

        impl Fault {
            /// Every kind.
            pub const ALL: &'static [Self] = &[$(Self::$name),*];

            fn kind(self) -> Kind {
                match self {
                    $(Self::$name => $kind,)*
                }
            }
        }
    };
}

faults! {
    /// A process is killed.
    Kill: stops::KILL,
    /// A machine loses power.
    PowerCut: stops::POWER_CUT,
    /// A machine loses power in the middle of a disk operation.
    TornWrite: stops::TORN_WRITE,
    /// All machines of a Region lose power at once.
    RegionPowerCut: stops::REGION_POWER_CUT,
    /// A process is stopped for a while and does not notice.
    Pause: stops::PAUSE,
    /// A node is cut off.
    Isolate: cuts::ISOLATE,
    /// The nodes of a Region are cut in two.
    Split: cuts::SPLIT,
    /// Nothing gets from one node to another; the other way works.
    OneWay: cuts::ONE_WAY,
    /// Two nodes do not reach each other; both reach the third.
    Partial: cuts::PARTIAL,
    /// A Region is cut off from the others.
    RegionIsolation: cuts::REGION_ISOLATION,
    /// Two Regions do not reach each other, or one does not reach the other.
    RegionCut: cuts::REGION_CUT,
    /// Messages are lost.
    Loss: messages::LOSS,
    /// Requests arrive twice.
    Duplication: messages::DUPLICATION,
    /// Messages come late, after others that were sent later.
    Reordering: messages::REORDERING,
    /// Messages between two nodes or two Regions take longer.
    Delay: messages::DELAY,
    /// A clock is wrong for a while.
    ClockSkew: clocks::CLOCK_SKEW,
    /// A clock jumps by days.
    ClockJump: clocks::CLOCK_JUMP,
    /// All clocks have moved on by days.
    DaysPass: clocks::DAYS_PASS,
    /// A disk is full.
    DiskFull: disks::DISK_FULL,
    /// A disk is slow, or hangs.
    SlowDisk: disks::SLOW_DISK,
    /// All nodes of a Region are gone for long; another Region takes over its keys.
    RegionLoss: stops::REGION_LOSS,
    /// A Region is promoted although nothing is wrong.
    Promotion: promotion::PROMOTION,
    /// Two Regions are promoted at nearly the same time for the keys of a third.
    Contest: promotion::CONTEST,
    /// A Region is evicted.
    Eviction: promotion::EVICTION,
    /// A bit of a log changes while its node is down; the node must notice, and is replaced.
    Rot: disks::ROT,
    /// A Region is lost for ever, and its name comes back with a new incarnation on empty disks.
    RegionReplaced: regions::REGION_REPLACED,
    /// All disks of a Region are set back to an earlier state; it must be found out, and is
    /// rebuilt.
    RegionSetBack: regions::REGION_SET_BACK,
    /// A Region, a witness too, is removed while it lives, and added again as a new incarnation.
    RegionMoved: regions::REGION_MOVED,
    /// A leader writes on alone, is overtaken, and stops once entries of another leader have taken
    /// the place of its own.
    Overtaken: overtaken::OVERTAKEN,
    /// A node is set back to an earlier state of its disk; the others must notice, and it is
    /// replaced.
    Rollback: rollback::ROLLBACK,
    /// All clocks of a Region jump ahead by days, and are set right later. Drawn only when it is
    /// asked for.
    RegionClocks: clocks::REGION_CLOCKS,
    /// A Region loses everything but a backup, and goes on from that in its old place. Drawn only
    /// when it is asked for.
    RegionRestored: regions::REGION_RESTORED,
}

/// Draws faults and ends them.
pub(crate) struct Faults {
    /// How often each kind is drawn, in the order of [`Fault::ALL`].
    weights: Vec<u64>,
    /// When the next one begins.
    next_ms: u64,
    ongoing: Ongoing,
    pub(crate) counts: BTreeMap<Fault, u64>,
}

impl Faults {
    pub(crate) fn new(data_regions: usize, favour: Option<Fault>, mut draw: Draw) -> Self {
        let mut weight = |fault: &Fault| {
            let kind = fault.kind();
            if kind.weight == 0 {
                // Without drawing: what a seed means stays as it is.
                return 0;
            }
            let emphasis = draw.pick(&EMPHASIS).copied().unwrap_or(1);
            match kind.needs {
                Needs::SeveralRegions if data_regions < 2 => 0,
                Needs::OneRegion | Needs::SeveralRegions => kind.weight * emphasis,
            }
        };
        let mut weights: Vec<u64> = Fault::ALL.iter().map(&mut weight).collect();
        let all: u64 = weights.iter().sum();
        let favoured = Fault::ALL.iter().position(|fault| Some(*fault) == favour);
        if let Some(weight) = favoured.and_then(|at| weights.get_mut(at)) {
            // The emphasis of every other kind may be zero.
            *weight = all.max(1);
        }
        Self {
            weights,
            next_ms: 0,
            ongoing: Ongoing::new(draw),
            counts: BTreeMap::new(),
        }
    }

    /// Begins and ends what is due.
    pub(crate) fn advance(
        &mut self,
        deployment: &mut Deployment,
        log: Log<'_>,
    ) -> Result<(), Violation> {
        let now_ms = deployment.world.now_ms();
        let mut context = Context {
            deployment,
            ongoing: &mut self.ongoing,
            log,
        };
        // First, because a process that has failed is no victim for another fault.
        start::restart_failed(&mut context);
        end_due(&mut context, now_ms)?;
        overtaken::go_on(&mut context);
        if now_ms < self.next_ms {
            return Ok(());
        }
        self.next_ms = now_ms + context.ongoing.draw.between(PAUSE_MS.0, PAUSE_MS.1);
        if context.ongoing.later.len() >= AT_A_TIME {
            return Ok(());
        }
        let drawn = context.ongoing.draw.weighted(&self.weights);
        let Some(fault) = Fault::ALL.get(drawn).copied() else {
            return Ok(());
        };
        *self.counts.entry(fault).or_default() += 1;
        begin(&mut context, fault)
    }

    /// Ends everything that is broken. What is being replaced comes back by [`Faults::mend`].
    pub(crate) fn end_all(
        &mut self,
        deployment: &mut Deployment,
        log: Log<'_>,
    ) -> Result<(), Violation> {
        let mut context = Context {
            deployment,
            ongoing: &mut self.ongoing,
            log,
        };
        start::restart_failed(&mut context);
        context
            .ongoing
            .later
            .retain(|later| later.what == What::End);
        // Its cuts go with all other rules of the network.
        context.ongoing.overtaken = None;
        end_due(&mut context, u64::MAX)?;
        let Context {
            deployment, log, ..
        } = context;
        deployment
            .net
            .change_rules(|rules| *rules = Default::default());
        deployment.paused.clear();
        for host in deployment.hosts.values_mut() {
            // A power cut that has not happened yet would be a new fault.
            host.disk.disarm();
            host.disk.set_full(false);
            // A failed write does not end every process, but a real power cut does.
            if host.disk.is_failing() {
                host.cut_power();
            }
            host.disk.set_speed(crate::disk::DiskSpeed::FAST);
            host.skew_ms.store(0, Ordering::Relaxed);
            start::start(host, log)?;
        }
        Ok(())
    }

    /// Operators go on with what they are replacing: nodes and whole Regions. Returns the deletions
    /// that they want cancelled, so that a key can get another primary.
    pub(crate) fn mend(
        &mut self,
        deployment: &mut Deployment,
        log: Log<'_>,
    ) -> Vec<(RegionNumber, KeyId)> {
        let ongoing = &mut self.ongoing;
        for repair in &mut ongoing.repairs {
            repair.advance(deployment, log);
        }
        // While the repairs are there: they know whose disk is another one.
        ongoing.rollbacks.forget(&ongoing.repairs);
        if deployment.world.now_ms() % OBSERVE_MS < STEP_MS {
            ongoing.rollbacks.observe(deployment);
        }
        ongoing.repairs.retain(|repair| !repair.is_done());
        for rebuild in &mut ongoing.rebuilds {
            rebuild.advance(deployment, log);
        }
        let joining = ongoing.rebuilds.iter_mut().flat_map(Rebuild::take_joining);
        ongoing.repairs.extend(joining.map(Repair::new));
        let cancels = ongoing.rebuilds.iter_mut().flat_map(Rebuild::take_cancels);
        let cancels = cancels.collect();
        ongoing.rebuilds.retain(|rebuild| !rebuild.is_done());
        cancels
    }

    /// A node or Region that is being replaced.
    pub(crate) fn in_replacement(&self) -> Option<String> {
        let repairs = self
            .ongoing
            .repairs
            .iter()
            .map(|repair| format!("{} is being replaced", repair.address));
        let rebuilds = self.ongoing.rebuilds.iter().map(Rebuild::waits_for);
        repairs.chain(rebuilds).next()
    }

    /// A node that was set back takes no part, and no other is refused (A5). Nothing that arrives
    /// ends a node (H1).
    pub(crate) fn check(&self, deployment: &Deployment) -> Result<(), Violation> {
        for (address, host) in &deployment.hosts {
            if let Some(why) = host.consensus_end() {
                return broken("H1", format!("consensus of {address} has ended: {why}"));
            }
        }
        let Ongoing {
            rollbacks, repairs, ..
        } = &self.ongoing;
        rollbacks.check(deployment, repairs)
    }
}

/// Begins a fault with a node that runs.
fn begin(context: &mut Context<'_>, fault: Fault) -> Result<(), Violation> {
    let Some(victim) = some_victim(context) else {
        return Ok(());
    };
    let length_ms = context.ongoing.draw.between(LENGTH_MS.0, LENGTH_MS.1);
    let until_ms = context.now_ms() + length_ms;
    (fault.kind().begin)(context, Target { victim, until_ms })
}

/// Some node that runs; the leader of its Region half of the time, because more depends on it.
fn some_victim(context: &mut Context<'_>) -> Option<Address> {
    let deployment = &context.deployment;
    let hosts = deployment.hosts.values().filter(|host| host.is_up());
    let up: Vec<Address> = hosts.map(|host| host.address).collect();
    let chosen = *context.ongoing.draw.pick(&up)?;
    if !context.ongoing.draw.chance(500) {
        return Some(chosen);
    }
    let leads = |host: &&Host| host.node().is_some_and(|node| node.group.is_leader());
    let leader = deployment.of_region(chosen.region).find(leads);
    Some(leader.map_or(chosen, |host| host.address))
}

/// Everything that is due by this time, in the order in which it was planned.
fn end_due(context: &mut Context<'_>, by_ms: u64) -> Result<(), Violation> {
    let planned = std::mem::take(&mut context.ongoing.later);
    let (due, left): (Vec<_>, Vec<_>) = planned.into_iter().partition(|one| one.at_ms <= by_ms);
    context.ongoing.later = left;
    due.into_iter().try_for_each(|one| one.happen(context))
}

/// Another one of so many Regions.
fn other_region(draw: &mut Draw, region: RegionNumber, regions: usize) -> RegionNumber {
    let others: Vec<RegionNumber> = (0..regions).filter(|other| *other != region).collect();
    draw.pick(&others).copied().unwrap_or(region)
}
