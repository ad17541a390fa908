//! The retry policy of all clients.

use std::time::Duration;
use tokio::time::sleep;

/// The pause before each attempt of a request that somebody waits for.
pub const PAUSES: [Duration; 4] = [
    Duration::ZERO,
    Duration::from_millis(200),
    Duration::from_secs(1),
    Duration::from_secs(4),
];

/// Returns whether an error response is about the state of the service, not about the request.
pub fn is_retryable(status: u16, code: &str) -> bool {
    const PREFIXES: [&str; 7] = [
        "Throttling",
        "TooManyRequests",
        "RequestLimitExceeded",
        "RequestTimeout",
        "SlowDown",
        "InternalError",
        "ConditionalRequestConflict",
    ];
    // 501 says that the server lacks a feature.
    matches!(status, 429 | 500 | 502..) || PREFIXES.iter().any(|prefix| code.starts_with(prefix))
}

/// Makes one attempt after each of `pauses`, and at least one, until an attempt succeeds or fails
/// with an error that is not retryable.
pub async fn with_retries<T, E, F: Future<Output = Result<T, E>>>(
    pauses: &[Duration],
    is_retryable: fn(&E) -> bool,
    mut attempt: impl FnMut() -> F,
) -> Result<T, E> {
    let mut pauses = pauses.iter().copied().peekable();
    loop {
        if let Some(pause) = pauses.next().filter(|pause| !pause.is_zero()) {
            sleep(pause).await;
        }
        match attempt().await {
            Err(error) if is_retryable(&error) && pauses.peek().is_some() => {}
            result => return result,
        }
    }
}
