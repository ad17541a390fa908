//! A scenario for invariants B6 and B7: keys are stopped and resumed under load and faults.
//!
//! Half of the keys have a bound. The operator reaches only some Regions, and replays old resumes.
//! A quarter of the requests go through an agent.

mod agent;
mod faults;

use crate::address::{Address, RegionNumber};
use crate::bug::Bug;
use crate::deployment::{Deployment, Shape, region_name};
use crate::draw::Draw;
use crate::host::Host;
use crate::invariants::{Violation, broken};
use crate::running::{Progress, Running};
use crate::workload::requests;
use agent::Failover;
use kms_engine::region_driver::{UnsignedOrders, order};
use kms_engine::stop_orders::apply_stop_orders;
use kms_model::seeded::Bent;
use kms_ops::{Error, Request, Response};
use kms_region::OrderedAction;
use kms_region::stop::{StopStatus, stop_deadline_ms};
use kms_state::RestrictionStage::{self, Confirmed, Imposed, Lifted};
use kms_state::{Restriction, RestrictionKind};
use kms_types::KeyId;
use std::collections::{BTreeMap, BTreeSet};

const KEYS: usize = 4;
const ROUNDS: u64 = 5;
const BOUND_MS: u64 = 2_000;
const REQUEST_INTERVAL_MS: u64 = 10;

/// How long anything may take while there are no faults.
const SETTLE_LIMIT_MS: u64 = 30_000;

/// The result of one run of the scenario.
#[derive(Debug, Clone, Default)]
pub struct KeyStopReport {
    /// The first invariant that was violated.
    pub violation: Option<Violation>,
    /// The number of stops.
    pub stops: u64,
    /// Requests that succeeded.
    pub served: u64,
    /// Requests that a Region refused after it had confirmed a stop.
    pub refused_after_confirmation: u64,
    /// Requests after a deadline that a Region refused without knowing of the stop.
    pub refused_by_bound: u64,
    /// Requests that an agent sent to a fallback Region which had confirmed a stop.
    pub refused_after_failover: u64,
}

/// Runs one seed of the scenario.
pub fn run_key_stops(seed: u64, bug: Option<Bug>) -> KeyStopReport {
    let _entered = kms_raft::simulation::enter(seed);
    let data_regions = if seed.is_multiple_of(3) { 3 } else { 2 };
    let shape = Shape {
        data_regions,
        ..Shape::FULL
    };
    let mut report = KeyStopReport::default();
    let result = Bug::with(bug, || {
        let deployment = Deployment::new(shape, kms_raft::LEASE, seed);
        Scenario {
            deployment: deployment.or_else(|text| broken("start", text))?,
            draw: Draw::new(seed, "key stops"),
            keys: Vec::new(),
            stops: BTreeMap::new(),
            deliveries: Vec::new(),
            requests: Vec::new(),
            served: BTreeSet::new(),
            report: &mut report,
        }
        .run()
    });
    report.violation = result.err();
    report
}

type Reply = Result<Response, Error>;

struct Scenario<'a> {
    deployment: Deployment,
    draw: Draw,
    keys: Vec<KeyId>,
    stops: BTreeMap<KeyId, ActiveStop>,
    deliveries: Vec<Running<Option<StopStatus>>>,
    requests: Vec<(KeyUse, Running<Reply>)>,
    /// The nodes that have served each key since the last resume.
    served: BTreeSet<(KeyId, Address)>,
    report: &'a mut KeyStopReport,
}

struct ActiveStop {
    restriction: Restriction,
    /// The confirmations, with the time at which the operator received each.
    reports: Vec<(u64, StopStatus)>,
}

#[derive(Clone, Copy)]
struct KeyUse {
    key: KeyId,
    node: Address,
    began_ms: u64,
    /// The agent in the path, until it has sent the request on.
    agent: Option<Failover>,
}

