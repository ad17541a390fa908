//! Turns SIGINT, SIGTERM, SIGQUIT and SIGHUP into a cancellation, so that a drill heals its faults
//! and writes its report before it exits.

use futures::{StreamExt, stream};
use meridian_local::error::{Error, io_error};
use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant},
};
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{RwLock, RwLockReadGuard},
};
use tokio_util::sync::CancellationToken;

/// `timeout` and similar wrappers deliver one signal twice: to the process, and to its group.
const DUPLICATE_WINDOW: Duration = Duration::from_millis(500);

static DEFERRAL: RwLock<()> = RwLock::const_new(());

/// Returns a token that the first signal cancels. A second SIGINT, SIGTERM or SIGQUIT ends the
/// program at once, and the nodes of its own cluster with it.
pub fn interrupts() -> Result<CancellationToken, Error> {
    let hangup = (!is_hangup_ignored()).then(SignalKind::hangup);
    let kinds = [
        SignalKind::interrupt(),
        SignalKind::terminate(),
        SignalKind::quit(),
    ];
    let mut signals = stream::SelectAll::new();
    for kind in kinds.into_iter().chain(hangup) {
        let mut signal =
            signal(kind).map_err(io_error("handle signals of", Path::new("this process")))?;
        signals.push(stream::poll_fn(move |task| signal.poll_recv(task)).map(move |()| kind));
    }
    let token = CancellationToken::new();
    let requested = token.clone();
    tokio::spawn(async move {
        let mut first = None;
        while let Some(kind) = signals.next().await {
            if aborts(&mut first, kind, Instant::now()) {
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
fn aborts(first: &mut Option<Instant>, kind: SignalKind, now: Instant) -> bool {
    kind != SignalKind::hangup() && now - *first.get_or_insert(now) > DUPLICATE_WINDOW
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
        for (kind, at_ms, expected) in [
            (SignalKind::hangup(), 0, false),
            (SignalKind::hangup(), 1_000, false),
            (SignalKind::terminate(), 2_000, false),
            (SignalKind::terminate(), 2_010, false),
            (SignalKind::hangup(), 3_000, false),
            (SignalKind::interrupt(), 3_000, true),
        ] {
            let now = start + Duration::from_millis(at_ms);
            assert_eq!(aborts(&mut first, kind, now), expected, "{at_ms}");
        }
    }
}
