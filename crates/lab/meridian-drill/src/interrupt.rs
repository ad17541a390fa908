//! Turns SIGINT, SIGTERM, SIGQUIT and SIGHUP into a cancellation, so that a drill heals its faults
//! and writes its report before it exits.

use kms_os::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, Signals};
use meridian_local::error::Error;
use std::{
    process::Command,
    time::{Duration, Instant},
};
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio_util::sync::CancellationToken;

/// `timeout` and similar wrappers deliver one signal twice: to the process, and to its group.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(500);

static DEFERRAL: RwLock<()> = RwLock::const_new(());

/// Returns a token that the first signal cancels. A second SIGINT, SIGTERM or SIGQUIT ends the
/// program at once, and the nodes of its own cluster with it.
pub fn interrupts() -> Result<CancellationToken, Error> {
    let mut signals = match is_hangup_ignored() {
        true => Signals::catch(&[SIGINT, SIGTERM, SIGQUIT])?,
        false => Signals::catch(&[SIGINT, SIGTERM, SIGQUIT, SIGHUP])?,
    };
    let token = CancellationToken::new();
    let requested = token.clone();
    tokio::spawn(async move {
        let mut first = None;
        loop {
            let signal = signals.recv().await;
            if aborts(&mut first, signal, Instant::now()) {
                kms_os::say_err!(
                    "\nmeridian: aborted; `meridian drill heal` ends any faults that remain"
                );
                // What a shell reports for a program that SIGINT ended: 128 and its number.
                std::process::exit(130);
            }
            // In a task, so that the next signal is timed by its arrival.
            let requested = requested.clone();
            tokio::spawn(async move {
                let _undeferred = DEFERRAL.write().await;
                requested.cancel();
            });
        }
    });
    Ok(token)
}

/// Holds back the cancellation until the guard is dropped.
pub(crate) async fn defer() -> RwLockReadGuard<'static, ()> {
    DEFERRAL.read().await
}

/// Awaits another reason to end the steps, and then the guards of [`defer`].
pub(crate) async fn deferred<T>(reason: impl Future<Output = T>) -> T {
    let reason = reason.await;
    drop(DEFERRAL.write().await);
    reason
}

/// A closing terminal sends several SIGHUPs, perhaps with a SIGTERM, and none of them means that
/// the operator has given up on the healing.
fn aborts(first: &mut Option<Instant>, signal: i32, now: Instant) -> bool {
    signal != SIGHUP && now - *first.get_or_insert(now) > DUPLICATE_WINDOW
}

/// Detects `nohup`. Reading a signal's disposition needs unsafe code, but a child inherits it.
fn is_hangup_ignored() -> bool {
    let child = Command::new("/bin/sh")
        .args(["-c", "kill -HUP $$"])
        .output();
    child.is_ok_and(|it| it.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_deliberate_second_signal_aborts_the_healing() {
        let start = Instant::now();
        let mut first = None;
        for (signal, at_ms, expected) in [
            (SIGHUP, 0, false),
            (SIGHUP, 1_000, false),
            (SIGTERM, 2_000, false),
            (SIGTERM, 2_010, false),
            (SIGHUP, 3_000, false),
            (SIGINT, 3_000, true),
        ] {
            let now = start + Duration::from_millis(at_ms);
            assert_eq!(aborts(&mut first, signal, now), expected, "{at_ms}");
        }
    }
}
