//! The end of standard input: how a process learns that the one that started it is gone.

use std::io::Read;

/// Completes at the end of standard input.
pub async fn stdin_ended() {
    let (ended, end) = tokio::sync::oneshot::channel();
    // A thread of its own: a read that tokio waits for would hold up the end of the process.
    std::thread::spawn(move || {
        let mut ignored = [0; 64];
        while matches!(std::io::stdin().read(&mut ignored), Ok(length) if length > 0) {}
        let _ = ended.send(());
    });
    let _ = end.await;
}
