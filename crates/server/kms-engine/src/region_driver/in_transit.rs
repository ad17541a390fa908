//! Recognizes the repeat of a large message whose first copy is still being sent.
//!
//! The protocol repeats by timers. A repeat on the same connection cannot overtake the first copy,
//! and on a slow link it delays all later messages, which causes more repeats. A repeat on another
//! connection is useful: the first copy may be waiting for a node that hangs.

use kms_region::{Attachments, Message};
use kms_transport::DELIVER_TIMEOUT;
use kms_types::Region;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// A repeat must be under way when the link abandons a copy, or a peer that comes back would wait
/// for the next one.
const MAX_SUPPRESSION: Duration = DELIVER_TIMEOUT.saturating_sub(Duration::from_millis(500));

type Digest = [u8; 32];

/// The messages with records that are queued or being sent, and since when. Clones share them.
#[derive(Clone, Default)]
pub(super) struct InTransit(Arc<Mutex<BTreeMap<Digest, Instant>>>);

/// Counts a message as in transit until it is dropped.
pub(super) struct TransitGuard(Option<(InTransit, Digest, Instant)>);

impl InTransit {
    /// Returns `None` for a repeat that need not be sent. `connection` is the result of
    /// [`super::RegionLink::connection`].
    pub(super) fn begin(
        &self,
        to: &Region,
        connection: Option<usize>,
        message: &Message,
        attached: &Attachments,
    ) -> Option<TransitGuard> {
        if connection.is_none() || message.records().is_empty() {
            return Some(TransitGuard(None));
        }
        let copy = kms_state::encode(&(to, connection, message, attached));
        let digest = kms_crypto::sha256(&[&copy]);
        let now = Instant::now();
        let mut copies = self.0.lock();
        if matches!(copies.get(&digest), Some(since) if now - *since < MAX_SUPPRESSION) {
            return None;
        }
        copies.insert(digest, now);
        Some(TransitGuard(Some((self.clone(), digest, now))))
    }
}

impl Drop for TransitGuard {
    fn drop(&mut self) {
        if let Some((in_transit, digest, since)) = &self.0 {
            let mut copies = in_transit.0.lock();
            // A later copy may have taken this one's place.
            if copies.get(digest) == Some(since) {
                copies.remove(digest);
            }
        }
    }
}
