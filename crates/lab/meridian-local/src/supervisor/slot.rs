//! What the supervisor remembers of one node between its processes.

use std::{
    os::unix::process::ExitStatusExt,
    process::ExitStatus,
    time::{Duration, Instant},
};

use crate::{
    disturbance::Disturbance, fault_meter::FaultId, node_fault::NodeFault, process::NodeProcess,
    report::ProcessState,
};

/// The delay before the first restart in a row.
pub(super) const RESTART_AFTER: Duration = Duration::from_millis(500);

/// One node, running or not.
pub(super) struct Slot {
    pub(super) process: Option<NodeProcess>,
    /// The process has been told to close its node, and has had no signal since.
    pub(super) is_closing: bool,
    /// In the place of `process`: one that has closed its node, and can start it again.
    pub(super) closed: Option<NodeProcess>,
    pub(super) state: ProcessState,
    pub(super) generation: u64,
    pub(super) started: Instant,
    pub(super) restarts: u32,
    pub(super) delay: Duration,
    /// The fault that has killed or paused the node.
    pub(super) process_fault: Option<FaultId>,
    /// The faults of its disk and clock, oldest first.
    pub(super) faults: Vec<(FaultId, NodeFault)>,
    /// What is wrong with the node, also in its next process.
    pub(super) disturbance: Disturbance,
    /// The disk has been full since the process started, so that it may have died or may yet die of
    /// it.
    pub(super) met_full_disk: bool,
    /// A start was asked for while the killed process had not ended yet.
    pub(super) start_when_ended: bool,
}

impl Slot {
    /// A node that was never started.
    pub(super) fn new() -> Self {
        Self {
            process: None,
            is_closing: false,
            closed: None,
            state: ProcessState::Killed,
            generation: 0,
            started: Instant::now(),
            restarts: 0,
            delay: RESTART_AFTER,
            process_fault: None,
            faults: Vec::new(),
            disturbance: Disturbance::default(),
            met_full_disk: false,
            start_when_ended: false,
        }
    }
}

impl Slot {
    /// True if the node ended by itself, of a disk that has room again: a service manager would
    /// have tried until then.
    pub(super) fn died_of_full_disk(&self) -> bool {
        let has_room = self.met_full_disk && !self.disturbance.disk_full;
        has_room && matches!(self.state, ProcessState::Exited { .. })
    }

    pub(super) fn slow_disk(&self) -> Option<NodeFault> {
        let mut faults = self.faults.iter().map(|(_, fault)| *fault);
        faults.rfind(|fault| NodeFault::DiskHang.overrides(*fault))
    }

    /// Changes what is wrong with the node, and sends it to its process.
    pub(super) fn disturb(&mut self, change: impl FnOnce(&mut Disturbance)) {
        let before = self.disturbance.clone();
        change(&mut self.disturbance);
        self.met_full_disk |= self.disturbance.disk_full;
        let process = self.process.as_ref().or(self.closed.as_ref());
        if let Some(process) = process.filter(|_| before != self.disturbance) {
            process.disturb(&self.disturbance);
        }
    }
}

/// The end of a process, in words.
pub(super) fn how_it_ended(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => status.to_string(),
    }
}
