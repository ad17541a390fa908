//! The one task that owns a local cluster's processes: starts them, carries out fault commands,
//! reports, stops everything.
//!
//! Does not restart what dies unless told to: a cluster for failure drills must not hide a failure.

use rustix::process::Signal;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    process::ExitStatus,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::{
    attendants::Attendants,
    error::{Error, RequestError},
    events::Event,
    gateway::Gateway,
    health::HealthTable,
    layout::{Cluster, RegionPlan},
    links::Links,
    node_key::NodeKey,
    ports,
    process::Launcher,
    protocol::{Action, Reply, Request},
    report::{NodeReport, ProcessState, RegionReport, Report},
};

mod faults;
mod shape;
mod slot;

#[cfg(test)]
mod tests;

use slot::{RESTART_AFTER, Slot, how_it_ended};

/// How long a node may take to stop before it is killed: longer than it waits for the calls that it
/// has and for a successor.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// A client that waits for nodes checks this often whether one has failed instead.
const AWAIT_TIMEOUT: Duration = Duration::from_millis(200);
const RESTART_AFTER_MOST: Duration = Duration::from_secs(8);
/// A node that ran this long was started well: the next restart begins again with the short delay.
const SETTLED: Duration = Duration::from_secs(30);
/// From one node to another: both sides of a connection, and of one that replaces it.
const OPEN_FILES_PER_LINK: u64 = 4;
/// For clients, logs and listeners.
const OTHER_OPEN_FILES: u64 = 700;

/// Whether nodes that die by themselves are started again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// They stay down and are reported.
    Never,
    /// They are started again, with growing delays.
    Backoff,
}

/// What a supervisor works on.
pub struct Parts {
    /// What the cluster consists of.
    pub cluster: Arc<Cluster>,
    /// Starts nodes.
    pub launcher: Launcher,
    /// What happens to nodes that die.
    pub restart: Restart,
    /// Which nodes serve.
    pub health: Arc<HealthTable>,
    /// The connections between nodes.
    pub links: Arc<Links>,
    /// The way of clients to nodes.
    pub gateway: Arc<Gateway>,
    /// What runs around nodes and Regions.
    pub attendants: Attendants,
}

/// The state behind the task.
pub struct Supervisor {
    cluster: Arc<Cluster>,
    launcher: Launcher,
    restart: Restart,
    health: Arc<HealthTable>,
    links: Arc<Links>,
    gateway: Arc<Gateway>,
    attendants: Attendants,
    nodes: BTreeMap<NodeKey, Slot>,
    /// Oldest first.
    faults: Vec<faults::ListedFault>,
    /// Counts starts. A node that comes back under its old name must not be taken for the one
    /// that was.
    generations: u64,
    /// The value of `generations` once every node has started from the snapshot. A fault clears it.
    snapshot_generations: Option<u64>,
    events: mpsc::UnboundedSender<Event>,
    stop: CancellationToken,
}

impl Supervisor {
    /// A supervisor that has started nothing yet; `stop` is cancelled by a `down` request.
    pub fn new(
        parts: Parts,
        events: mpsc::UnboundedSender<Event>,
        stop: CancellationToken,
    ) -> Self {
        let Parts {
            cluster,
            launcher,
            restart,
            health,
            links,
            gateway,
            attendants,
        } = parts;
        let nodes = cluster.nodes().map(|(key, _)| (key, Slot::new())).collect();
        let generations = 0;
        Self {
            cluster,
            launcher,
            restart,
            health,
            links,
            gateway,
            attendants,
            nodes,
            faults: Vec::new(),
            generations,
            snapshot_generations: None,
            events,
            stop,
        }
    }

    /// Starts every node.
    pub fn start_all(&mut self) -> Result<(), Error> {
        self.reserve_open_files();
        let keys: Vec<NodeKey> = self.nodes.keys().cloned().collect();
        keys.iter().try_for_each(|key| self.start(key))
    }

