//! One run of one seed: a deployment starts, faults and clients come, the faults end, everybody
//! settles, and everything that was answered is judged.

mod cut_pair;
mod final_checks;
mod settled;

use crate::address::RegionNumber;
use crate::bug::Bug;
use crate::clients::Clients;
use crate::deployment::{Deployment, STEP_MS, Shape, region_name};
use crate::draw::Draw;
use crate::faults::{Fault, Faults};
use crate::host::Host;
use crate::invariants::{Judge, Violation, broken};
use crate::lies::Liar;
use crate::net::Fates;
use crate::trace::{Kind, Show, Trace};
use crate::workload::{CallCounts, Workload};
use settled::{registers, unsettled};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// How long a new deployment may take until every Region has a leader and knows itself: many
/// elections, some of them without a majority for anybody.
const START_LIMIT_MS: u64 = 20_000;
/// How long everybody may take to become equal after the last fault. The longest way is that of a
/// Region that is being rebuilt: its keys are promoted, it is removed, added and reads everything.
const SETTLE_LIMIT_MS: u64 = 90_000;
/// How often the limits above are looked at.
const LOOK_MS: u64 = 50;
/// How often the states of nodes are compared: hashing them takes longer than a step.
const COMPARE_MS: u64 = 1_000;

/// What to run.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Everything that is drawn follows from it.
    pub seed: u64,
    /// How large the deployment is.
    pub shape: Shape,
    /// How long faults happen.
    pub chaos_ms: u64,
    /// What is printed.
    pub show: Show,
    /// A bug to build in.
    pub bug: Option<Bug>,
    /// A kind of fault that happens as often as all others together.
    pub favour: Option<Fault>,
    /// The manners of the clients; drawn from the seed if not given.
    pub clients: Option<Clients>,
    /// A Region whose keys a thief has.
    pub hostile: Option<usize>,
    /// How long serving leases last. Faults seldom fall into those of a real node.
    pub lease: Duration,
}

impl Options {
    /// A full deployment for as long as a seed usually runs.
    pub fn of_seed(seed: u64) -> Self {
        Self {
            seed,
            shape: Shape::FULL,
            chaos_ms: 30_000,
            show: Show::Nothing,
            bug: None,
            favour: None,
            clients: None,
            hostile: None,
            lease: kms_raft::LEASE,
        }
    }
}

/// What a run came to.
#[derive(Debug, Clone, Default)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The first rule that was broken.
    pub violation: Option<Violation>,
    /// The last events before it.
    pub recent: Vec<String>,
    /// Simulated time.
    pub simulated_ms: u64,
    /// What clients did.
    pub calls: CallCounts,
    /// Lies that a hostile Region has told.
    pub lies: u64,
    /// How often each fault happened.
    pub faults: BTreeMap<Fault, u64>,
    /// What happened to messages: sent, cut off, lost, duplicated, late.
    pub messages: [u64; 5],
    /// Bytes that power cuts lost, and writes that they tore.
    pub disk_losses: (u64, u64),
    /// Histories that were judged, and the calls in them.
    pub histories: (u64, u64),
    /// Histories that could not be judged within the bound.
    pub undecided: u64,
    /// Ciphertexts that were opened in the end, over all Regions.
    pub opened: u64,
    /// Ciphertexts that were refused in the end, as their key's state or its destruction demands.
    pub refused: u64,
    /// Log entries applied in all Regions, as a measure of what happened.
    pub entries_applied: u64,
    /// Lines of the trace, and its hash.
    pub trace: (u64, String),
}

/// Whether clients call and faults begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Period {
    Chaos,
    /// Clients call, and nothing new breaks.
    Calls,
    /// Before and after: what has begun goes on, and nothing is added.
    Quiet,
}

struct Run {
    options: Options,
    deployment: Deployment,
    faults: Faults,
    workload: Workload,
    liar: Option<Liar>,
    judge: Judge,
    trace: Trace,
    /// Steps so far: the time that histories of calls go by.
    step: u64,
    opened: u64,
    refused: u64,
    histories: (u64, u64),
    undecided: u64,
    /// The leader of each Region and its term, as the trace has named them last.
    leaders: BTreeMap<RegionNumber, Option<(u64, u64)>>,
}

