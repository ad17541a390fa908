//! Replacing a node whose disk is damaged or was set back: remove it, give it an empty disk, add it
//! again (A4, A5).

use crate::address::Address;
use crate::deployment::Deployment;
use crate::faults::Log;
use crate::host::Host;
use crate::running::{Progress, Running};
use kms_engine::{group::ChangeError, simulation::SimulatedNode};
use std::future::Future;

/// Between two attempts: about an election, after which there may be a leader to ask.
const PAUSE_MS: u64 = 300;

/// What is to be done next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NodeStep {
    Remove,
    Add,
    Promote,
    Done,
}

/// What came of a command; a refusal in words.
type Outcome = Result<(), String>;

/// One node on its way back.
pub(crate) struct Repair {
    pub(crate) address: Address,
    step: NodeStep,
    running: Option<Running<Outcome>>,
    next_ms: u64,
}

impl Repair {
    pub(crate) fn new(address: Address) -> Self {
        Self {
            address,
            step: NodeStep::Remove,
            running: None,
            next_ms: 0,
        }
    }

    /// True once it has another disk.
    pub(crate) fn has_replaced_disk(&self) -> bool {
        self.step != NodeStep::Remove
    }

    pub(crate) fn is_done(&self) -> bool {
        self.step == NodeStep::Done
    }

    /// The next step, once the last one is over.
    pub(crate) fn advance(&mut self, deployment: &mut Deployment, log: Log<'_>) {
        let now_ms = deployment.world.now_ms();
        match self.running.take().map(Running::poll) {
            Some(Progress::Answered(Ok(()))) => self.finished(deployment, log),
            Some(Progress::Answered(Err(why))) => {
                log(format_args!("{:?} {}: {why}", self.step, self.address));
                self.next_ms = now_ms + PAUSE_MS;
            }
            Some(Progress::Lost) => self.next_ms = now_ms + PAUSE_MS,
            Some(Progress::Open(running)) => self.running = Some(running),
            None => {}
        }
        if self.running.is_none() && !self.is_done() && now_ms >= self.next_ms {
            self.next_ms = now_ms + PAUSE_MS;
            self.running = self.begin(deployment);
        }
    }

    fn begin(&self, deployment: &Deployment) -> Option<Running<Outcome>> {
        // The node itself may lead once it votes, before anybody knows that the promotion worked.
        let leads = |host: &&Host| {
            (host.address != self.address || self.step == NodeStep::Promote)
                && host.node().is_some_and(|node| node.group.is_leader())
        };
        let leader = deployment.of_region(self.address.region).find(leads)?;
        let node = self.address.node;
        let peer = deployment.hosts.get(&self.address)?.peer()?;
        match self.step {
            NodeStep::Remove => Some(command(leader, move |on| async move {
                on.group.remove(node).await
            })),
            NodeStep::Add => Some(command(leader, move |on| async move {
                on.group.add_learner(node, peer.cluster, peer.api).await
            })),
            NodeStep::Promote => Some(command(leader, move |on| async move {
                on.group.promote(node).await
            })),
            NodeStep::Done => None,
        }
    }

    fn finished(&mut self, deployment: &mut Deployment, log: Log<'_>) {
        log(format_args!("{:?} {}: done", self.step, self.address));
        self.step = match self.step {
            NodeStep::Remove => {
                if let Some(host) = deployment.hosts.get_mut(&self.address) {
                    host.replace_disk();
                    if let Err(error) = host.start() {
                        log(format_args!("{} does not start: {error}", self.address));
                    }
                }
                NodeStep::Add
            }
            NodeStep::Add => NodeStep::Promote,
            NodeStep::Promote | NodeStep::Done => NodeStep::Done,
        };
        self.next_ms = 0;
    }
}

fn command<F>(leader: &Host, work: impl FnOnce(SimulatedNode) -> F) -> Running<Outcome>
where
    F: Future<Output = Result<(), ChangeError>> + Send + 'static,
{
    Running::begin(leader, |node| {
        let work = work(node);
        async move {
            match work.await {
                // An earlier attempt removed it, and its answer was lost.
                Err(ChangeError::Refused(why)) if why.contains("is not a member") => Ok(()),
                result => result.map_err(|error| error.to_string()),
            }
        }
    })
}