    /// Obeys events until `stop`, then stops every node.
    pub async fn run(mut self, mut inbox: mpsc::UnboundedReceiver<Event>) {
        let stop = self.stop.clone();
        while let Some(Some(event)) = stop.run_until_cancelled(inbox.recv()).await {
            self.handle(event);
        }
        self.stop_all(&mut inbox).await;
    }

    /// Every connection between two nodes passes through this process. The limit is raised only as
    /// far as needed, because the programs under test inherit it.
    fn reserve_open_files(&self) {
        let wanted = OTHER_OPEN_FILES + OPEN_FILES_PER_LINK * (self.nodes.len() as u64).pow(2);
        let limit = kms_os::platform::raise_open_file_limit(wanted);
        if limit < wanted {
            tracing::warn!(
                limit,
                wanted,
                "the cluster may run out of open files; raise `ulimit -Hn`, or use --direct"
            );
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Exited {
                node,
                generation,
                status,
            } => self.ended(&node, generation, status),
            Event::Closed { node, generation } => self.closed(&node, generation),
            Event::Restart { node, generation } => self.restart_due(&node, generation),
            Event::Request(request, answer)
                if let Some(work) = self.gateway.services_work(&request) =>
            {
                // In a task, because the supervisor must not wait for the nodes that it runs.
                tokio::spawn(async move {
                    let _ = answer.send(match work.await {
                        Ok(None) => Reply::Done,
                        Ok(Some(message)) => Reply::Warned { message },
                        Err(message) => Reply::Refused { message },
                    });
                });
            }
            Event::Request(Request::Reset, answer) => {
                let reset = self.gateway.clone().reset(self.launcher.dir.clone());
                tokio::spawn(async move {
                    let _ = answer.send(match reset.await {
                        Ok(()) => Reply::Done,
                        Err(message) => Reply::Refused { message },
                    });
                });
            }
            Event::Request(Request::AwaitNodes { state }, answer) => {
                let health = self.health.clone();
                tokio::spawn(async move {
                    let _ = tokio::time::timeout(AWAIT_TIMEOUT, health.until_all(state)).await;
                    let _ = answer.send(Reply::Done);
                });
            }
            Event::Request(request, answer) => {
                let reply = self.answer(&request);
                self.note_stopped_regions();
                let _ = answer.send(reply);
            }
        }
    }

    /// The health probes notice a fault only after the command that has caused it has returned.
    fn note_stopped_regions(&self) {
        let Some(emulation) = self.gateway.emulation.get() else {
            return;
        };
        let mut stopped = BTreeSet::from_iter(self.nodes.keys().map(|it| it.region.clone()));
        for (node, slot) in &self.nodes {
            if slot.start_when_ended
                || !matches!(slot.state, ProcessState::Killed | ProcessState::Paused)
            {
                stopped.remove(&node.region);
            }
        }
        emulation.set_stopped_regions(stopped);
    }

