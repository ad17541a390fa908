//! The requests of the current run, and the state of its fault.

use http::HeaderMap;
use kms_os::system::now;
use kms_types::Region;
use meridian_local::{
    call_fault::{Asked, CallFault, CallFaults},
    fault_meter::FaultMeter,
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use super::{
    pages::RestOfList,
    rare::{PreparedResponse, RareResponse},
};
use crate::{
    scenario::Scenario,
    trace::{Call, hash},
};

/// The number of KMS requests at which a run is stopped.
pub(crate) const MAX_CALLS: usize = 100_000;
/// File times may lag behind the clock by a timer tick, which takes up to 10 ms.
const FILE_TIME_MARGIN: Duration = Duration::from_millis(15);

pub(crate) struct Recording {
    pub(crate) scenario: Option<Scenario>,
    pub(crate) started: Instant,
    pub(crate) calls: Vec<Call>,
    /// When a request last arrived or ended.
    pub(crate) last_activity: Duration,
    /// When KMS first failed, in milliseconds since the epoch.
    pub(crate) failed_at_ms: Option<u64>,
    /// The Regions that any request, of any service, was signed for or replicated a key to.
    pub(crate) regions: BTreeSet<Region>,
    /// Whether a request may have changed the cluster.
    pub(crate) has_written: bool,
    pub(crate) has_reset: bool,
    /// By the marker that leads to it.
    pub(super) unsent_pages: BTreeMap<String, RestOfList>,
    pub(super) prepared: Option<PreparedResponse>,
    faults: CallFaults,
}

/// A request in progress. It is also dropped when the program gives up and closes the connection.
pub(crate) struct OpenCall<'a> {
    recording: &'a Mutex<Recording>,
    pub(super) index: usize,
}

impl Recording {
    pub(super) fn new(scenario: Option<Scenario>) -> Self {
        let faults = CallFaults::default();
        for (id, fault) in (1..).zip(scenario.iter().flat_map(Scenario::faults)) {
            faults.add(fault, FaultMeter::new(id, id));
        }
        Self {
            scenario,
            started: Instant::now(),
            calls: Vec::new(),
            last_activity: Duration::ZERO,
            failed_at_ms: None,
            regions: BTreeSet::new(),
            has_written: false,
            has_reset: false,
            unsent_pages: BTreeMap::new(),
            prepared: None,
            faults,
        }
    }

    pub(crate) fn note_activity(&mut self) -> Duration {
        self.last_activity = self.started.elapsed();
        self.last_activity
    }

    pub(super) fn wanted_rarity(&self, index: usize, call: &Call) -> Option<RareResponse> {
        let Some(Scenario::Rare(rare)) = self.scenario else {
            return None;
        };
        rare.is_wanted(call, self.calls.get(..index)?)
            .then_some(rare)
    }

    /// Returns `true` if a later run may search for a rare response to this call.
    pub(super) fn is_worth_keeping(&self, call: &Call) -> bool {
        [RareResponse::ShortR, RareResponse::BinaryDataKey]
            .iter()
            .any(|rare| {
                rare.applies_to(call) && !self.calls.iter().rev().any(|it| rare.applies_to(it))
            })
    }

    fn fault_of(&self, call: &Call) -> Option<CallFault> {
        if let Some(Scenario::OutageEnds { skip }) = self.scenario
            && self.calls.iter().chain([call]).nth(skip)?.request_id() != call.request_id()
        {
            return None;
        }
        self.faults.meet(&Asked {
            operation: &call.operation,
            region: Some(&call.region),
            ..Asked::default()
        })
    }
}

impl<'a> OpenCall<'a> {
    /// Records the arrival of a request, and returns its fault.
    pub(crate) fn admit(
        recording: &'a Mutex<Recording>,
        mut call: Call,
        headers: &HeaderMap,
    ) -> (Self, Option<CallFault>) {
        let agent = headers.get("user-agent").and_then(|it| it.to_str().ok());
        call.user_agent = agent.unwrap_or_default().to_lowercase();
        call.invocation = headers.get("amz-sdk-invocation-id").map(hash);
        let mut seen = recording.lock();
        call.at = seen.note_activity();
        let fault = seen.fault_of(&call);
        call.is_faulted |= fault.is_some();
        let index = seen.calls.len();
        if index < MAX_CALLS {
            seen.calls.push(call);
        }
        (Self { recording, index }, fault)
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut Call)) {
        self.recording.lock().calls.get_mut(self.index).map(change);
    }

    /// Notes the first failure, and waits until files that are written after it have a later time.
    pub(super) async fn mark_failure(&self) {
        let now_ms = now().as_millis();
        if *self.recording.lock().failed_at_ms.get_or_insert(now_ms) == now_ms {
            tokio::time::sleep(FILE_TIME_MARGIN).await;
        }
    }
}

impl Drop for OpenCall<'_> {
    fn drop(&mut self) {
        let now = self.recording.lock().note_activity();
        self.update(|call| call.ended = Some(now));
    }
}