/// Runs one seed.
pub fn run(options: Options) -> Report {
    // What nodes draw on this thread follows from the seed until the run ends (docs/adr/0020).
    let _entered = kms_raft::simulation::enter(options.seed ^ 0x5EED_0000_0000_0000);
    Bug::with(options.bug, || match Run::new(options) {
        Ok(mut run) => {
            let violation = run.go().err();
            run.report(violation)
        }
        Err(text) => Report {
            seed: options.seed,
            violation: Some(Violation {
                rule: "start",
                text,
            }),
            ..Report::default()
        },
    })
}

impl Run {
    fn new(options: Options) -> Result<Self, String> {
        let seed = options.seed;
        let data_regions = options.shape.data_regions;
        let clients = options
            .clients
            .unwrap_or_else(|| Clients::drawn(&mut Draw::new(seed, "clients")));
        let faults = Faults::new(data_regions, options.favour, Draw::new(seed, "faults"));
        let workload = Workload::new(data_regions, clients, Draw::new(seed, "workload"));
        Ok(Self {
            options,
            deployment: Deployment::new(options.shape, options.lease, seed)?,
            faults,
            workload,
            liar: options
                .hostile
                .map(|region| Liar::new(region, Draw::new(seed, "lies"))),
            judge: Judge::new(options.hostile),
            trace: Trace::new(options.show),
            step: 0,
            opened: 0,
            refused: 0,
            histories: (0, 0),
            undecided: 0,
            leaders: BTreeMap::new(),
        })
    }

    fn go(&mut self) -> Result<(), Violation> {
        if let Err(error) = self.deployment.start() {
            return broken("start", error.to_string());
        }
        self.until("H2", START_LIMIT_MS, "every Region knows itself", |run| {
            (0..run.deployment.regions()).all(|region| {
                let applied = run.deployment.newest(region);
                applied.is_some_and(|applied| applied.state.is_bootstrapped())
            })
        })?;
        let end_ms = self.deployment.world.now_ms() + self.options.chaos_ms;
        while self.deployment.world.now_ms() < end_ms {
            self.advance(Period::Chaos)?;
        }
        self.note(format_args!("every fault ends"));
        let now_ms = self.deployment.world.now_ms();
        let mut log = |what: fmt::Arguments<'_>| self.trace.note(Kind::Event, now_ms, what);
        self.faults.end_all(&mut self.deployment, &mut log)?;
        self.settle()?;
        self.change_keys_while_two_are_cut()?;
        // All nodes of a Region are at one entry now, so that none is left out (A3).
        self.judge.compare_hashes(&self.deployment)?;
        self.serves_again()?;
        self.open_everything()?;
        self.judge.finish()?;
        self.judge_histories()
    }

    fn settle(&mut self) -> Result<(), Violation> {
        // Calls first: one that is still open may change what has just become equal.
        self.until("H2", SETTLE_LIMIT_MS, "every open call ends", |run| {
            run.workload.is_idle()
        })?;
        self.until("C7", SETTLE_LIMIT_MS, "everybody becomes equal", |run| {
            unsettled(&run.deployment, &run.faults).is_none()
        })
    }

    fn note(&mut self, what: fmt::Arguments<'_>) {
        let now_ms = self.deployment.world.now_ms();
        self.trace.note(Kind::Event, now_ms, what);
    }

