//! Posts alerts until the receiver accepts them, or refuses them for good.

use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::Full;
use kms_client::{Endpoint, read_text};
use kms_os::{error::explain, system::now, table::escape_text};
use kms_types::Timestamp;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::{
    cmp::Reverse,
    io,
    path::PathBuf,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::{Duration, UNIX_EPOCH},
};
use tokio::time::{sleep, timeout};

use crate::{
    dead_letters,
    envelope::{StatusAlert, text_at},
    format::{AlertFormat, shortened, summary},
};

const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(200);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(10);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(15 * 60);
const MAX_EXPLANATION_BYTES: usize = 500;
/// Shorter parts of a URL or a header also occur in ordinary words.
const MIN_SECRET_BYTES: usize = 4;
/// These concern one alert. Others, such as 401 and 404, concern the webhook, so that every alert
/// can still be delivered once it is repaired.
const PERMANENT_REFUSALS: [StatusCode; 3] = [
    StatusCode::BAD_REQUEST,
    StatusCode::PAYLOAD_TOO_LARGE,
    StatusCode::UNPROCESSABLE_ENTITY,
];
/// These concern one alert only if the receiver accepts others, as a firewall that reads them does.
const DOUBTFUL_REFUSALS: [StatusCode; 3] = [
    StatusCode::FORBIDDEN,
    StatusCode::NOT_ACCEPTABLE,
    StatusCode::CONFLICT,
];
/// The pause that follows the fifth attempt is longer than this.
const DOUBT_ENDS_AT: Duration = Duration::from_secs(3);
const MAX_UNANNOUNCED: usize = 20;

pub(crate) struct Webhook {
    /// The alerts that were refused since the receiver last accepted anything.
    pub(crate) unannounced: AtomicUsize,
    pub(crate) endpoint: Endpoint,
    pub(crate) headers: HeaderMap,
    pub(crate) timeout: Duration,
    pub(crate) format: AlertFormat,
    pub(crate) dead_letters: PathBuf,
}

enum PostOutcome {
    Accepted,
    Refused(StatusCode, String),
    Failed(String, Option<Duration>),
}

impl Webhook {
    /// Returns when the alert is accepted or in the dead-letter file.
    pub(crate) async fn deliver(&self, alert: &Value) {
        // This shows the scheme and the host, but not the path.
        let host = &self.endpoint;
        let id = text_at(alert, "/id");
        while let Err((status, reason)) = self.post_with_retries(alert).await {
            kms_os::say_err!("The webhook at {host} refused alert {id}: {reason}.");
            // Otherwise a caller could hide a request by making its alert too large.
            let text = format!("alert {id} is in the dead-letter file ({})", summary(alert));
            let notice = StatusAlert::Refused(&text).event(text_at(alert, "/region"), None);
            let is_announced = self.post_with_retries(&notice).await.is_ok();
            if DOUBTFUL_REFUSALS.contains(&status) {
                if !is_announced {
                    continue;
                }
                // The webhook may have been repaired between the two requests.
                if self.post_with_retries(alert).await.is_ok() {
                    break;
                }
            } else if !is_announced {
                kms_os::say_err!(
                    "The webhook also refused a short notice; check --webhook-format."
                );
                if self.unannounced.fetch_add(1, Relaxed) >= MAX_UNANNOUNCED {
                    kms_os::say_err!(
                        "It refuses every alert, so they now wait. Retrying in {MAX_RETRY_PAUSE:?}."
                    );
                    sleep(MAX_RETRY_PAUSE).await;
                    continue;
                }
            }
            while let Err(error) = dead_letters::append(&self.dead_letters, alert, &reason) {
                kms_os::say_err!("Retrying in {MAX_RETRY_PAUSE:?}: {}.", explain(&error));
                sleep(MAX_RETRY_PAUSE).await;
            }
            kms_os::say_err!("The alert is in `{}`.", self.dead_letters.display());
            break;
        }
    }

