//! The retry policy of all clients.

use std::{pin::pin, time::Duration};
use tokio::time::{Instant, sleep, timeout};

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

/// Retries a request that changes nothing, and also resends it if the first attempt has no response
/// after a third of `limit`. That attempt stays open, because the service may only be slow.
///
/// `attempt` must end within the time that it is given. [`PAUSES`] do not count against `limit`.
pub async fn with_hedging<T, E, F: Future<Output = Result<T, E>>>(
    limit: Duration,
    is_retryable: fn(&E) -> bool,
    attempt: impl Fn(Duration) -> F,
) -> Result<T, E> {
    let is_final = |result: &Result<T, E>| !result.as_ref().is_err_and(is_retryable);
    let start = Instant::now();
    let mut first = pin!(attempt(limit));
    let early = timeout(limit / 3, &mut first).await;
    let mut left = limit.saturating_sub(start.elapsed());
    let mut retries = pin!(async {
        let mut pauses = PAUSES.into_iter().skip(1);
        loop {
            sleep(pauses.next().unwrap_or_default()).await;
            let sent = Instant::now();
            let result = attempt(left).await;
            left = left.saturating_sub(sent.elapsed());
            if is_final(&result) || left.is_zero() || pauses.len() == 0 {
                return result;
            }
        }
    });
    let result = match early {
        Ok(result) => result,
        Err(_) => tokio::select! {
            result = &mut first => result,
            result = &mut retries => return if is_final(&result) { result } else { first.await },
        },
    };
    if is_final(&result) {
        return result;
    }
    // The timeout of a resent request would name only a part of the limit.
    let has_timed_out = start.elapsed() >= limit;
    let last = retries.await;
    match has_timed_out && !is_final(&last) {
        true => result,
        false => last,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    type Outcome = Result<&'static str, &'static str>;
    const SILENT: (u64, Outcome) = (3_600_000, Ok("too late"));
    const BUSY: (u64, Outcome) = (0, Err("busy"));

    /// Takes the delay in milliseconds and the outcome of exactly the attempts that must be made.
    /// Returns the time and the outcome of the whole request.
    async fn request(limit_s: u64, attempts: &[(u64, Outcome)]) -> (u128, Outcome) {
        let sent = Cell::new(0);
        let attempt = |limit| {
            let (delay_ms, outcome) = attempts[sent.replace(sent.get() + 1)];
            let response = timeout(limit, sleep(Duration::from_millis(delay_ms)));
            async move { response.await.map_or(Err("timeout"), |()| outcome) }
        };
        let start = Instant::now();
        let limit = Duration::from_secs(limit_s);
        let outcome = with_hedging(limit, |error| *error != "denied", attempt).await;
        assert_eq!(sent.get(), attempts.len());
        (start.elapsed().as_millis(), outcome)
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_response_counts_whatever_happens_to_the_resent_request() {
        let slow = (7_000, Ok("first"));
        assert_eq!(request(9, &[slow, slow]).await, (7_000, Ok("first")));
        let attempts = [(8_900, Ok("first")), BUSY, BUSY, BUSY];
        assert_eq!(request(9, &attempts).await, (8_900, Ok("first")));
    }

    #[tokio::test(start_paused = true)]
    async fn a_resent_request_replaces_one_that_is_lost_or_fails_late() {
        for first in [SILENT, (4_000, Err("busy"))] {
            let attempts = [first, (2_000, Ok("second"))];
            assert_eq!(request(9, &attempts).await, (5_200, Ok("second")));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_of_either_attempt_is_final() {
        let denied = Err("denied");
        assert_eq!(request(9, &[(5, denied)]).await, (5, denied));
        assert_eq!(request(9, &[SILENT, (0, denied)]).await, (3_200, denied));
        assert_eq!(
            request(9, &[(4_000, denied), SILENT]).await,
            (4_000, denied)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_timeout_names_the_whole_limit() {
        let limit = Duration::from_secs(9);
        let silent = |limit: Duration| async move {
            sleep(limit).await;
            Err::<(), _>(limit)
        };
        assert_eq!(with_hedging(limit, |_| true, silent).await, Err(limit));
    }

    #[tokio::test(start_paused = true)]
    async fn the_limit_counts_silence_and_not_pauses() {
        assert_eq!(request(9, &[SILENT; 2]).await, (9_200, Err("timeout")));
        assert_eq!(request(1, &[BUSY; 4]).await, (5_200, Err("busy")));
    }
}
