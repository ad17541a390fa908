//! Steps on nodes: kill, stop, pause, resume, start, restart, transfer-leader; and the clock of the
//! local cluster.

use kms_admin::admin_messages as messages;
use kms_os::span::Span;
use meridian_local::{
    clock,
    node_key::NodeKey,
    operator::LocalOperator,
    protocol::Action,
    target::{Selector, Target},
};
use std::time::{Duration, Instant};

use crate::{
    context::Context,
    definition::{Aim, Place},
    error::{Error, StepError},
    figures::{Stretch, keep_longest},
    ground::Ground,
    in_force::Ill,
    interrupt,
};

/// Probes notice within this time that a node is gone.
const GONE_TIMEOUT: Duration = Duration::from_secs(5);
/// Generous: debug builds on a busy machine.
const RESTART_TIMEOUT: Duration = Duration::from_secs(90);
const CLOCK_TIMEOUT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(50);

impl Context<'_> {
    pub(super) async fn kill(&mut self, aim: &Aim) -> Result<(), Error> {
        self.take_down(aim, Action::Kill, "killed").await
    }

    pub(super) async fn stop_nodes(&mut self, aim: &Aim) -> Result<(), Error> {
        self.take_down(aim, Action::Stop, "stopped").await
    }

    pub(super) async fn pause(&mut self, aim: &Aim) -> Result<(), Error> {
        self.take_down(aim, Action::Pause, "frozen").await
    }

    async fn take_down(&mut self, aim: &Aim, action: Action, past: &str) -> Result<(), Error> {
        let nodes = self.nodes(aim).await?;
        let what = format!("{}: {past}", self.named(&nodes));
        let ill = if action == Action::Pause {
            Ill::Frozen
        } else {
            Ill::Down
        };
        // Before any node is hurt: what is under way now is what meets the fault.
        self.disturbance_begins();
        let at_ms = self.observer.event(format!(
            "{} goes down",
            what.replace(&format!(": {past}"), "")
        ));
        if let Ground::Site(_) = self.environment {
            // Recorded first: a command that fails or is interrupted may have stopped its node.
            // A stopped node still needs its start command after a pause.
            let down = self.faults.ill(Ill::Down);
            let mut affected = nodes.clone();
            affected.retain(|node| ill == Ill::Down || !down.contains(node));
            self.faults.nodes(what, &affected, ill, at_ms);
            return self.act(action, &nodes).await;
        }
        // A signal between the request and its record would leave the nodes down.
        let _deferred = interrupt::defer().await;
        self.act(action, &nodes).await?;
        self.faults.nodes(what, &nodes, ill, at_ms);
        Ok(())
    }

    pub(super) async fn resume(&mut self, aim: &Aim) -> Result<(), Error> {
        let nodes = self.ill_among(aim, Ill::Frozen)?;
        self.bring_up(Action::Resume, nodes).await
    }

    /// Starts those of the nodes that are down.
    pub(super) async fn start(&mut self, aim: &Aim) -> Result<(), Error> {
        let nodes = self.ill_among(aim, Ill::Down)?;
        self.bring_up(Action::Start, nodes).await
    }

    pub(super) async fn bring_up(
        &mut self,
        action: Action,
        nodes: Vec<NodeKey>,
    ) -> Result<(), Error> {
        let verb = if action == Action::Resume {
            "resuming"
        } else {
            "starting"
        };
        let at_ms = self
            .observer
            .event(format!("{verb} {}", self.named(&nodes)));
        // Otherwise the probes' last word may still be that of before the fault.
        self.seen_broken(&nodes).await;
        self.act(action, &nodes).await?;
        self.faults.mended(&nodes, at_ms);
        self.started
            .extend(nodes.iter().map(|node| (node.region.clone(), at_ms)));
        Ok(())
    }

    async fn seen_broken(&self, nodes: &[NodeKey]) {
        // One limit for all nodes, so that this wait cannot use up the time for healing.
        let broken = nodes.iter().map(|node| self.prober.broken(&node.region));
        let _ = tokio::time::timeout(GONE_TIMEOUT, futures::future::join_all(broken)).await;
    }

    fn ill_among(&self, aim: &Aim, ill: Ill) -> Result<Vec<NodeKey>, Error> {
        let region = self.region(&aim.place)?;
        let chosen = |node: &NodeKey| match aim.nodes {
            Selector::Id(id) => node.id == id,
            // Who leads now is no matter: the one that led is meant, and it is down.
            Selector::All | Selector::Leader => true,
        };
        let nodes: Vec<NodeKey> = self
            .faults
            .ill(ill)
            .into_iter()
            .filter(|node| node.region == region && chosen(node))
            .collect();
        if nodes.is_empty() {
            let state = if ill == Ill::Down { "down" } else { "frozen" };
            return Err(StepError::NothingToMend { region, state }.into());
        }
        Ok(nodes)
    }

    /// Stops and starts each of the nodes, when the one before serves again.
    pub(super) async fn restart(&mut self, aim: &Aim) -> Result<(), Error> {
        for node in self.nodes(aim).await? {
            let one = std::slice::from_ref(&node);
            self.disturbance_begins();
            let at_ms = self.observer.event(format!("restarting {node}"));
            self.faults
                .nodes(format!("{node}: restart"), one, Ill::Down, at_ms);
            self.act(Action::Stop, one).await?;
            // Asked for at once; the supervisor waits until the old process has ended.
            self.act(Action::Start, one).await?;
            self.ready(&node).await?;
            let ready_ms = self.observer.event(format!("{node} serves again"));
            self.faults.mended(one, ready_ms);
            let stretch = Stretch {
                from: format!("{node} is restarted"),
                from_ms: at_ms,
                to_ms: ready_ms,
            };
            keep_longest(&mut self.findings.stretches.restart, stretch);
        }
        Ok(())
    }

    pub(super) async fn ready(&self, node: &NodeKey) -> Result<(), Error> {
        let until = Instant::now() + RESTART_TIMEOUT;
        loop {
            if self.environment.is_ready(node).await? {
                return Ok(());
            }
            if Instant::now() > until {
                let node = node.clone();
                let within = RESTART_TIMEOUT;
                return Err(StepError::NodeNotServing { node, within }.into());
            }
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) async fn transfer_leader(&mut self, place: &Place) -> Result<(), Error> {
        let region = self.region(place)?;
        let plan = self.plan_of(&region)?;
        let operator = self.environment.operator()?;
        // For a `wait-until` that follows: the node that leads now is not a new leader.
        if let Some(leader) = operator.leader(&self.environment.cluster(), &region).await {
            let succession = self.succession(&region, Some(leader))?;
            self.successions.insert(region.clone(), succession);
        }
        self.planned(format!("the leader of {region} transfers leadership"));
        let mut client = operator.connect_leader(&plan).await?;
        let request = messages::TransferLeaderRequest { node: None };
        let reply = client
            .transfer_leader(request)
            .await
            .map_err(StepError::CommandRefused)?;
        self.observer.event(format!("{region}: {}", reply.summary));
        Ok(())
    }

    pub(super) async fn advance_clock(&mut self, by: Span) -> Result<(), Error> {
        self.observer
            .event(format!("moving the time of every Region forward by {by}"));
        clock::move_forward(self.environment.dir()?, by, CLOCK_TIMEOUT).await?;
        Ok(())
    }

    /// The nodes that are meant. A leader that is about to be hurt is remembered.
    pub(super) async fn nodes(&mut self, aim: &Aim) -> Result<Vec<NodeKey>, Error> {
        let nodes = self.resolve(aim).await?;
        if let (true, [leader]) = (aim.is_leader(), nodes.as_slice()) {
            let succession = self.succession(&leader.region, Some(leader.id))?;
            self.successions.insert(leader.region.clone(), succession);
        }
        Ok(nodes)
    }

    /// The nodes that are meant.
    pub(super) async fn resolve(&self, aim: &Aim) -> Result<Vec<NodeKey>, Error> {
        let region = self.region(&aim.place)?;
        let leader = match aim.is_leader() {
            true => {
                self.environment
                    .operator()?
                    .leader(&self.environment.cluster(), &region)
                    .await
            }
            false => None,
        };
        let target = Target {
            region,
            nodes: aim.nodes,
        };
        let nodes = target.resolve(&self.environment.cluster(), leader);
        Ok(nodes.map_err(meridian_local::error::Error::from)?)
    }

    pub(super) async fn act(&self, action: Action, nodes: &[NodeKey]) -> Result<(), Error> {
        self.environment.act(action, nodes).await
    }

    /// Nodes in words: a whole Region by its name.
    pub(super) fn named(&self, nodes: &[NodeKey]) -> String {
        let whole = nodes
            .first()
            .and_then(|node| self.environment.region(&node.region));
        match whole.filter(|region| region.nodes.len() == nodes.len() && nodes.len() > 1) {
            Some(region) => format!("every node of {}", region.name),
            None => nodes
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join(", "),
        }
    }
}
