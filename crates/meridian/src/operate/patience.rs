//! Tells a person why a command takes long, on standard error.

use std::{pin::pin, time::Duration};

/// For so long nothing is said.
const PATIENCE: Duration = Duration::from_secs(3);

/// What `work` comes to.
pub(crate) async fn patiently<T>(work: impl Future<Output = T>, why: &str) -> T {
    let mut work = pin!(work);
    if let Ok(done) = tokio::time::timeout(PATIENCE, &mut work).await {
        return done;
    }
    kms_os::say_err!("{why}");
    work.await
}
