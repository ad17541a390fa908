//! Lets a request that has proposed a change run to its end, also if its client disconnects.
//!
//! The HTTP server drops the future of a request whose connection is closed. Between the proposal
//! and the audit record, that would leave a change without a record. A request that has proposed
//! nothing is still dropped, so clients cannot pile up work by disconnecting.

use kms_http::Reply;
use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll},
};
use tokio::runtime::Handle;
use tokio_util::task::{TaskTracker, task_tracker::TaskTrackerToken};

/// Says whether a request may still be cancelled.
#[derive(Debug, Clone, Default)]
pub(crate) struct Completion(Arc<OnceLock<TaskTrackerToken>>);

impl Completion {
    /// From now on the request runs to its end, and `requests` waits for it.
    pub(crate) fn require(&self, requests: &TaskTracker) {
        self.0.get_or_init(|| requests.token());
    }
}

/// Polls the request in place, and moves it to a task of its own only if it is dropped too early.
pub(crate) fn run_to_completion<T: Send + 'static>(
    request: impl FnOnce(Completion) -> Reply<'static, T>,
) -> Reply<'static, T> {
    let completion = Completion::default();
    Box::pin(Guarded {
        request: Some(request(completion.clone())),
        completion,
    })
}

struct Guarded<T: Send + 'static> {
    request: Option<Reply<'static, T>>,
    completion: Completion,
}

impl<T: Send + 'static> Future for Guarded<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // Taken out, so that a request that panics is not resumed by `drop`.
        let Some(mut request) = self.request.take() else {
            return Poll::Pending;
        };
        let polled = request.as_mut().poll(context);
        if polled.is_pending() {
            self.request = Some(request);
        }
        polled
    }
}

impl<T: Send + 'static> Drop for Guarded<T> {
    fn drop(&mut self) {
        if let Some(request) = self.request.take()
            && self.completion.0.get().is_some()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(request);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn a_dropped_request_continues_only_if_it_has_proposed_a_change() {
        for has_proposed in [false, true] {
            let requests = TaskTracker::new();
            let (finish, mut finished) = oneshot::channel();
            let tracker = requests.clone();
            let request = run_to_completion(|completion| {
                Box::pin(async move {
                    if has_proposed {
                        completion.require(&tracker);
                    }
                    tokio::task::yield_now().await;
                    finish.send(()).unwrap();
                })
            });
            assert_eq!(request.now_or_never(), None);
            requests.close();
            requests.wait().await;
            assert_eq!(finished.try_recv().is_ok(), has_proposed);
        }
    }
}
