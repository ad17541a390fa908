//! Bounded concurrency and counted progress, for the commands that visit every key.

use futures::{Stream, StreamExt, stream};
use std::{
    cell::{Cell, RefCell},
    fmt,
    time::Duration,
};
use tokio::{
    sync::{Mutex, Semaphore},
    time::Instant,
};

use crate::{
    CallError,
    retry::{PAUSES, with_retries},
};

/// The number of items that [`visit`] works on at once.
pub const MAX_CONCURRENT: usize = 16;
/// The time before the first line of progress, and between two.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(3);
/// The usual limit, but macOS starts with 256.
const OPEN_FILES: u64 = 1_024;
/// For each Region, so that 36 Regions stay below [`OPEN_FILES`].
const MAX_CONNECTIONS: usize = 24;

/// Yields the results of `work` in the order of `items`, and reports `WHAT: 120 of 5000`.
///
/// Do not await anything else between two results: open requests would time out meanwhile.
pub fn visit<T, F: Future>(
    what: impl fmt::Display,
    items: impl IntoIterator<Item = T, IntoIter: ExactSizeIterator>,
    work: impl FnMut(T) -> F,
) -> impl Stream<Item = F::Output> {
    let items = items.into_iter();
    let mut count = counter(what, items.len());
    stream::iter(items)
        .map(work)
        .buffered(MAX_CONCURRENT)
        .inspect(move |_| count())
}

/// Reports like [`visit`], for work that is done in a plain loop.
pub fn counted<T>(
    what: impl fmt::Display,
    items: impl IntoIterator<Item = T>,
) -> impl Iterator<Item = T> {
    let items = Vec::from_iter(items);
    let mut count = counter(what, items.len());
    items.into_iter().inspect(move |_| count())
}

/// Writes a whole line to standard error now and then, which suits a terminal and a job's log.
pub struct Progress {
    since: Cell<Instant>,
    last: RefCell<String>,
}

impl Progress {
    /// Work that ends within [`PROGRESS_INTERVAL`] from now prints nothing.
    pub fn start() -> Self {
        Self {
            since: Cell::new(Instant::now()),
            last: RefCell::default(),
        }
    }

    /// Prints `text` if a line is due, and it differs from the last one.
    pub fn show(&self, text: fmt::Arguments<'_>) {
        if let Some(line) = self.due(text) {
            kms_os::say_err!("{line}");
        }
    }

    fn due(&self, text: fmt::Arguments<'_>) -> Option<String> {
        let line = (self.since.get().elapsed() >= PROGRESS_INTERVAL).then(|| text.to_string())?;
        (self.last.replace(line.clone()) != line).then(|| {
            self.since.set(Instant::now());
            line
        })
    }
}

/// Retries the concurrent reads of one Region. Throttled ones take turns, and new ones wait behind
/// them, so that they do not use up their attempts in a race for the same quota.
pub struct ThrottleQueue {
    /// `true` once a turn was throttled to its end. Later reads then pause side by side.
    turn: Mutex<bool>,
    connections: Semaphore,
}

impl Default for ThrottleQueue {
    fn default() -> Self {
        kms_os::platform::raise_open_file_limit(OPEN_FILES);
        Self {
            turn: Mutex::default(),
            connections: Semaphore::new(MAX_CONNECTIONS),
        }
    }
}

impl ThrottleQueue {
    /// Repeats `attempt`, which must be safe to carry out twice.
    pub async fn retry<T, F: Future<Output = Result<T, CallError>>>(
        &self,
        attempt: impl Fn() -> F,
    ) -> Result<T, CallError> {
        let in_turn = || async {
            let _connection = self.connections.acquire().await;
            drop(self.turn.lock().await);
            match attempt().await {
                Err(error) if error.is_throttled() => {
                    let mut is_spent = self.turn.lock().await;
                    // Waiting out each key in turn would take hours.
                    if *is_spent {
                        drop(is_spent);
                        return with_retries(&PAUSES, CallError::is_throttled, &attempt).await;
                    }
                    let result = with_retries(&PAUSES, CallError::is_throttled, &attempt).await;
                    *is_spent = result.as_ref().is_err_and(CallError::is_throttled);
                    result
                }
                result => result,
            }
        };
        let is_outage = |error: &CallError| error.is_retryable() && !error.is_throttled();
        with_retries(&PAUSES, is_outage, in_turn).await
    }
}

fn counter(what: impl fmt::Display, total: usize) -> impl FnMut() {
    let progress = Progress::start();
    let mut done = 0_usize;
    move || {
        done += 1;
        progress.show(format_args!("{what}: {done} of {total}"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_line_of_progress_is_not_repeated() {
        let progress = Progress::start();
        let mut shown = Vec::new();
        for done in [0, 2, 2, 2, 3] {
            shown.extend(progress.due(format_args!("{done} of 3")));
            tokio::time::advance(PROGRESS_INTERVAL).await;
        }
        assert_eq!(shown, ["2 of 3", "3 of 3"]);
    }
    use tokio::time::sleep;

    #[tokio::test]
    async fn a_region_has_a_bounded_number_of_open_requests() {
        let queue = ThrottleQueue::default();
        let open = Cell::new(0);
        let attempt = || {
            open.set(open.get() + 1);
            std::future::pending::<Result<(), CallError>>()
        };
        let requests =
            futures::future::join_all((0..=MAX_CONNECTIONS).map(|_| queue.retry(attempt)));
        assert!(futures::FutureExt::now_or_never(requests).is_none());
        assert_eq!(open.get(), MAX_CONNECTIONS);
    }

    #[tokio::test(start_paused = true)]
    async fn results_keep_their_order_and_concurrency_its_bound() {
        let open = Cell::new(0);
        let peak = Cell::new(0);
        let results = visit("Keys", 0..100_u32, async |item| {
            open.set(open.get() + 1);
            peak.set(peak.get().max(open.get()));
            sleep(Duration::from_millis((100 - item).into())).await;
            open.set(open.get() - 1);
            item
        });
        assert_eq!(results.collect::<Vec<_>>().await, Vec::from_iter(0..100));
        assert_eq!(peak.get(), MAX_CONCURRENT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_quota_that_serves_one_caller_serves_a_visit_and_a_spent_one_fails_it() {
        for (seconds_per_request, served) in [(1, 20), (3600, 1)] {
            let queue = ThrottleQueue::default();
            let began = Instant::now();
            let refill = Cell::new(began);
            let attempt = || async {
                sleep(Duration::from_millis(10)).await;
                if Instant::now() < refill.get() {
                    return Err(CallError::Refused {
                        service: "KMS",
                        region: "us-east-1".into(),
                        operation: "ListGrants".into(),
                        status: 400,
                        code: "ThrottlingException".into(),
                        message: String::new(),
                        is_retryable: true,
                    });
                }
                refill.set(Instant::now() + Duration::from_secs(seconds_per_request));
                Ok(())
            };
            let results: Vec<_> = visit("Keys", 0..20, |_| queue.retry(attempt))
                .collect()
                .await;
            assert_eq!(results.iter().flatten().count(), served);
            assert!(began.elapsed() < Duration::from_secs(45), "in paused time");
        }
    }
}
