//! Decisions with public-key cryptography, such as signing or drawing an RSA key. They may use
//! every processor, on threads that yield to Raft and to other requests.

use std::{
    io,
    num::NonZero,
    sync::{Arc, LazyLock, Once},
    thread,
};
use tokio::{
    runtime::{Builder, Runtime},
    sync::{OwnedSemaphorePermit, Semaphore},
};

/// Only their blocking threads are used. A thread cannot regain its priority, so they must not be
/// those that write the log.
type Threads = LazyLock<io::Result<Runtime>>;
static FOR_LONG_WORK: Threads = LazyLock::new(|| low_priority().build());
static FOR_SHORT_WORK: Threads =
    LazyLock::new(|| low_priority().max_blocking_threads(processors()).build());

/// Handing over a place takes about as long as a short computation, so each thread has a queue.
/// With a longer one, the signed responses would crowd the serving threads.
const SHORT_PLACES_PER_THREAD: usize = 4;

fn low_priority() -> Builder {
    let mut builder = Builder::new_current_thread();
    builder.thread_name("heavy").on_thread_start(lower_priority);
    builder
}

fn processors() -> usize {
    thread::available_parallelism().map_or(1, NonZero::get)
}

/// Leaves the thread a third of the usual share, so that a busy node does not starve it.
fn lower_priority() {
    if let Err(error) = kms_os::platform::lower_thread_priority(5) {
        static WARNED: Once = Once::new();
        WARNED.call_once(
            || tracing::warn!(%error, "public-key operations run at the priority of all others"),
        );
    }
}

/// Places for computations.
pub(crate) struct HeavyPool {
    places: Arc<Semaphore>,
    threads: &'static Threads,
}

/// The right to compute, taken before anything that ages, such as a view: the wait may be long.
pub struct Place(OwnedSemaphorePermit, &'static Threads);

/// A computation that did not end: it panicked, or the runtime is shutting down.
#[derive(Debug, thiserror::Error)]
#[error("a computation was aborted")]
pub struct GivenUp;

impl HeavyPool {
    pub(crate) fn new() -> Self {
        Self::with_places(processors())
    }

    /// For work of up to about a millisecond.
    pub(crate) fn for_short_work() -> Self {
        Self {
            threads: &FOR_SHORT_WORK,
            ..Self::with_places(processors() * SHORT_PLACES_PER_THREAD)
        }
    }

    fn with_places(places: usize) -> Self {
        Self {
            places: Arc::new(Semaphore::new(places)),
            threads: &FOR_LONG_WORK,
        }
    }

    /// Waits for a place; first come, first served.
    pub(crate) async fn place(&self) -> Result<Place, GivenUp> {
        self.places
            .clone()
            .acquire_owned()
            .await
            .map(|permit| Place(permit, self.threads))
            .map_err(|_| GivenUp)
    }
}

impl Place {
    /// Computes. The place is free again when `work` has ended, also when nobody waits for it any
    /// more.
    pub async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, GivenUp> {
        let threads = self.1.as_ref().map_err(|_| GivenUp)?;
        let task = threads.spawn_blocking(move || {
            let done = work();
            drop(self.0);
            done
        });
        task.await.map_err(|error| {
            tracing::error!(%error, "a computation was aborted");
            GivenUp
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        sync::{
            atomic::{AtomicUsize, Ordering},
            mpsc,
        },
        time::Duration,
    };

    #[tokio::test]
    async fn only_the_computing_thread_loses_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let before = niceness();
        let place = HeavyPool::new().place().await.unwrap();
        assert_eq!(place.run(niceness).await.unwrap(), (before + 5).min(19));
        assert_eq!(tokio::task::spawn_blocking(niceness).await.unwrap(), before);
    }

    #[tokio::test]
    async fn short_work_does_not_wait_for_long_work() {
        let long = HeavyPool::new();
        let mut finishes = Vec::new();
        for _ in 0..processors() {
            let (finish, finished) = mpsc::channel::<()>();
            tokio::spawn(long.place().await.unwrap().run(move || finished.recv()));
            finishes.push(finish);
        }
        tokio::task::yield_now().await;
        let place = HeavyPool::for_short_work().place().await.unwrap();
        assert_eq!(place.run(|| 7).await.unwrap(), 7);
    }

    /// On a runtime with a single thread, which a computation on it would stop.
    #[tokio::test]
    async fn other_tasks_go_on_while_a_computation_runs() {
        let pool = HeavyPool::with_places(1);
        let (finish, finished) = mpsc::channel::<()>();
        let running = tokio::spawn(
            pool.place()
                .await
                .unwrap()
                .run(move || finished.recv().is_ok()),
        );
        for _ in 0..10 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        assert!(!running.is_finished());
        finish.send(()).unwrap();
        assert!(running.await.unwrap().unwrap());
    }

    #[tokio::test]
    async fn no_more_computations_run_at_a_time_than_there_are_places() {
        let pool = Arc::new(HeavyPool::with_places(2));
        let now = Arc::new(AtomicUsize::new(0));
        let most = Arc::new(AtomicUsize::new(0));
        let tasks: Vec<_> = (0..12)
            .map(|_| {
                let pool = pool.clone();
                let now = now.clone();
                let most = most.clone();
                tokio::spawn(async move {
                    let work = move || {
                        most.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
                        std::thread::sleep(Duration::from_millis(5));
                        now.fetch_sub(1, Ordering::SeqCst);
                    };
                    pool.place().await.unwrap().run(work).await.unwrap();
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        assert_eq!(most.load(Ordering::SeqCst), 2);
    }

    /// A client that goes away does not let another computation in beside its own.
    #[tokio::test]
    async fn a_computation_that_nobody_waits_for_keeps_its_place() {
        let pool = HeavyPool::with_places(1);
        let (finish, finished) = mpsc::channel::<()>();
        let abandoned = tokio::spawn(
            pool.place()
                .await
                .unwrap()
                .run(move || finished.recv().is_ok()),
        );
        tokio::time::sleep(Duration::from_millis(5)).await;
        abandoned.abort();
        let next = tokio::time::timeout(Duration::from_millis(20), pool.place()).await;
        assert!(next.is_err());
        finish.send(()).unwrap();
        pool.place().await.unwrap();
    }

    #[tokio::test]
    async fn a_computation_that_panics_frees_its_place() {
        let pool = HeavyPool::with_places(1);
        assert!(
            pool.place()
                .await
                .unwrap()
                .run(|| panic!("as a test"))
                .await
                .is_err()
        );
        pool.place().await.unwrap();
    }
}
