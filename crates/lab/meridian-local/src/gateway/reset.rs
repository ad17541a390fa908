//! Keeps the requests from before a reset out of the state after it.

use futures::{FutureExt, future::BoxFuture};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::{sync::oneshot, time::timeout};
use tokio_util::task::AbortOnDropHandle;

use super::Gateway;
use crate::{call_fault::Disconnected, layout::DataDir, snapshot};

/// A request at a frozen node would otherwise keep a reset from thawing it.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// A request that takes longer to reach its node, or to return from it, is under a fault.
const FINISH_TIMEOUT: Duration = Duration::from_millis(500);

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

    /// Also disconnects the earlier requests that do not end soon, such as those that a fault
    /// delays.
    pub(super) async fn hold_for_reset(&self) -> AbortOnDropHandle<()> {
        // It keeps later requests waiting also after the timeout, until it is dropped.
        let mut finished = pin!(self.unfinished.write());
        let _finished = timeout(FINISH_TIMEOUT, &mut finished).await;
        let held = self.hold_requests().await;
        self.reset_begun.notify_waiters();
        held
    }

    /// Serves a request, unless a reset begins first.
    pub(super) async fn until_reset<T>(
        &self,
        request: impl Future<Output = Result<T, Disconnected>>,
    ) -> Result<T, Disconnected> {
        let _unfinished = self.unfinished.read().await;
        let request = async {
            drop(self.traffic.read().await);
            request.await
        };
        tokio::select! {
            // The task may run again only after the reset, when both are ready.
            biased;
            () = self.reset_begun.notified() => Err(Disconnected),
            response = request => response,
        }
    }
}