impl Scenario<'_> {
    fn run(mut self) -> Result<(), Violation> {
        faults::heal(&mut self.deployment)?;
        for n in 0..KEYS {
            let key = self.create_key()?;
            if n % 2 == 0 {
                let bound = restriction(key, 1, RestrictionKind::Bound { bound_ms: BOUND_MS });
                self.spread(&[bound], Imposed)?;
                self.spread(&[bound], Confirmed)?;
            }
            self.keys.push(key);
        }
        self.until_all_serve()?;
        (1..=ROUNDS).try_for_each(|round| self.round(round + 1))
    }

    fn round(&mut self, number: u64) -> Result<(), Violation> {
        let victim = self.draw.below(self.deployment.shape.data_regions as u64) as RegionNumber;
        faults::disturb_network(&self.deployment, victim, &mut self.draw);
        let stops: Vec<_> = self
            .keys
            .iter()
            .map(|key| restriction(*key, number, RestrictionKind::Stop))
            .collect();
        for &stop in &stops {
            self.stops.insert(
                stop.key,
                ActiveStop {
                    restriction: stop,
                    reports: Vec::new(),
                },
            );
            self.report.stops += 1;
            for region in 0..self.deployment.regions() {
                if self.draw.chance(if region == victim { 200 } else { 900 }) {
                    self.deliver(region, stop, Imposed);
                }
            }
            // Often short, so that the fault hits while the order is being committed.
            let max_ms = if self.draw.chance(500) { 30 } else { 800 };
            let pause_ms = self.draw.below(max_ms);
            self.advance(pause_ms)?;
            faults::disturb_nodes(&mut self.deployment, &mut self.draw)?;
        }
        for &stop in &stops {
            // A replay of the previous resume, or a resume of a stop that no Region has seen.
            let earlier = Restriction {
                number: number - 1,
                nonce: self.draw.below(2),
                ..stop
            };
            self.deliver(victim, earlier, Lifted);
            self.advance(BOUND_MS / 3)?;
            faults::disturb_nodes(&mut self.deployment, &mut self.draw)?;
        }
        faults::heal(&mut self.deployment)?;
        let confirmed = self.stops.values().filter(|stop| !stop.reports.is_empty());
        let confirmed: Vec<_> = confirmed.map(|stop| stop.restriction).collect();
        self.until("rule 15", "every Region has the stops", |scenario| {
            scenario.is_everywhere(&confirmed, Imposed)
        })?;
        self.stops.clear();
        self.spread(&stops, Lifted)?;
        self.until_all_serve()
    }

    fn create_key(&mut self) -> Result<KeyId, Violation> {
        let Response::CreateKey(created) = self.until_success(&requests::create_key(true))? else {
            return broken("start", "CreateKey returned another response");
        };
        let key = created.key_metadata.key_id;
        for region in 1..self.deployment.shape.data_regions {
            let region = region_name(region)
                .parse()
                .or_else(|_| broken("start", "invalid Region name"))?;
            self.until_success(&requests::replicate_key(key.to_string(), region))?;
        }
        Ok(key)
    }

    /// Repeats a request to the first Region, which may still be starting.
    fn until_success(&mut self, request: &Request) -> Result<Response, Violation> {
        let mut running = None;
        let mut response = None;
        self.until("H2", "a key is created and replicated", |scenario| {
            match running.take().map(Running::poll) {
                Some(Progress::Answered(Ok(done))) => response = Some(done),
                Some(Progress::Open(open)) => running = Some(open),
                _ => running = scenario.send(0, request.clone()).map(|(_, sent)| sent),
            }
            response.is_some()
        })?;
        response.map_or_else(|| broken("H2", "no response"), Ok)
    }

    /// Gives orders to one Region, and waits until it has passed them on to all.
    fn spread(
        &mut self,
        restrictions: &[Restriction],
        stage: RestrictionStage,
    ) -> Result<(), Violation> {
        let region = self.draw.below(self.deployment.regions() as u64) as RegionNumber;
        self.until("rule 15", "every Region has the orders", |scenario| {
            for restriction in restrictions {
                scenario.deliver(region, *restriction, stage);
            }
            scenario.is_everywhere(restrictions, stage)
        })
    }

    fn is_everywhere(&self, restrictions: &[Restriction], stage: RestrictionStage) -> bool {
        (0..self.deployment.regions()).all(|region| {
            let newest = self.deployment.newest(region);
            newest.is_some_and(|newest| {
                restrictions
                    .iter()
                    .all(|r| newest.state.has_stop_order(r, stage))
            })
        })
    }

    fn until_all_serve(&mut self) -> Result<(), Violation> {
        self.served.clear();
        let Shape {
            data_regions,
            nodes,
            ..
        } = self.deployment.shape;
        self.until("H2", "every node serves every key", |scenario| {
            scenario.served.len() == KEYS * data_regions * nodes as usize
        })
    }

    fn until(
        &mut self,
        rule: &'static str,
        what: &str,
        mut holds: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), Violation> {
        let end_ms = self.deployment.world.now_ms() + SETTLE_LIMIT_MS;
        while !holds(self) {
            if self.deployment.world.now_ms() > end_ms {
                return broken(rule, format!("not within {SETTLE_LIMIT_MS} ms: {what}"));
            }
            self.advance(100)?;
        }
        Ok(())
    }

    fn deliver(&mut self, region: RegionNumber, restriction: Restriction, stage: RestrictionStage) {
        let Some(host) = pick_host(&self.deployment, region, &mut self.draw) else {
            return;
        };
        self.deliveries
            .push(Running::begin(host, async move |node| {
                let action = OrderedAction::Restrict { restriction, stage };
                let order = order(&node.group.applied().state, action)?;
                let state = apply_stop_orders(&node.group, &UnsignedOrders, vec![order]).await;
                StopStatus::of(&state.ok()?, restriction.key)
            }));
    }

    fn send(
        &mut self,
        region: RegionNumber,
        request: Request,
    ) -> Option<(Address, Running<Reply>)> {
        let host = pick_host(&self.deployment, region, &mut self.draw)?;
        let call = requests::signed(request, requests::OWNER, host.address, &mut self.draw)?;
        let running = Running::begin(host, async move |node| {
            // Signed by the Region's clock, so that a wrong clock does not hide a violation.
            let dated = node.group.applied().state.outside_time();
            node.call(&call, dated).await
        });
        Some((host.address, running))
    }

    fn advance(&mut self, ms: u64) -> Result<(), Violation> {
        let end_ms = self.deployment.world.now_ms() + ms;
        while self.deployment.world.now_ms() < end_ms {
            self.deployment.step(&mut |_| {});
            let now_ms = self.deployment.world.now_ms();
            for delivery in std::mem::take(&mut self.deliveries) {
                match delivery.poll() {
                    Progress::Answered(Some(status)) => self.note_confirmation(status, now_ms),
                    Progress::Answered(None) | Progress::Lost => {}
                    Progress::Open(open) => self.deliveries.push(open),
                }
            }
            self.poll_requests(now_ms)?;
            if now_ms.is_multiple_of(REQUEST_INTERVAL_MS)
                && let Some(&key) = self.draw.pick(&self.keys)
            {
                self.use_key(key);
            }
        }
        Ok(())
    }

    fn poll_requests(&mut self, now_ms: u64) -> Result<(), Violation> {
        for (used, request) in std::mem::take(&mut self.requests) {
            let fails_over = match request.poll() {
                Progress::Answered(reply) => {
                    self.check(used, &reply)?;
                    reply.as_ref().is_err_and(agent::is_outage)
                }
                Progress::Lost => true,
                Progress::Open(open) => {
                    let is_silent = agent::is_silence(now_ms - used.began_ms);
                    let agent = used.agent.filter(|_| !is_silent);
                    self.requests.push((KeyUse { agent, ..used }, open));
                    is_silent
                }
            };
            let regions = self.deployment.shape.data_regions;
            if fails_over && let Some(next) = used.agent.and_then(|agent| agent.next(regions)) {
                self.encrypt(used.key, next.region(), Some(next));
            }
        }
        Ok(())
    }

    fn use_key(&mut self, key: KeyId) {
        for region in 0..self.deployment.shape.data_regions {
            let agent = self.draw.chance(250).then(|| Failover::new(region));
            self.encrypt(key, region, agent);
        }
    }

    fn encrypt(&mut self, key: KeyId, region: RegionNumber, agent: Option<Failover>) {
        let request = requests::encrypt(key.to_string(), b"data");
        if let Some((node, running)) = self.send(region, request) {
            let used = KeyUse {
                key,
                node,
                began_ms: self.deployment.world.now_ms(),
                agent,
            };
            self.requests.push((used, running));
        }
    }

    fn note_confirmation(&mut self, status: StopStatus, now_ms: u64) {
        let key = status.key;
        if let Some(stop) = self.stops.get_mut(&key)
            && status.restrictions.contains_key(&stop.restriction)
        {
            stop.reports.push((now_ms, status));
            // A stale node is most likely to be met right now.
            self.use_key(key);
        }
    }

    fn check(
        &mut self,
        KeyUse {
            key,
            node,
            began_ms,
            agent,
        }: KeyUse,
        reply: &Reply,
    ) -> Result<(), Violation> {
        let stop = self.stops.get(&key);
        let is_confirmed = stop
            .iter()
            .flat_map(|stop| &stop.reports)
            .any(|(at_ms, status)| {
                *at_ms <= began_ms && status.region.as_str() == region_name(node.region)
            });
        let deadline_ms =
            stop.and_then(|stop| stop_deadline_ms(&Bent, &stop.restriction, &stop.reports));
        let is_due = deadline_ms.is_some_and(|at_ms| at_ms <= began_ms);
        match reply {
            Ok(_) if is_confirmed || is_due => {
                let rule = if is_confirmed { "B6" } else { "B7" };
                return broken(
                    rule,
                    format!("{node} served stopped key {key} at {began_ms} ms"),
                );
            }
            Ok(_) => {
                self.report.served += 1;
                self.served.insert((key, node));
            }
            Err(Error::Disabled { .. }) if is_confirmed => {
                self.report.refused_after_confirmation += 1;
                self.report.refused_after_failover +=
                    u64::from(agent.is_some_and(Failover::is_fallback));
            }
            Err(Error::KeyUnavailable { .. }) if is_due => self.report.refused_by_bound += 1,
            Err(_) => {}
        }
        Ok(())
    }
}

fn restriction(key: KeyId, number: u64, kind: RestrictionKind) -> Restriction {
    Restriction {
        key,
        number,
        nonce: 0,
        kind,
    }
}

fn pick_host<'a>(
    deployment: &'a Deployment,
    region: RegionNumber,
    draw: &mut Draw,
) -> Option<&'a Host> {
    let running: Vec<_> = deployment
        .of_region(region)
        .filter(|host| host.is_up())
        .collect();
    draw.pick(&running).copied()
}
