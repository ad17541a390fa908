//! Failover of requests on multi-Region keys, for the agent and the Kubernetes plugin.
//!
//! Each Region has its own key state and key policy, so a fallback Region may allow what the
//! intended Region refuses. These rules keep failover from overriding a refusal:
//!
//! 1. Every request goes to the intended Region. Its response wins, unless that is a server error.
//! 2. A fallback's response is used only after the intended Region has failed or missed a deadline.
//! 3. A refusal by the intended Region is remembered, even if it arrives late. It blocks failover
//!    until that Region allows a request of the refused kind.
//! 4. From a fallback, only NotFound, AccessDenied and unavailability mean "try the next".

mod refusals;
mod scope;
#[cfg(test)]
mod tests;

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, OptionFuture},
    stream::FuturesUnordered,
};
use parking_lot::{Mutex, MutexGuard};
use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, Semaphore},
    time::{Instant, sleep_until, timeout},
};

use self::refusals::Refusals;
pub use self::{refusals::UnusableKey, scope::Scope};
use crate::Response;

/// After this time without a usable response, the next Region is asked as well.
const HEDGE_DELAY: Duration = Duration::from_millis(300);
/// How long the intended Region has to respond before a fallback's response is used. Once it has
/// missed this deadline it has [`HEDGE_DELAY`], until it responds again.
const INTENDED_DEADLINE: Duration = Duration::from_secs(1);
/// How long a request to the intended Region stays open after its caller was served.
const LATE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// How many such requests there may be; each holds a connection.
const MAX_LATE_REQUESTS: usize = 64;

/// What is known about one intended Region.
pub struct Failover {
    region: String,
    refusals: Mutex<Refusals>,
    /// The Region missed its deadline and has not responded since.
    is_silent: AtomicBool,
    /// A fallback served the last request. Used to log changes.
    is_failed_over: AtomicBool,
    late_requests: Arc<Semaphore>,
}

/// No Region gave a response that may be used.
#[derive(Debug, thiserror::Error)]
#[error("Region {region} is unavailable, and no other Region can serve the request: {}", reasons.join("; "))]
pub struct Unavailable {
    region: String,
    reasons: Vec<String>,
}

impl Failover {
    /// Starts with no remembered refusals.
    pub fn new(region: &str) -> Arc<Self> {
        Self::resume(region, Vec::new(), Arc::default())
    }

    /// Starts with the [`Self::unusable_keys`] of an earlier run, and notifies when they change.
    pub fn resume(region: &str, unusable: Vec<UnusableKey>, changed: Arc<Notify>) -> Arc<Self> {
        Arc::new(Self {
            region: region.to_owned(),
            refusals: Mutex::new(Refusals::new(unusable, changed)),
            is_silent: AtomicBool::new(false),
            is_failed_over: AtomicBool::new(false),
            late_requests: Arc::new(Semaphore::new(MAX_LATE_REQUESTS)),
        })
    }

    /// Returns the keys whose state blocks failover.
    pub fn unusable_keys(&self) -> Vec<UnusableKey> {
        self.refusals().unusable_keys()
    }

    /// Blocks failover of a key that a caller has just disabled in the intended Region.
    pub fn note_disabled(&self, key_id: &str) {
        self.refusals()
            .mark_unusable(&[key_id.to_owned()], refusals::OperationKind::DescribeKey);
    }

