//! How many bytes of request bodies may be held at a time, over all connections.
//!
//! The signature covers the whole body, so a node holds it before it knows who sent it.
//!
//! ```text
//!   up to 16 KiB   its connection's own: nearly every call, and none of them waits for others
//!   longer         from the budget of all; connections that never carried a verified request
//!                  have half of that, so that the other half is left for clients
//! ```

use kms_os::slots::Slot;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The bytes that are left.
pub(super) struct Budget {
    all: Share,
    unverified: Share,
}

/// The right to hold a body; given back when dropped.
#[must_use]
pub(super) struct Reserved {
    _bytes: OwnedSemaphorePermit,
    _unverified: Option<OwnedSemaphorePermit>,
}

impl Budget {
    pub(super) fn new(bytes: usize) -> Self {
        Self {
            all: Share::new(bytes),
            unverified: Share::new(bytes / 2),
        }
    }

    /// Waits until a body of `bytes` may be held. Until then it stays with its sender.
    pub(super) async fn reserve(&self, slot: &Slot, bytes: usize) -> Reserved {
        let own = u32::try_from(bytes)
            .ok()
            .and_then(|bytes| slot.own_bytes.clone().try_acquire_many_owned(bytes).ok());
        if let Some(bytes) = own {
            return Reserved {
                _bytes: bytes,
                _unverified: None,
            };
        }
        // This share comes first: who waits for it holds nothing that others wait for.
        let unverified = match slot.is_verified() {
            true => None,
            false => Some(self.unverified.take(bytes).await),
        };
        Reserved {
            _bytes: self.all.take(bytes).await,
            _unverified: unverified,
        }
    }
}

struct Share {
    left: Arc<Semaphore>,
    most: usize,
}

impl Share {
    fn new(most: usize) -> Self {
        Self {
            left: Arc::new(Semaphore::new(most)),
            most,
        }
    }

    async fn take(&self, bytes: usize) -> OwnedSemaphorePermit {
        // A body that is longer than the whole share gets it for itself.
        let bytes = u32::try_from(bytes.min(self.most)).unwrap_or(u32::MAX);
        match self.left.clone().acquire_many_owned(bytes).await {
            Ok(taken) => taken,
            // Only a closed semaphore fails, and nobody closes this one.
            Err(_) => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use kms_os::slots::OWN_BYTES;
    use kms_os::slots::Slots;
    use std::net::{IpAddr, Ipv4Addr};

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn the_unverified_cannot_take_all() {
        let slots = Slots::new(8);
        let budget = Budget::new(4 * MIB);
        let stranger = slots.take(ADDRESS).await;
        let client = slots.take(ADDRESS).await;
        client.verified();
        let held = [
            budget.reserve(&stranger, MIB).await,
            budget.reserve(&stranger, MIB).await,
        ];
        assert!(budget.reserve(&stranger, MIB).now_or_never().is_none());
        let first = budget.reserve(&client, MIB).now_or_never().unwrap();
        let second = budget.reserve(&client, MIB).now_or_never().unwrap();
        assert!(budget.reserve(&client, MIB).now_or_never().is_none());
        drop(held);
        assert!(budget.reserve(&stranger, MIB).now_or_never().is_some());
        drop((first, second));
        assert_eq!(budget.all.left.available_permits(), 4 * MIB);
        assert_eq!(budget.unverified.left.available_permits(), 2 * MIB);
    }

    #[tokio::test]
    async fn short_bodies_wait_for_nobody() {
        let slots = Slots::new(8);
        let budget = Budget::new(MIB);
        let hog = slots.take(ADDRESS).await;
        hog.verified();
        let _all = budget.reserve(&hog, MIB).await;
        let client = slots.take(ADDRESS).await;
        let held = budget.reserve(&client, OWN_BYTES).now_or_never();
        assert!(held.is_some());
        // Its own bytes are taken: with HTTP/2 it has many bodies at a time.
        assert!(budget.reserve(&client, 1).now_or_never().is_none());
        drop(held);
        assert!(budget.reserve(&client, 1).now_or_never().is_some());
    }
}
