//! Sends export requests to a collector, with the retries that OTLP/HTTP specifies [OTLP].

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, header};
use http_body_util::Full;
use kms_client::{AwsEnvironment, ClientError, Endpoint, read_text, retry::PAUSES};
use kms_os::file::{PrivateFileError, read_secret};
use percent_encoding::percent_decode_str;
use serde_json::Value;
use std::{io, time::Duration};
use tokio::time::{sleep, timeout};
use zeroize::Zeroizing;

use crate::config::TracesConfig;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_RETRY_AFTER: Duration = Duration::from_secs(60);
const MAX_HEADERS: usize = 64;

pub(super) struct Collector {
    endpoint: Endpoint,
    headers: HeaderMap,
}

/// Why the collector's settings are unusable. Never contains a header.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SettingsError {
    #[error(transparent)]
    Endpoint(#[from] ClientError),
    #[error(transparent)]
    File(#[from] PrivateFileError),
    #[error("{0} must hold at most {MAX_HEADERS} HTTP headers, each written NAME=VALUE")]
    Headers(&'static str),
}

/// Why an export failed. It omits the response's body, which may quote a credential.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExportError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the collector returned {status}")]
    Status {
        status: StatusCode,
        retry_after: Duration,
    },
}

impl Collector {
    pub(super) fn new(config: &TracesConfig) -> Result<Self, SettingsError> {
        let mut headers = HeaderMap::new();
        if let Some(path) = &config.headers_file {
            let text = Zeroizing::new(read_secret(path)?);
            headers = parse_headers(text.lines(), |value| value.into())
                .ok_or(SettingsError::Headers("[traces] headers_file"))?;
        }
        let overrides = parse_headers(config.headers.0.split(','), |value| {
            percent_decode_str(value).collect()
        });
        headers.extend(overrides.ok_or(SettingsError::Headers("OTEL_EXPORTER_OTLP_HEADERS"))?);
        Ok(Self {
            endpoint: Endpoint::parse(&config.to, &AwsEnvironment::default())?,
            headers,
        })
    }

    pub(super) fn address(&self) -> &str {
        self.endpoint.address()
    }

    /// Exports a batch, and returns how many of its spans the collector rejected.
    pub(super) async fn export(&self, body: Bytes) -> Result<u64, ExportError> {
        let mut pauses = PAUSES.into_iter().skip(1);
        loop {
            let result = timeout(ATTEMPT_TIMEOUT, self.attempt(body.clone())).await;
            let result = result.unwrap_or_else(|elapsed| Err(ExportError::Io(elapsed.into())));
            let requested = result.as_ref().err().and_then(ExportError::retry_after);
            match requested.zip(pauses.next()) {
                Some((requested, pause)) => sleep(requested.max(pause)).await,
                None => return result,
            }
        }
    }

    async fn attempt(&self, body: Bytes) -> Result<u64, ExportError> {
        let path = self.endpoint.path().trim_end_matches('/');
        let mut request = Request::post(format!("{path}/v1/traces"))
            .header(header::HOST, self.endpoint.authority())
            .header(header::CONTENT_TYPE, "application/json")
            .body(Full::new(body))
            .map_err(io::Error::other)?;
        request.headers_mut().extend(self.headers.clone());
        let response = self.endpoint.exchange(request).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(rejected_spans(&read_text(response).await?).unwrap_or(0));
        }
        let seconds = response.headers().get(header::RETRY_AFTER);
        let seconds = seconds.and_then(|value| value.to_str().ok()?.parse().ok());
        let retry_after = Duration::from_secs(seconds.unwrap_or(0)).min(MAX_RETRY_AFTER);
        Err(ExportError::Status {
            status,
            retry_after,
        })
    }
}

impl ExportError {
    /// Returns the minimum pause before another attempt, or `None` if there must be none.
    fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Io(_) => Some(Duration::ZERO),
            Self::Status {
                status,
                retry_after,
            } => matches!(status.as_u16(), 429 | 502..=504).then_some(*retry_after),
        }
    }
}

fn parse_headers<'a>(
    entries: impl Iterator<Item = &'a str>,
    decode: fn(&str) -> Vec<u8>,
) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for entry in entries
        .map(str::trim)
        .filter(|entry| !entry.is_empty() && !entry.starts_with('#'))
    {
        let (name, value) = entry
            .split_once('=')
            .filter(|_| headers.len() < MAX_HEADERS)?;
        let mut value = HeaderValue::try_from(decode(value.trim())).ok()?;
        value.set_sensitive(true);
        headers.insert(HeaderName::try_from(name.trim()).ok()?, value);
    }
    Some(headers)
}

/// Reads the count of a partial success, which JSON may carry as a string or a number.
fn rejected_spans(body: &str) -> Option<u64> {
    let body: Value = serde_json::from_str(body).ok()?;
    let count = body.pointer("/partialSuccess/rejectedSpans")?;
    count.as_u64().or_else(|| count.as_str()?.parse().ok())
}
