//! Queries about another Region's copy of a key, which go through the leader.

use bytes::Bytes;
use kms_transport::{KeyQuery, KeyReport};
use kms_types::{KeyId, Region};
use std::time::Duration;
use tokio::{sync::oneshot, time::timeout};

use super::{Group, GroupParts, leader::Leader};

/// Messages between Regions get lost, and the request fails without a response.
const ATTEMPTS: u32 = 8;
/// A new replica's Region needs two round trips to fetch the record and respond.
const ARRIVAL_ATTEMPTS: u32 = 5;
/// Two messages between Regions, and two calls within this one.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(400);

/// What a group hands to the Region protocol while its node leads.
#[derive(Debug)]
pub enum RegionInput {
    /// A signed message of another Region, as it arrived.
    Message(Bytes),
    /// Something to be asked.
    KeyState(KeyStateQuestion),
}

/// Asks a Region for the state of its copy of a key.
#[derive(Debug)]
pub struct KeyStateQuestion {
    /// The Region, the key and the caller.
    pub query: KeyQuery,
    /// Dropped when nobody answers.
    pub reply: oneshot::Sender<KeyReport>,
}

impl Group {
    /// Returns `None` if the Region does not respond within about three seconds.
    pub async fn query_key(&self, query: &KeyQuery) -> Option<KeyReport> {
        self.query_key_repeatedly(query, ATTEMPTS).await
    }

    /// Waits up to two seconds until `region` reports that it has the key.
    pub async fn until_key_is_in(&self, region: Region, key: KeyId) {
        let query = KeyQuery {
            region,
            key,
            caller: None,
        };
        self.query_key_repeatedly(&query, ARRIVAL_ATTEMPTS).await;
    }

    async fn query_key_repeatedly(&self, query: &KeyQuery, attempts: u32) -> Option<KeyReport> {
        for _ in 0..attempts {
            let query = query.clone();
            let state = match self.core.find_leader(None) {
                Some(Leader::Here) => self.core.ask_key_state(query).await,
                Some(Leader::There(id, peer)) => {
                    let asked = self
                        .core
                        .client
                        .key_state(id, &peer, query, ATTEMPT_TIMEOUT);
                    asked.await.ok().flatten()
                }
                None => {
                    self.core.pause(ATTEMPT_TIMEOUT).await;
                    None
                }
            };
            if state.is_some() {
                return state;
            }
        }
        None
    }
}

impl GroupParts {
    /// As the leader.
    pub(super) async fn ask_key_state(&self, query: KeyQuery) -> Option<KeyReport> {
        let (reply, answer) = oneshot::channel();
        let question = KeyStateQuestion { query, reply };
        let inbox = &self.region_inbox;
        inbox.try_send(RegionInput::KeyState(question)).ok()?;
        timeout(ATTEMPT_TIMEOUT, answer).await.ok()?.ok()
    }
}
