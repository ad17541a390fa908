//! Turns an error that keeps repeating in a background task into an alarm.
//!
//! Like the log, this belongs to the process, so that any task can report to it.

use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, fmt::Display, time::Duration};
use tokio::time::Instant;

/// An alarm needs so many failures in a row, over so long that an election does not cause one.
const MIN_FAILURES: u32 = 3;
const MIN_DURATION: Duration = Duration::from_secs(9);
/// A task that stays silent for so long has ended, for example with this node's leadership. Every
/// task repeats a failed attempt sooner.
const FORGET_AFTER: Duration = Duration::from_secs(180);

static FAILING: Mutex<BTreeMap<String, FailureStreak>> = Mutex::new(BTreeMap::new());
static NEVER_STARTED: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct FailureStreak {
    first: Instant,
    last: Instant,
    count: u32,
    error: String,
}

/// Notes the result of one attempt. `task` completes the sentence "cannot ...".
pub(crate) fn observe<T>(task: &str, result: &Result<T, impl Display>) {
    let mut failing = failing();
    let before = failing.remove(task);
    if let Err(error) = result {
        let last = Instant::now();
        let (first, count) = before.map_or((last, 1), |it| (it.first, it.count.saturating_add(1)));
        let error = error.to_string();
        failing.insert(
            task.to_owned(),
            FailureStreak {
                first,
                last,
                count,
                error,
            },
        );
    }
}

/// Raises the alarm at once, for a task that knows that it is late.
pub(crate) fn raise(task: &str, error: &str) {
    let last = Instant::now();
    let streak = FailureStreak {
        first: last.checked_sub(MIN_DURATION).unwrap_or(last),
        last,
        count: MIN_FAILURES,
        error: error.to_owned(),
    };
    failing().insert(task.to_owned(), streak);
}

/// Raises an alarm that lasts until the restart, for a task whose settings are invalid.
pub(crate) fn never_started(task: &str, error: &impl Display) {
    tracing::warn!(%error, "cannot {task}");
    NEVER_STARTED.lock().push(format!("cannot {task}: {error}"));
}

/// Notes that a task has nothing left to do.
pub(crate) fn clear(task: &str) {
    failing().remove(task);
}

/// Forgets the alarms of an earlier node in this process, as a local cluster has after a reset.
pub(crate) fn clear_all() {
    failing().clear();
    NEVER_STARTED.lock().clear();
}

/// Returns an alarm for each task, and each lookup of a peer, that keeps failing.
pub(crate) fn current() -> Vec<String> {
    failing()
        .iter()
        .filter(|(_, it)| it.count >= MIN_FAILURES && it.last - it.first >= MIN_DURATION)
        .map(|(task, it)| format!("cannot {task}: {}", it.error))
        .chain(NEVER_STARTED.lock().clone())
        .chain(
            kms_os::net::unresolved_peers()
                .into_iter()
                .map(|(name, error)| {
                    format!("cannot resolve {name}: {error}. Check DNS on this node's host")
                }),
        )
        .collect()
}

fn failing() -> MutexGuard<'static, BTreeMap<String, FailureStreak>> {
    let mut failing = FAILING.lock();
    failing.retain(|_, streak| streak.last.elapsed() < FORGET_AFTER);
    failing
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn an_alarm_lasts_from_the_third_failure_until_a_success_or_the_end_of_the_task() {
        let is_raised = || current().contains(&"cannot test: broken".to_owned());
        for (attempt, expected) in "xx.xxxx.xxx".chars().zip("-----!!---!".chars()) {
            advance(Duration::from_secs(5)).await;
            observe("test", &(attempt == '.').then_some(()).ok_or("broken"));
            assert_eq!(is_raised(), expected == '!');
        }
        advance(FORGET_AFTER).await;
        assert!(!is_raised());
    }
}
