//! How somebody ends a command that serves.

use tokio::signal::unix::{SignalKind, signal};

/// Completes at SIGTERM or Ctrl-C; at once where signals cannot be caught.
pub async fn stop_requested() {
    let Ok(mut terminated) = signal(SignalKind::terminate()) else {
        return;
    };
    tokio::select! {
        _ = terminated.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
}
