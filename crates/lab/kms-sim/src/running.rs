//! Something that a node was asked to do: it runs on the node's own runtime, and its answer is
//! there after a later step.

use crate::host::Host;
use kms_engine::simulation::SimulatedNode;
use parking_lot::Mutex;
use std::future::Future;
use std::sync::Arc;

/// What somebody waits for.
pub(crate) struct Running<T>(Arc<Mutex<Option<T>>>);

/// How far it is.
pub(crate) enum Progress<T> {
    Answered(T),
    /// The node that worked on it is gone, and nobody knows how far it came.
    Lost,
    Open(Running<T>),
}

impl<T: Send + 'static> Running<T> {
    pub(crate) fn begin<F>(host: &Host, work: impl FnOnce(SimulatedNode) -> F) -> Self
    where
        F: Future<Output = T> + Send + 'static,
    {
        let answer = Arc::new(Mutex::new(None));
        let place = answer.clone();
        // Where no process runs, the work is dropped at once, and `poll` finds it lost.
        host.spawn(|node| {
            let work = work(node);
            async move {
                let came = work.await;
                *place.lock() = Some(came);
            }
        });
        Self(answer)
    }

    pub(crate) fn poll(self) -> Progress<T> {
        let answer = self.0.lock().take();
        match answer {
            Some(answer) => Progress::Answered(answer),
            // The task has the other reference until it ends, or until its runtime is dropped.
            None if Arc::strong_count(&self.0) == 1 => Progress::Lost,
            None => Progress::Open(self),
        }
    }
}
