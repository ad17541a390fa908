//! Recognizes the repeat of a large message whose first copy is still being sent.
//!
//! The protocol repeats by timers. On a slow link, the repeats would delay the first copy, which
//! causes more repeats.

use kms_region::{Attachments, Message};
use kms_types::Region;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

type Digest = [u8; 32];

/// The messages with records that are queued or being sent. Clones share them.
#[derive(Clone, Default)]
pub(super) struct InTransit(Arc<Mutex<BTreeSet<Digest>>>);

/// Counts a message as in transit until it is dropped.
pub(super) struct Transit(Option<(InTransit, Digest)>);

impl InTransit {
    /// Returns `None` for a repeat, which need not be sent.
    pub(super) fn begin(
        &self,
        to: &Region,
        message: &Message,
        attached: &Attachments,
    ) -> Option<Transit> {
        match message {
            Message::Accept { records }
            | Message::Learn { records }
            | Message::Records { records, .. }
                if !records.is_empty() =>
            {
                let digest = kms_crypto::sha256(&[&kms_state::encode(&(to, message, attached))]);
                let is_new = self.digests().insert(digest);
                is_new.then(|| Transit(Some((self.clone(), digest))))
            }
            _ => Some(Transit(None)),
        }
    }

    fn digests(&self) -> MutexGuard<'_, BTreeSet<Digest>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Transit {
    fn drop(&mut self) {
        if let Some((all, digest)) = &self.0 {
            all.digests().remove(digest);
        }
    }
}
