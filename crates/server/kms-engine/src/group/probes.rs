//! Keeps evidence that this node can do what a request needs: confirm a read, and write durably.
//!
//! Probes add no log entry and no audit record, and do not wake an idle Region.

use super::{Group, RETRY_PAUSE, leader::Leader, outages::QuorumEvent};
use futures::{
    StreamExt,
    future::{OptionFuture, join},
    stream::FuturesUnordered,
};
use kms_os::write_monitor::{WriteFault, WriteState};
use kms_transport::{ProbeKind, ProbeReply, ReadIndexAnswer};
use kms_types::NodeId;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use std::{collections::BTreeMap, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, sleep, timeout},
};

/// The time between probes while they succeed.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(5);
/// Among more than three voters a follower can hear a leader that has no quorum, so only its probes
/// show it an outage.
const LARGE_GROUP_INTERVAL: Duration = Duration::from_millis(500);
/// The longest pause after a failed probe.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Shorter than a request's deadline, so that a node that is barely ready still serves.
pub(super) const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Shorter than the probe that waits for it.
const ECHO_TIMEOUT: Duration = Duration::from_millis(1_500);
/// Outlasts an election and two failed probes.
const MAX_EVIDENCE_AGE: Duration = Duration::from_secs(12);
/// How long a leader's evidence outlasts its leadership. It says nothing about the links that a
/// follower needs, and those may be why it has handed over.
const FORMER_LEADER_GRACE: Duration = Duration::from_secs(4);

/// A log that requests need, and what is wrong with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its {log} {fault}")]
pub struct StorageFault {
    log: &'static str,
    fault: WriteFault,
}

#[derive(Debug, Default)]
pub(super) struct ProbeResults {
    results: Mutex<Results>,
    /// Starts the next read probe early.
    due: Notify,
}

#[derive(Debug, Default)]
struct Results {
    confirmed_at: Option<Instant>,
    last_failure: Option<String>,
    /// On a leader: when each follower last showed that its probes succeed.
    served_at: BTreeMap<NodeId, Instant>,
}

/// Runs until it is dropped.
pub async fn run_probes(group: Group) {
    tokio::join!(
        probe_reads(&group),
        probe_idle_storage(&group),
        age_evidence_of_leader(&group)
    );
}

async fn age_evidence_of_leader(group: &Group) {
    loop {
        group.until_leader().await;
        group.until_not_leader().await;
        let aged = Instant::now().checked_sub(MAX_EVIDENCE_AGE - FORMER_LEADER_GRACE);
        let confirmed_at = group.probes.results.lock().confirmed_at;
        group.probes.results.lock().confirmed_at = confirmed_at.min(aged);
        group.probes.due.notify_one();
    }
}

async fn probe_reads(group: &Group) {
    group.until_admitted().await;
    let mut kind = ProbeKind::Read;
    let mut pause = RETRY_PAUSE;
    loop {
        group
            .core
            .until(|metrics| metrics.current_leader.is_some())
            .await;
        let limit = group.elections().extend(PROBE_TIMEOUT);
        let result = group.probe_read(kind, limit).await;
        group.note_quorum(Some(QuorumEvent::Read(result.is_ok())));
        group.probes.results.lock().last_failure = result.clone().err();
        if result.is_ok() {
            group.probes.results.lock().confirmed_at = Some(Instant::now());
            (kind, pause) = (ProbeKind::Read, RETRY_PAUSE);
            let voters = group.applied().membership.voter_ids().count();
            let _ = timeout(read_probe_interval(voters), group.probes.due.notified()).await;
        } else {
            group.core.pause(pause).await;
            (kind, pause) = (ProbeKind::ReadAgain, (pause * 2).min(RETRY_INTERVAL));
        }
    }
}

pub(super) fn read_probe_interval(voters: usize) -> Duration {
    match voters {
        ..=3 => PROBE_INTERVAL,
        _ => LARGE_GROUP_INTERVAL,
    }
}

async fn probe_idle_storage(group: &Group) {
    loop {
        group.probe_storage(PROBE_INTERVAL).await;
        let idle_for = group.logs().map(|(_, log)| log.idle_for).into_iter().max();
        let pause = match group.storage_fault() {
            Some(_) => Duration::ZERO,
            None => PROBE_INTERVAL.saturating_sub(idle_for.unwrap_or_default()),
        };
        sleep(pause.max(RETRY_INTERVAL * 2)).await;
    }
}

impl Group {
    /// Returns why this node cannot write durably, if it cannot.
    pub fn storage_fault(&self) -> Option<StorageFault> {
        let mut logs = self.logs().into_iter();
        logs.find_map(|(log, state)| state.fault.map(|fault| StorageFault { log, fault }))
    }

    /// Returns `true` if a log is no longer where a restart would look for it.
    pub fn has_lost_files(&self) -> bool {
        self.logs()
            .iter()
            .any(|(_, log)| log.fault == Some(WriteFault::Missing))
    }

