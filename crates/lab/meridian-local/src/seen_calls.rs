//! The KMS requests that the gateway has seen, including those that never reached a node.
//!
//! Requests of Meridian's own drills, benchmarks and console are left out. No plaintext,
//! ciphertext or encryption context is kept.

use kms_os::system::now;
use kms_types::Region;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Instant,
};

/// How many of the newest requests are kept.
pub const MAX_CALLS: usize = 10_000;
/// How many requests one reply of the supervisor has; they must fit its line.
const PAGE_SIZE: usize = 200;
/// Further clients are counted with the last one.
const MAX_CLIENTS: usize = 100;
const MAX_TEXT_CHARS: usize = 160;
/// The pytest plugin sends it from its own process, and so finds the requests of its children.
pub(crate) const TEST_PROCESS_HEADER: &str = "x-pytest-meridian";

/// One request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeenCall {
    /// Counts from 1, in the order of arrival.
    pub id: u64,
    /// The time of arrival, in milliseconds since 1970.
    pub time_ms: u64,
    /// The Region that it was sent to.
    pub region: Region,
    /// The name of the operation.
    pub operation: String,
    /// The access key id that it claims.
    pub caller: String,
    /// The first word of its `User-Agent`.
    pub client: String,
    /// Its `KeyId`.
    pub key: Option<String>,
    /// The fault of `fail-calls` that it met.
    pub fault: Option<String>,
    /// The HTTP status; absent without a response.
    pub status: Option<u16>,
    /// The error code of the response.
    pub error: Option<String>,
    /// The time until the response or until the connection closed; absent while it is pending.
    pub duration_ms: Option<u64>,
}

/// The requests of one client since the cluster was started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientTally {
    /// The first word of its `User-Agent`.
    pub client: String,
    /// Requests that succeeded.
    pub succeeded: u64,
    /// Requests that met a server error, throttling or no response.
    pub failed: u64,
}

/// The gateway's list.
#[derive(Default)]
pub(crate) struct SeenCalls(Mutex<State>);

#[derive(Default)]
struct State {
    last_id: u64,
    calls: VecDeque<SeenCall>,
    clients: Vec<ClientTally>,
    unmarked: BTreeMap<Region, u64>,
}

/// A request under way. Dropping it records the outcome, also when the client hangs up.
pub(crate) struct PendingCall<'a> {
    list: &'a SeenCalls,
    started: Instant,
    pub(crate) call: SeenCall,
}

impl SeenCall {
    /// Describes a request that arrives now.
    pub(crate) fn new(
        region: &Region,
        operation: &str,
        caller: &str,
        user_agent: &str,
        body: &[u8],
    ) -> Self {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Input {
            key_id: String,
        }
        let short = |text: &str| text.chars().take(MAX_TEXT_CHARS).collect::<String>();
        let input = serde_json::from_slice::<Input>(body).ok();
        Self {
            id: 0,
            time_ms: now().as_millis(),
            region: region.clone(),
            operation: short(operation),
            caller: short(caller),
            client: short(user_agent.split(' ').next().unwrap_or_default()),
            key: input.map(|input| short(&input.key_id)),
            fault: None,
            status: None,
            error: None,
            duration_ms: None,
        }
    }

    fn has_failed(&self) -> bool {
        let is_throttled = self
            .error
            .as_ref()
            .is_some_and(|code| code.starts_with("Throttling"));
        is_throttled || self.status.is_none_or(|status| status >= 500)
    }
}

impl SeenCalls {
    pub(crate) fn begin(&self, mut call: SeenCall, is_marked: bool) -> PendingCall<'_> {
        let mut state = self.0.lock();
        // A caller with a dot is a service.
        if !is_marked && !call.caller.contains('.') {
            *state.unmarked.entry(call.region.clone()).or_default() += 1;
        }
        state.last_id += 1;
        call.id = state.last_id;
        if state.calls.len() == MAX_CALLS {
            state.calls.pop_front();
        }
        state.calls.push_back(call.clone());
        PendingCall {
            list: self,
            started: Instant::now(),
            call,
        }
    }

    /// Returns the first page of the requests whose id is above `after`.
    pub(crate) fn page(&self, after: u64) -> Vec<SeenCall> {
        let state = self.0.lock();
        let later = state.calls.iter().filter(|call| call.id > after);
        later.take(PAGE_SIZE).cloned().collect()
    }

    pub(crate) fn clear(&self) {
        self.0.lock().calls.clear();
    }

    pub(crate) fn clients(&self) -> Vec<ClientTally> {
        self.0.lock().clients.clone()
    }

    pub(crate) fn unmarked(&self) -> BTreeMap<Region, u64> {
        self.0.lock().unmarked.clone()
    }
}

impl Drop for PendingCall<'_> {
    fn drop(&mut self) {
        let call = &mut self.call;
        call.duration_ms = u64::try_from(self.started.elapsed().as_millis()).ok();
        let mut state = self.list.0.lock();
        let known = state
            .clients
            .iter()
            .position(|tally| tally.client == call.client);
        if known.is_none() && state.clients.len() < MAX_CLIENTS {
            state.clients.push(ClientTally {
                client: call.client.clone(),
                ..ClientTally::default()
            });
        }
        let index = known.unwrap_or(state.clients.len() - 1);
        if let Some(tally) = state.clients.get_mut(index) {
            tally.succeeded += u64::from(call.status == Some(200));
            tally.failed += u64::from(call.has_failed());
        }
        let index = state
            .calls
            .binary_search_by_key(&call.id, |listed| listed.id);
        if let Some(listed) = index.ok().and_then(|index| state.calls.get_mut(index)) {
            listed.clone_from(call);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call() -> SeenCall {
        let body = br#"{"KeyId":"alias/a","Plaintext":"c2VjcmV0"}"#;
        SeenCall::new(
            &"us-east-1".parse().unwrap(),
            "Encrypt",
            "test",
            "Boto3/1 md/x",
            body,
        )
    }

    #[test]
    fn a_request_is_listed_on_arrival_and_fails_if_it_ends_without_a_response() {
        let list = SeenCalls::default();
        let pending = list.begin(call(), false);
        assert_eq!(list.page(0)[0].key.as_deref(), Some("alias/a"));
        assert_eq!(list.page(0)[0].duration_ms, None);
        drop(pending);
        assert!(list.page(0)[0].duration_ms.is_some());
        list.begin(call(), false).call.status = Some(200);
        let tally = ClientTally {
            client: "Boto3/1".into(),
            succeeded: 1,
            failed: 1,
        };
        assert_eq!(list.clients(), [tally]);
    }

    #[test]
    fn only_the_newest_requests_are_kept() {
        let list = SeenCalls::default();
        (0..=MAX_CALLS).for_each(|_| drop(list.begin(call(), false)));
        assert_eq!(list.page(0)[0].id, 2);
        assert_eq!(list.page(MAX_CALLS as u64).len(), 1);
        list.begin(call(), true);
        list.clear();
        assert!(list.unmarked().into_values().eq([MAX_CALLS as u64 + 1]));
    }
}