    fn answer(&mut self, request: &Request) -> Reply {
        match request {
            Request::Status => Reply::Status(self.report()),
            Request::Down => {
                self.stop.cancel();
                Reply::Done
            }
            Request::Fault { action, nodes } => {
                done(nodes.iter().try_for_each(|node| self.fault(*action, node)))
            }
            Request::Inject { fault, seed } => faults::reply(self.inject(fault, *seed)),
            Request::HealOne { id } => faults::reply(self.heal_one(*id)),
            Request::Heal { sides } => done(self.heal(sides.as_ref())),
            Request::Faults => Reply::Faults {
                faults: self.fault_records(),
            },
            // Without services, there is nothing to do.
            Request::CheckServiceKeys { .. }
            | Request::AwaitReplication
            | Request::AwaitServices
            | Request::ResetEmulator => Reply::Done,
            Request::SaveEmulation | Request::ResetEmulation => Reply::Refused {
                message: "this cluster is not run by `meridian local emulate` now".to_owned(),
            },
            Request::NoteSeeded => {
                if let Some(status) = self.gateway.status.get() {
                    status.note_seeded();
                }
                Reply::Done
            }
            // `handle` does the waiting.
            Request::AwaitNodes { .. } | Request::Reset => Reply::Done,
            Request::CloseNodes => {
                let nodes = Vec::from_iter(self.nodes.keys().cloned());
                done(nodes.iter().try_for_each(|node| self.close(node)))
            }
            Request::MarkSnapshot => {
                let is_clean = self.nodes.values().all(|slot| slot.process.is_none())
                    && self.active_faults().is_empty();
                self.snapshot_generations =
                    is_clean.then(|| self.generations + self.nodes.len() as u64);
                Reply::Done
            }
            Request::SinceSnapshot => Reply::SinceSnapshot {
                is_undisturbed: self.snapshot_generations == Some(self.generations)
                    && self.report().serves(),
            },
            Request::ClearServiceCaches => {
                if let Some(front) = self.gateway.services.get() {
                    front.clear_caches();
                }
                Reply::Done
            }
            Request::Calls { after } => Reply::Calls {
                calls: self.gateway.seen_calls.page(*after),
            },
            Request::Record { id, action } => {
                match self.gateway.recorder.execute(*id, action.clone()) {
                    Ok(requests) => Reply::Recorded { requests },
                    Err(reason) => Reply::Refused {
                        message: reason.to_owned(),
                    },
                }
            }
            Request::ClearCalls => {
                self.gateway.seen_calls.clear();
                // Every reset passes here.
                if let Some(emulation) = self.gateway.emulation.get() {
                    emulation.forget_administrators();
                }
                Reply::Done
            }
            Request::SetRegion { plan } => done(self.set_region(plan)),
            Request::DropRegion { region } => done(self.drop_region(region)),
        }
    }

    fn fault(&mut self, action: Action, node: &NodeKey) -> Result<(), Error> {
        let slot = self.slot(node)?;
        // A node that is closing is as good as down.
        let is_down = slot.is_closing && matches!(action, Action::Pause | Action::Resume);
        let running = slot.process.as_ref().filter(|_| !is_down);
        slot.is_closing &= is_down || action == Action::Start;
        if running.is_some() || !matches!(action, Action::Pause | Action::Resume) {
            slot.process_fault = None;
        }
        match (action, running) {
            (Action::Start, None) => return self.start(node),
            (Action::Start, Some(process)) => match slot.state {
                // The process still has its ports and its data until the kernel is done with it.
                ProcessState::Killed => slot.start_when_ended = true,
                ProcessState::Paused => {
                    process.signal(Signal::CONT);
                    slot.state = ProcessState::Running;
                }
                _ => {}
            },
            (Action::Kill | Action::Stop, Some(process)) => {
                let stop = action == Action::Stop;
                process.signal(if stop { Signal::TERM } else { Signal::KILL });
                // A frozen process would hear of it only later.
                process.signal(Signal::CONT);
                slot.state = ProcessState::Killed;
                slot.start_when_ended = false;
            }
            // It is down already. From now on that is on purpose, and a restart that is planned is
            // dropped.
            (Action::Kill | Action::Stop, None) => slot.state = ProcessState::Killed,
            (Action::Pause, Some(process)) => {
                process.signal(Signal::STOP);
                slot.state = ProcessState::Paused;
            }
            (Action::Resume, Some(process)) => {
                process.signal(Signal::CONT);
                slot.state = ProcessState::Running;
            }
            (Action::Pause | Action::Resume, None) => {
                return Err(RequestError::NodeDown(node.clone()).into());
            }
        }
        Ok(())
    }

    fn close(&mut self, node: &NodeKey) -> Result<(), Error> {
        // Only a new process gets a new log.
        if crate::process::is_log_full(&self.launcher.dir.node_log(node)) {
            return self.fault(Action::Kill, node);
        }
        let slot = self.slot(node)?;
        let process = slot.process.as_ref().filter(|it| !it.began_disturbed);
        let (Some(process), ProcessState::Running) = (process, &slot.state) else {
            return self.fault(Action::Kill, node);
        };
        process.close();
        slot.is_closing = true;
        slot.state = ProcessState::Killed;
        Ok(())
    }

