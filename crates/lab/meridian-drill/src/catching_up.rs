//! Watches, from the end of the last fault on, until all Regions agree again. Beside the steps:
//! when one of them asks must not change how long it took.

use kms_types::Region;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

use crate::{callers::Callers, catch_up, keys::Keys};

const POLL: Duration = Duration::from_millis(100);
/// Whoever has just seen the Regions agree waits no longer for the watcher to see it, too.
const PATIENCE: Duration = Duration::from_secs(1);

/// The watcher, if something was mended and the Regions did not agree since.
#[derive(Debug, Default)]
pub struct CatchingUp {
    /// The end of the last fault that was looked at.
    mended_ms: Option<u64>,
    watch: JoinSet<Instant>,
}

impl CatchingUp {
    /// Begins to watch, if `mended_ms` is the end of a fault that was not looked at yet. While
    /// something is broken there is none, and nothing to catch up with.
    pub fn watch(
        &mut self,
        mended_ms: Option<u64>,
        callers: &Callers,
        regions: Vec<Region>,
        keys: &Keys,
    ) {
        if mended_ms == self.mended_ms {
            return;
        }
        self.watch.abort_all();
        self.watch = JoinSet::new();
        self.mended_ms = mended_ms;
        if mended_ms.is_some() {
            let callers = callers.uncounted();
            let keys = keys.clone();
            self.watch.spawn(async move {
                while !catch_up::differences(&callers, &regions, &keys.all())
                    .await
                    .is_empty()
                {
                    tokio::time::sleep(POLL).await;
                }
                Instant::now()
            });
        }
    }

    /// From the end of the fault until all agreed, once for each; called by whoever has seen it.
    pub async fn agreed(&mut self) -> Option<(u64, Instant)> {
        let mended_ms = self.mended_ms?;
        let seen = tokio::time::timeout(PATIENCE, self.watch.join_next()).await;
        match seen {
            Ok(watched) => Some((mended_ms, watched?.ok()?)),
            Err(_) => {
                self.watch.abort_all();
                Some((mended_ms, Instant::now()))
            }
        }
    }

    /// The same, if the watcher has seen it by now.
    pub fn agreed_by_now(&mut self) -> Option<(u64, Instant)> {
        let at = self.watch.try_join_next()?.ok()?;
        Some((self.mended_ms?, at))
    }
}
