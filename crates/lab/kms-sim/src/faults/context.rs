//! What a fault works with when it begins, goes on and ends.

use super::Log;
use super::overtaken::Overtaken;
use super::regions::Earlier;
use super::rollback::Rollbacks;
use crate::address::Address;
use crate::deployment::Deployment;
use crate::draw::Draw;
use crate::invariants::Violation;
use crate::operators::{Rebuild, Repair};
use std::fmt;

/// The deployment that a fault breaks, what else is broken, and the trace.
pub(crate) struct Context<'a> {
    pub(crate) deployment: &'a mut Deployment,
    pub(crate) ongoing: &'a mut Ongoing,
    pub(crate) log: Log<'a>,
}

/// What is broken at present, what follows from it, and who is mending it.
pub(crate) struct Ongoing {
    /// All choices about faults, in the order in which they are made.
    pub(crate) draw: Draw,
    /// What is still to happen.
    pub(super) later: Vec<Later>,
    /// Nodes that get an empty disk.
    pub(crate) repairs: Vec<Repair>,
    /// Regions that come back as another incarnation.
    pub(crate) rebuilds: Vec<Rebuild>,
    pub(super) rollbacks: Rollbacks,
    /// All disks of a Region at one moment, to set it back to.
    pub(super) earlier: Option<Earlier>,
    pub(super) overtaken: Option<Overtaken>,
}

type Work = Box<dyn FnOnce(&mut Context<'_>) -> Result<(), Violation>>;

/// Something that a fault does later than at its beginning.
pub(super) struct Later {
    pub(super) at_ms: u64,
    pub(super) what: What,
    work: Work,
}

/// Whether it breaks more or less.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum What {
    /// The fault ends: earlier than planned when all faults end.
    End,
    /// The fault goes on: not at all once all faults have ended.
    Step,
}

impl Later {
    pub(super) fn happen(self, context: &mut Context<'_>) -> Result<(), Violation> {
        (self.work)(context)
    }
}

impl Ongoing {
    pub(super) fn new(draw: Draw) -> Self {
        Self {
            draw,
            later: Vec::new(),
            repairs: Vec::new(),
            rebuilds: Vec::new(),
            rollbacks: Rollbacks::default(),
            earlier: None,
            overtaken: None,
        }
    }

    /// True while an operator replaces the node.
    pub(super) fn is_in_repair(&self, address: Address) -> bool {
        self.repairs.iter().any(|repair| repair.address == address)
    }
}

impl Context<'_> {
    pub(crate) fn now_ms(&self) -> u64 {
        self.deployment.world.now_ms()
    }

    /// Writes a line of the trace.
    pub(crate) fn log(&mut self, what: fmt::Arguments<'_>) {
        (self.log)(what);
    }

    /// Every node, whether it runs or not.
    pub(super) fn everybody(&self) -> Vec<Address> {
        self.deployment.hosts.keys().copied().collect()
    }

    /// What was broken is whole again at this time, or when all faults end.
    pub(super) fn end_at<F>(&mut self, at_ms: u64, end: F)
    where
        F: FnOnce(&mut Context<'_>) -> Result<(), Violation> + 'static,
    {
        self.later(at_ms, What::End, Box::new(end));
    }

    /// The fault has another step at this time, unless all faults have ended by then.
    pub(super) fn go_on_at<F>(&mut self, at_ms: u64, step: F)
    where
        F: FnOnce(&mut Context<'_>) -> Result<(), Violation> + 'static,
    {
        self.later(at_ms, What::Step, Box::new(step));
    }

    fn later(&mut self, at_ms: u64, what: What, work: Work) {
        self.ongoing.later.push(Later { at_ms, what, work });
    }
}