    /// One step: faults and calls begin and end, every process runs, and every rule is asked.
    fn advance(&mut self, period: Period) -> Result<(), Violation> {
        self.step += 1;
        self.deployment.confirm_lone_clock();
        let now_ms = self.deployment.world.now_ms();
        let trace = &mut self.trace;
        let mut log = |what: fmt::Arguments<'_>| trace.note(Kind::Event, now_ms, what);
        if period == Period::Chaos {
            self.faults.advance(&mut self.deployment, &mut log)?;
            if let Some(liar) = &mut self.liar {
                liar.advance(&self.deployment, &mut log);
            }
        }
        let cancels = self.faults.mend(&mut self.deployment, &mut log);
        self.workload.ask_to_cancel(cancels);
        let is_calling = period != Period::Quiet;
        let ended = self
            .workload
            .advance(&self.deployment, self.step, is_calling);
        // Before time goes on: an answer is held to the states in which it was given.
        for (what, fact) in ended {
            log(format_args!("{what}"));
            if let Some(fact) = fact {
                self.judge.check_answer(fact)?;
            }
        }
        self.deployment
            .step(&mut |envelope| trace.note(Kind::Message, now_ms, format_args!("{envelope}")));
        self.faults.check(&self.deployment)?;
        self.look(now_ms)?;
        self.note_leaders();
        if now_ms % COMPARE_MS < STEP_MS {
            self.judge.compare_hashes(&self.deployment)?;
        }
        Ok(())
    }

    /// What the Regions have applied in this step: the rules are asked, and clients learn which
    /// keys are ready.
    fn look(&mut self, now_ms: u64) -> Result<(), Violation> {
        for region in self.judge.look(&self.deployment)? {
            let Some(applied) = self.judge.newest.of(region) else {
                continue;
            };
            let name = region_name(region);
            let index = applied.index;
            let log_id = applied.log_id;
            self.trace.note(
                Kind::Message,
                now_ms,
                format_args!("{name} is at {index}, {log_id:?}"),
            );
            self.workload.note_ready(region, &applied.state);
        }
        Ok(())
    }

    fn note_leaders(&mut self) {
        for region in 0..self.deployment.regions() {
            let leads = |host: &Host| {
                let term = host.term_as_leader()?;
                Some((host.address.node, term))
            };
            let leaders = self.deployment.of_region(region).filter_map(leads);
            // A leader that is cut off does not know that it was followed by another one.
            let leader = leaders.max_by_key(|(_, term)| *term);
            if self.leaders.insert(region, leader) == Some(leader) {
                continue;
            }
            let name = region_name(region);
            match leader {
                Some((node, term)) => self.note(format_args!("{name}/{node} leads in term {term}")),
                None => self.note(format_args!("{name} has no leader")),
            }
        }
    }

    /// Goes on without new calls and faults until something holds; breaks `rule` at the limit.
    fn until(
        &mut self,
        rule: &'static str,
        limit_ms: u64,
        what: &str,
        holds: impl Fn(&Self) -> bool,
    ) -> Result<(), Violation> {
        let end_ms = self.deployment.world.now_ms() + limit_ms;
        let mut next_look_ms = 0;
        loop {
            let now_ms = self.deployment.world.now_ms();
            if now_ms >= next_look_ms {
                if holds(self) {
                    self.note(format_args!("{what}"));
                    return Ok(());
                }
                next_look_ms = now_ms + LOOK_MS;
            }
            if now_ms > end_ms {
                for line in registers(&self.deployment) {
                    self.note(format_args!("{line}"));
                }
                let why = unsettled(&self.deployment, &self.faults).unwrap_or_default();
                return broken(rule, format!("not within {limit_ms} ms: {what} ({why})"));
            }
            self.advance(Period::Quiet)?;
        }
    }

    fn report(self, violation: Option<Violation>) -> Report {
        let Fates {
            sent,
            lost,
            cut,
            twice,
            late,
        } = self.deployment.net.fates();
        let losses = self
            .deployment
            .hosts
            .values()
            .map(|host| host.disk.losses());
        Report {
            seed: self.options.seed,
            violation,
            recent: self.trace.recent(),
            simulated_ms: self.deployment.world.now_ms(),
            calls: self.workload.counts,
            lies: self.liar.map_or(0, |liar| liar.told),
            faults: self.faults.counts,
            messages: [sent, cut, lost, twice, late],
            disk_losses: losses.fold((0, 0), |sum, loss| (sum.0 + loss.0, sum.1 + loss.1)),
            histories: self.histories,
            undecided: self.undecided,
            opened: self.opened,
            refused: self.refused,
            entries_applied: self
                .judge
                .newest
                .each()
                .map(|(_, applied)| applied.index)
                .sum(),
            trace: self.trace.finish(),
        }
    }
}