    /// Fails only with the status and the reason of a refusal.
    async fn post_with_retries(&self, alert: &Value) -> Result<(), (StatusCode, String)> {
        let host = &self.endpoint;
        let mut backoff = FIRST_RETRY_PAUSE;
        loop {
            let (reason, requested) = match self.post(alert).await {
                Ok(PostOutcome::Accepted) => break,
                Ok(PostOutcome::Refused(status, reason))
                    if DOUBTFUL_REFUSALS.contains(&status) && backoff < DOUBT_ENDS_AT =>
                {
                    (reason, None)
                }
                Ok(PostOutcome::Refused(status, reason)) => return Err((status, reason)),
                Ok(PostOutcome::Failed(reason, requested)) => (reason, requested),
                Err(error) => (error.to_string(), None),
            };
            let pause = backoff.max(requested.unwrap_or_default());
            kms_os::say_err!("The webhook at {host} failed: {reason}. Retrying in {pause:?}.");
            sleep(pause).await;
            backoff = (backoff * 2).min(MAX_RETRY_PAUSE);
        }
        self.unannounced.store(0, Relaxed);
        if backoff > FIRST_RETRY_PAUSE {
            kms_os::say_err!("The webhook at {host} accepts alerts again.");
        }
        Ok(())
    }

    async fn post(&self, alert: &Value) -> io::Result<PostOutcome> {
        let mut request = Request::post(self.endpoint.path())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, "meridian-audit-watch")
            .body(Full::from(self.format.body(alert, now())))
            .map_err(io::Error::other)?;
        request.headers_mut().extend(self.headers.clone());
        let response = timeout(self.timeout, self.endpoint.exchange(request)).await??;
        let status = response.status();
        let requested = response.headers().get(header::RETRY_AFTER);
        let requested = requested.and_then(|value| retry_after(value.to_str().ok()?, now()));
        // Also read after a success, so that the connection can be reused.
        let reason = match timeout(self.timeout, read_text(response)).await {
            _ if status.is_success() => return Ok(PostOutcome::Accepted),
            Ok(Ok(text)) if !text.trim().is_empty() => {
                format!("HTTP {status}: {}", self.redact(text))
            }
            _ => format!("HTTP {status}"),
        };
        Ok(
            match [PERMANENT_REFUSALS, DOUBTFUL_REFUSALS]
                .as_flattened()
                .contains(&status)
                && requested.is_none()
            {
                true => PostOutcome::Refused(status, reason),
                false => PostOutcome::Failed(reason, requested),
            },
        )
    }

    /// Error pages often quote the request's path or headers, which may be secrets.
    fn redact(&self, mut text: String) -> String {
        let path = self.endpoint.path().trim_end_matches("/api/v2/alerts");
        let decoded = percent_decode_str(path).decode_utf8_lossy();
        let mut sources = vec![path, &decoded];
        sources.extend(
            self.headers
                .values()
                .filter_map(|value| str::from_utf8(value.as_bytes()).ok()),
        );
        if let AlertFormat::PagerDuty { routing_key } = &self.format {
            sources.push(routing_key);
        }
        // Letters and digits stay the same however the receiver escapes its quotation.
        let words = sources
            .iter()
            .flat_map(|source| source.split(|c: char| !c.is_alphanumeric()));
        let mut secrets: Vec<_> = words.chain(sources.iter().copied()).collect();
        secrets.retain(|secret| secret.len() >= MIN_SECRET_BYTES);
        secrets.sort_by_key(|secret| Reverse(secret.len()));
        for secret in secrets {
            text = text.replace(secret, "***");
        }
        escape_text(shortened(text, MAX_EXPLANATION_BYTES).trim())
    }
}

/// Parses a number of seconds or an HTTP date.
fn retry_after(value: &str, now: Timestamp) -> Option<Duration> {
    let pause = value.parse().ok().map(Duration::from_secs).or_else(|| {
        let time = httpdate::parse_http_date(value)
            .ok()?
            .duration_since(UNIX_EPOCH)
            .ok()?;
        Some(time.saturating_sub(Duration::from_millis(now.as_millis())))
    })?;
    Some(pause.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_and_has_a_limit() {
        for (value, seconds) in [
            ("30", Some(30)),
            ("99999999999", Some(900)),
            ("Thu, 01 Jan 1970 00:01:40 GMT", Some(40)),
            ("Thu, 01 Jan 1970 00:00:01 GMT", Some(0)),
            ("soon", None),
        ] {
            let pause = retry_after(value, Timestamp::from_millis(60_000));
            assert_eq!(pause, seconds.map(Duration::from_secs), "{value}");
        }
    }
}