    fn closed(&mut self, node: &NodeKey, generation: u64) {
        let slot = self.nodes.get_mut(node);
        let Some(slot) = slot.filter(|it| it.generation == generation && it.is_closing) else {
            return;
        };
        slot.closed = slot.process.take();
        self.health.gone(node);
        if slot.start_when_ended {
            self.start_again(node);
        }
    }

    fn slot(&mut self, node: &NodeKey) -> Result<&mut Slot, Error> {
        self.nodes
            .get_mut(node)
            .ok_or_else(|| RequestError::NoNode(node.clone()).into())
    }

    fn start(&mut self, node: &NodeKey) -> Result<(), Error> {
        let launcher = self.launcher.clone();
        let events = self.events.clone();
        let generation = self.generations + 1;
        let plan = self.cluster.nodes().find(|(key, _)| key == node);
        let api_port = plan.map(|(_, plan)| plan.api);
        let slot = self.slot(node)?;
        // Until the node had failed to bind, another program would respond to probes in its place.
        if let Some(port) = api_port.filter(|port| !ports::is_free(*port)) {
            let how = format!("its port {port} is taken by another program");
            launcher.log_refusal(node, &how)?;
            slot.state = ProcessState::Exited { how };
            // A new generation cancels earlier timers, and has no use for the closed process.
            slot.generation = generation;
            if let Some(process) = slot.closed.take() {
                process.signal(Signal::KILL);
            }
        } else {
            if let Some(process) = &slot.closed {
                launcher.reopen(node, process)?;
                slot.process = slot.closed.take();
            } else {
                slot.process = Some(launcher.spawn(node, &slot.disturbance, generation, events)?);
                slot.generation = generation;
            }
            slot.state = ProcessState::Running;
        }
        slot.is_closing = false;
        slot.started = Instant::now();
        slot.start_when_ended = false;
        slot.met_full_disk = slot.disturbance.disk_full;
        if slot.process.is_some() {
            self.health.note_start(node);
        } else {
            self.health.gone(node);
            self.plan_restart(node);
        }
        self.generations = generation;
        Ok(())
    }

    fn ended(&mut self, node: &NodeKey, generation: u64, status: io::Result<ExitStatus>) {
        let Some(slot) = self.nodes.get_mut(node) else {
            return;
        };
        // Its successor runs already: the end of the old process is no news.
        if slot.generation != generation {
            return;
        }
        // Before a next process starts: the last answer to a probe was the old one's, and would
        // make the new one look ready.
        self.health.gone(node);
        slot.process = None;
        slot.closed = None;
        if std::mem::take(&mut slot.start_when_ended) {
            return self.start_again(node);
        }
        if slot.state != ProcessState::Killed {
            let how = status.map_or_else(|error| error.to_string(), how_it_ended);
            tracing::warn!(%node, %how, "a node exited unexpectedly");
            slot.state = ProcessState::Exited { how };
            if slot.died_of_full_disk() {
                return self.start_again(node);
            }
            self.plan_restart(node);
        }
    }

    fn plan_restart(&mut self, node: &NodeKey) {
        if self.restart == Restart::Never {
            return;
        }
        let events = self.events.clone();
        let Ok(slot) = self.slot(node) else { return };
        // Doubled only for deaths in a row: a node that ran well was started well.
        if slot.started.elapsed() > SETTLED {
            slot.delay = RESTART_AFTER;
        }
        let delay = slot.delay;
        let generation = slot.generation;
        let node = node.clone();
        slot.delay = (delay * 2).min(RESTART_AFTER_MOST);
        tokio::spawn(async move {
            tokio::time::sleep(delay).await;
            let _ = events.send(Event::Restart { node, generation });
        });
    }

    fn restart_due(&mut self, node: &NodeKey, generation: u64) {
        let Ok(slot) = self.slot(node) else { return };
        // Somebody may have started it, or killed it on purpose, during the delay.
        let still_down =
            slot.generation == generation && matches!(slot.state, ProcessState::Exited { .. });
        if still_down {
            slot.restarts += 1;
            self.start_again(node);
        }
    }