    /// Returns why a request must not fail over, for a fallback that has only just found its keys.
    pub fn blocked(&self, scope: &Scope) -> Option<&'static str> {
        self.refusals().find(scope, None)
    }

    /// Sends a request that changes nothing, and returns the response that counts within `limit`.
    ///
    /// `intended` and each of the `fallbacks`, which come with their Regions' names, must send the
    /// request when first polled. Without fallbacks, any response of the intended Region counts.
    pub async fn call(
        self: &Arc<Self>,
        scope: Scope,
        limit: Duration,
        intended: impl Future<Output = io::Result<Response>> + Send + 'static,
        fallbacks: Vec<(&str, impl Future<Output = io::Result<Response>>)>,
    ) -> Result<Response, Unavailable> {
        let scope = Arc::new(scope);
        let start = Instant::now();
        let (mut next_start, intended_deadline) = match self.is_silent.load(Relaxed) {
            true => (start, start + HEDGE_DELAY),
            false => (start + HEDGE_DELAY, start + INTENDED_DEADLINE),
        };
        let has_fallbacks = !fallbacks.is_empty();
        let mut intended = Some(self.clone().observe(scope.clone(), intended).boxed());
        let mut unasked = fallbacks.into_iter();
        let mut asked = FuturesUnordered::new();
        let mut candidate: Option<Response> = None;
        let mut reasons = Vec::new();
        loop {
            let now = Instant::now();
            // Checked on every pass: a concurrent request may have been refused meanwhile.
            let refusal = self.refusals().find(&scope, candidate.as_ref());
            let mut wake = start + limit;
            if refusal.is_none() {
                if let Some(response) =
                    candidate.take_if(|_| intended.is_none() || now >= intended_deadline)
                {
                    self.await_late_response(intended);
                    self.log_change(&response);
                    return Ok(response);
                } else if candidate.is_some() {
                    wake = wake.min(intended_deadline);
                } else if now >= next_start
                    && let Some((region, request)) = unasked.next()
                {
                    asked.push(request.map(move |result| (region, result)));
                    next_start = now + HEDGE_DELAY;
                    continue;
                } else if unasked.len() > 0 {
                    wake = wake.min(next_start);
                }
            }
            let is_pending = intended.is_some() || refusal.is_none() && !asked.is_empty();
            if !is_pending || now >= start + limit {
                reasons.extend(is_pending.then(|| format!("timed out after {limit:?}")));
                reasons.extend(refusal.map(|refusal| format!("failover is blocked, {refusal}")));
                self.await_late_response(intended);
                let region = self.region.clone();
                return Err(Unavailable { region, reasons });
            }
            let (region, failure) = tokio::select! {
                biased;
                Some(result) = OptionFuture::from(intended.as_mut()) => match result {
                    Ok(response) if !has_fallbacks || !response.status.is_server_error() => {
                        self.log_change(&response);
                        return Ok(response);
                    }
                    failure => {
                        intended = None;
                        (self.region.as_str(), failure)
                    }
                },
                Some((region, result)) = asked.next(), if candidate.is_none() => match result {
                    Ok(response) if !means_try_next(&response, &scope) => {
                        candidate = Some(response);
                        continue;
                    }
                    failure => (region, failure),
                },
                () = sleep_until(wake) => continue,
            };
            let reason = failure.map_or_else(|error| Some(error.to_string()), |r| r.error_code());
            reasons.extend(reason.map(|reason| format!("{region}: {reason}")));
            next_start = now;
        }
    }

    /// Runs the request to the intended Region and learns from its response.
    async fn observe(
        self: Arc<Self>,
        scope: Arc<Scope>,
        request: impl Future<Output = io::Result<Response>>,
    ) -> io::Result<Response> {
        let sent = self.refusals().sequence();
        let response = request.await?;
        self.is_silent.store(false, Relaxed);
        self.refusals().learn(&scope, sent, &response);
        Ok(response)
    }

    /// Keeps an unanswered request to the intended Region open, so that a refusal is remembered.
    fn await_late_response(&self, request: Option<BoxFuture<'static, io::Result<Response>>>) {
        let Some(request) = request else { return };
        self.is_silent.store(true, Relaxed);
        if let Ok(permit) = self.late_requests.clone().try_acquire_owned() {
            tokio::spawn(timeout(LATE_RESPONSE_TIMEOUT, request).map(move |_| drop(permit)));
        }
    }

    fn log_change(&self, served: &Response) {
        let is_fallback = served.region != self.region;
        if served.status.is_server_error()
            || self.is_failed_over.swap(is_fallback, Relaxed) == is_fallback
        {
            return;
        }
        let region = &self.region;
        match is_fallback {
            true => tracing::warn!(
                region,
                fallback = served.region,
                "unavailable; failing over"
            ),
            false => tracing::warn!(region, "available again"),
        }
    }

    fn refusals(&self) -> MutexGuard<'_, Refusals> {
        self.refusals.lock()
    }
}

/// Returns whether a fallback's response says only that this Region cannot serve the request.
fn means_try_next(response: &Response, scope: &Scope) -> bool {
    match response.error_code().as_deref() {
        Some("NotFoundException" | "AccessDeniedException") => true,
        // The equivalent of NotFound for a ciphertext that may be under a single-Region key.
        Some("InvalidCiphertextException") if scope.has_unknown_key => true,
        _ => response.is_retryable(),
    }
}