    /// Checks that a read was confirmed recently. The error says what prevents one.
    pub fn check_confirmed(&self) -> Result<(), String> {
        let max_age = self.elections().extend(MAX_EVIDENCE_AGE);
        let results = self.probes.results.lock();
        match results.confirmed_at {
            Some(at) if at.elapsed() < max_age => Ok(()),
            _ => Err(results
                .last_failure
                .clone()
                .unwrap_or_else(|| "a probe is in progress".into())),
        }
    }

    pub(super) fn logs(&self) -> [(&'static str, WriteState); 2] {
        [
            ("Raft log", self.positions().log_writes()),
            ("audit log", self.core.records.writes()),
        ]
    }

    /// Writes to each log that is faulty, or has been idle for `idle_for`.
    pub(super) async fn probe_storage(&self, idle_for: Duration) {
        // A write in progress is a probe already, and more would pile up behind a hung one.
        let [raft, audit] = self.logs().map(|(_, log)| match log.fault {
            Some(_) => log.busy_for.is_none(),
            None => log.idle_for >= idle_for,
        });
        let raft = OptionFuture::from(raft.then(|| self.positions().probe_log()));
        let audit = OptionFuture::from(audit.then(|| self.core.records.probe()));
        // The logs themselves report a write that takes longer.
        let _ = timeout(PROBE_TIMEOUT + RETRY_INTERVAL, join(raft, audit)).await;
    }

    /// On a leader: whether every other voter's probes succeed.
    pub(super) fn serves_all_voters(&self) -> bool {
        let voters = self.other_voters();
        let served_at = &self.probes.results.lock().served_at;
        let is_recent = |at: &Instant| at.elapsed() < PROBE_INTERVAL + PROBE_TIMEOUT;
        voters
            .iter()
            .all(|voter| served_at.get(voter).is_some_and(is_recent))
    }

    pub(super) fn other_voters(&self) -> Vec<NodeId> {
        self.raft()
            .voter_ids()
            .filter(|voter| *voter != self.node())
            .collect()
    }

    pub(super) async fn send_probe(
        &self,
        to: NodeId,
        kind: ProbeKind,
        limit: Duration,
    ) -> Result<ProbeReply, String> {
        let peer = self
            .core
            .peer(to)
            .ok_or_else(|| format!("node {to} is not a member"))?;
        let reply = self.core.client.probe(to, &peer, kind, limit).await;
        reply.map_err(|error| format!("a probe of node {to} failed: {error}"))
    }

    pub(super) async fn respond_to_probe(
        &self,
        from: NodeId,
        kind: ProbeKind,
    ) -> Result<ProbeReply, String> {
        let mut reply = ProbeReply::default();
        match kind {
            ProbeKind::Echo => {}
            ProbeKind::Fitness => reply.fitness = self.measure_fitness().await,
            ProbeKind::Link => _ = self.send_probe(from, ProbeKind::Echo, ECHO_TIMEOUT).await?,
            ProbeKind::Read | ProbeKind::ReadAgain => {
                let limit = self.elections().extend(ECHO_TIMEOUT);
                self.send_probe(from, ProbeKind::Echo, limit).await?;
                reply.index = self.confirm_log_end().await?;
                if kind == ProbeKind::Read {
                    self.probes
                        .results
                        .lock()
                        .served_at
                        .insert(from, Instant::now());
                }
            }
        }
        Ok(reply)
    }

    async fn probe_read(&self, kind: ProbeKind, limit: Duration) -> Result<(), String> {
        let index = match self.core.find_leader(None).ok_or("no leader is known")? {
            Leader::Here => {
                self.echo_majority(limit).await?;
                self.confirm_log_end().await?
            }
            Leader::There(leader, _) => {
                let reply = tokio::select! {
                    biased;
                    reply = self.send_probe(leader, kind, limit) => reply?,
                    () = self.core.until_leader_is_not(leader) => return Err("the leader has changed".into()),
                };
                reply.index
            }
        };
        let applied = self.applied_within(index, limit).await;
        applied
            .map(drop)
            .ok_or_else(|| format!("log entry {index} was not committed and applied in time"))
    }

    /// Heartbeats are small, so they do not show that entries would get through.
    async fn echo_majority(&self, limit: Duration) -> Result<(), String> {
        if self.serves_all_voters() {
            return Ok(());
        }
        let voters = self.other_voters();
        let mut missing = voters.len().div_ceil(2);
        let echo = |voter| self.send_probe(voter, ProbeKind::Echo, limit);
        let mut echoes: FuturesUnordered<_> = voters.into_iter().map(echo).collect();
        let mut failure = String::new();
        while missing > 0 {
            match echoes.next().await {
                Some(Ok(_)) => missing -= 1,
                Some(Err(error)) => failure = error,
                None => return Err(failure),
            }
        }
        Ok(())
    }

    /// Returns the end of the log rather than the commit index, so that a probe also fails when
    /// changes are stuck.
    async fn confirm_log_end(&self) -> Result<u64, String> {
        if let Some(fault) = self.storage_fault() {
            return Err(fault.to_string());
        }
        match self.core.confirm_with_quorum().await {
            ReadIndexAnswer::Index(index) => {
                let end = self.raft().metrics().borrow_watched().last_log_index;
                Ok(index.max(end.unwrap_or_default()))
            }
            _ => Err("no quorum confirms the leader".into()),
        }
    }
}
