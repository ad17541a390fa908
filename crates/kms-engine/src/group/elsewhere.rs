//! What only another Region knows, and only the leader can ask: the state of its copy of a key.
//!
//! A hint: nothing is safe because of it, and without an answer a call goes on.

use bytes::Bytes;
use kms_types::{KeyId, KeyState, Region};
use std::time::Duration;
use tokio::{sync::oneshot, time::timeout};

use super::{Group, GroupParts, leader::Leader};

/// Messages between Regions get lost.
const ATTEMPTS: u32 = 3;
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
    /// The other Region.
    pub region: Region,
    /// The key.
    pub key: KeyId,
    /// Dropped when nobody answers.
    pub reply: oneshot::Sender<KeyState>,
}

impl Group {
    /// The state of a key in another Region, by its own word; none when it does not answer within
    /// about a second.
    pub async fn key_state_in(&self, region: &Region, key: KeyId) -> Option<KeyState> {
        for _ in 0..ATTEMPTS {
            let state = match self.core.find_leader(None) {
                Some(Leader::Here) => self.core.ask_key_state(region.clone(), key).await,
                Some(Leader::There(id, peer)) => {
                    let of = (region, key);
                    let asked = self.core.client.key_state(id, &peer, of, ATTEMPT_TIMEOUT);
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
    pub(super) async fn ask_key_state(&self, region: Region, key: KeyId) -> Option<KeyState> {
        let (reply, answer) = oneshot::channel();
        let question = KeyStateQuestion { region, key, reply };
        let inbox = &self.region_inbox;
        inbox.try_send(RegionInput::KeyState(question)).ok()?;
        timeout(ATTEMPT_TIMEOUT, answer).await.ok()?.ok()
    }
}
