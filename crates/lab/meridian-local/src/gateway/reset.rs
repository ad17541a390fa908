//! Keeps the requests from before a reset out of the state after it.

use futures::{FutureExt, future::BoxFuture};
use std::{sync::Arc, time::Duration};
use tokio::{sync::oneshot, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use super::Gateway;
use crate::{call_fault::Disconnected, layout::DataDir, snapshot};

/// A request at a frozen node would otherwise keep a reset from thawing it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

impl Gateway {
    /// Returns the nodes to the snapshot. Requests wait meanwhile, because a reset that keeps a
    /// Region takes a new snapshot, which must not contain their keys.
    pub(crate) fn reset(self: Arc<Self>, dir: DataDir) -> BoxFuture<'static, Result<(), String>> {
        async move {
            let _held = self.hold_for_reset().await;
            let reset = snapshot::reset_without_emulator(&dir, &dir.snapshot()).await;
            reset.map_err(|error| error.explain())
        }
        .boxed()
    }

    /// New requests wait until the result is dropped, also if earlier ones have not ended.
    pub(super) async fn hold_requests(&self) -> AbortOnDropHandle<()> {
        let (drained, has_drained) = oneshot::channel();
        let traffic = self.traffic.clone();
        let holder = AbortOnDropHandle::new(tokio::spawn(async move {
            let _held = traffic.write().await;
            let _ = drained.send(());
            std::future::pending().await
        }));
        let _ = timeout(DRAIN_TIMEOUT, has_drained).await;
        holder
    }

    /// Also disconnects the requests that have arrived but are at no node yet, such as those that
    /// a fault delays.
    pub(super) async fn hold_for_reset(&self) -> AbortOnDropHandle<()> {
        let held = self.hold_requests().await;
        self.reset_begun.notify_waiters();
        held
    }

    /// Serves a request, unless a reset begins first.
    pub(super) async fn until_reset<T>(
        &self,
        request: impl Future<Output = Result<T, Disconnected>>,
    ) -> Result<T, Disconnected> {
        tokio::select! {
            // The task may run again only after the reset, when both are ready.
            biased;
            () = self.reset_begun.notified() => Err(Disconnected),
            response = request => response,
        }
    }
}