    fn start_again(&mut self, node: &NodeKey) {
        if let Err(error) = self.start(node) {
            tracing::error!(%node, error = error.explain(), "cannot restart a node");
        }
    }

    /// Asks all nodes to stop at once, since the last to go would wait in vain for the others;
    /// kills who does not.
    async fn stop_all(&mut self, inbox: &mut mpsc::UnboundedReceiver<Event>) {
        for slot in self.nodes.values_mut() {
            slot.disturb(|disturbance| disturbance.disk_delay_ms = None);
            slot.process = slot.process.take().or(slot.closed.take());
        }
        self.signal_all(Signal::TERM);
        // A frozen process takes the first signal only once it runs on.
        self.signal_all(Signal::CONT);
        if tokio::time::timeout(STOP_TIMEOUT, self.all_ended(inbox))
            .await
            .is_err()
        {
            tracing::warn!("killing nodes that did not stop in time");
            self.signal_all(Signal::KILL);
            let _ = tokio::time::timeout(STOP_TIMEOUT, self.all_ended(inbox)).await;
        }
    }

    fn signal_all(&self, signal: Signal) {
        self.nodes
            .values()
            .filter_map(|slot| slot.process.as_ref())
            .for_each(|process| process.signal(signal));
    }

    async fn all_ended(&mut self, inbox: &mut mpsc::UnboundedReceiver<Event>) {
        while self.nodes.values().any(|slot| slot.process.is_some()) {
            match inbox.recv().await {
                Some(Event::Exited { node, .. }) => {
                    self.health.gone(&node);
                    if let Ok(slot) = self.slot(&node) {
                        slot.process = None;
                    }
                }
                Some(Event::Request(Request::Status, answer)) => {
                    drop(answer.send(Reply::Status(self.report())))
                }
                // A cluster that stops is not changed any more. Whoever asked learns it when the
                // request is dropped.
                Some(_) => {}
                None => return,
            }
        }
    }

    fn report(&self) -> Report {
        Report {
            pid: std::process::id(),
            data_dir: self.launcher.dir.root().to_owned(),
            deployment: self.cluster.deployment,
            endpoint: self.cluster.endpoint(),
            regions: self
                .cluster
                .regions
                .iter()
                .map(|r| self.region_report(r))
                .collect(),
            links: self.links.report(),
            services: self
                .gateway
                .services
                .get()
                .map(|front| Box::new(front.report())),
            calls: self.gateway.call_faults.report(),
            clients: self.gateway.seen_calls.clients(),
            unmarked_requests: self.gateway.seen_calls.unmarked(),
            processes: self
                .nodes
                .values()
                .filter(|slot| slot.process.is_some())
                .count(),
        }
    }

    fn region_report(&self, region: &RegionPlan) -> RegionReport {
        let keyed = region
            .nodes
            .iter()
            .map(|n| (NodeKey::new(&region.name, n.id), n));
        let nodes = keyed.filter_map(|(key, plan)| {
            let slot = self.nodes.get(&key)?;
            Some(NodeReport {
                id: plan.id,
                process: slot.state.clone(),
                // A killed process is as good as gone, also while the kernel still takes it apart.
                pid: slot
                    .process
                    .as_ref()
                    .filter(|_| slot.state != ProcessState::Killed)
                    .map(|p| p.pid),
                // The last probe of a frozen or killed node may have been answered all the same.
                ready: slot.state == ProcessState::Running && self.health.is_ready(&key),
                restarts: slot.restarts,
                disk_full: slot.disturbance.disk_full,
                slow_disk: slot.slow_disk(),
                skew_ms: slot.disturbance.skew_ms,
                api: plan.api(),
                cluster: plan.cluster(),
            })
        });
        let endpoint = region.gateway.map(|port| self.cluster.endpoint_at(port));
        RegionReport {
            name: region.name.clone(),
            role: region.role,
            endpoint,
            nodes: nodes.collect(),
        }
    }
}

fn done(result: Result<(), Error>) -> Reply {
    result.map_or_else(
        |error| Reply::Refused {
            message: error.explain(),
        },
        |()| Reply::Done,
    )
}
