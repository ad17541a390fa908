//! Delivers alerts to standard output or to a webhook.

use bytes::Bytes;
use clap::Args;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use http_body_util::Full;
use kms_audit::escape_json;
use kms_client::{AwsEnvironment, Endpoint, read_text};
use kms_os::{file::read_secret, span::Span};
use serde_json::Value;
use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{
    io::AsyncWriteExt,
    time::{sleep, timeout},
};

use crate::Error;

const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(200);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(10);
const PROXY_VARIABLES: [&str; 6] = [
    "http_proxy",
    "https_proxy",
    "no_proxy",
    "HTTP_PROXY",
    "HTTPS_PROXY",
    "NO_PROXY",
];

#[derive(Debug, Args)]
pub(crate) struct SinkArgs {
    /// POST each alert to this URL instead of printing it.
    #[arg(
        long,
        value_name = "URL",
        env = "MERIDIAN_WEBHOOK",
        hide_env_values = true
    )]
    webhook: Option<String>,
    /// A private file of HTTP headers for the webhook, one `Name: value` per line.
    #[arg(long, value_name = "FILE", requires = "webhook")]
    webhook_headers: Option<PathBuf>,
    /// Trust these certificate authorities (PEM) for the webhook, instead of the system's.
    #[arg(long, value_name = "FILE", requires = "webhook")]
    webhook_ca: Option<String>,
    /// Send an alert again if the webhook has not responded within this time.
    #[arg(long, value_name = "SPAN", default_value = "30s", requires = "webhook")]
    webhook_timeout: Span,
}

pub(crate) enum Sink {
    Stdout,
    Webhook(Box<Webhook>),
}

pub(crate) struct Webhook {
    endpoint: Endpoint,
    headers: HeaderMap,
    timeout: Duration,
}

impl Sink {
    pub(crate) fn open(args: &SinkArgs, environment: &AwsEnvironment) -> Result<Self, Error> {
        let Some(url) = &args.webhook else {
            return Ok(Self::Stdout);
        };
        // Checked here, because the error of `Endpoint` quotes the URL, which may be a secret.
        let uri: Uri = url.parse().map_err(|_| Error::InvalidWebhook)?;
        if !matches!(uri.scheme_str(), Some("http" | "https"))
            || uri
                .authority()
                .is_none_or(|authority| authority.as_str().contains('@'))
        {
            return Err(Error::InvalidWebhook);
        }
        // The CA bundle in the user's AWS configuration is for KMS, not for the webhook.
        let proxies = PROXY_VARIABLES.map(|name| (name, environment.get(name).unwrap_or_default()));
        let ca = args.webhook_ca.as_ref().map(|path| ("AWS_CA_BUNDLE", path));
        let environment = AwsEnvironment::of(proxies).with(ca);
        let headers = args
            .webhook_headers
            .as_deref()
            .map(read_headers)
            .transpose()?;
        Ok(Self::Webhook(Box::new(Webhook {
            endpoint: Endpoint::parse(url, &environment).map_err(Error::WebhookTls)?,
            headers: headers.unwrap_or_default(),
            timeout: Duration::from_millis(args.webhook_timeout.as_ms()),
        })))
    }

    /// Returns when the alert has been written or accepted, however long that takes.
    pub(crate) async fn deliver(&self, alert: &Value) -> Result<(), Error> {
        let line = escape_json(&format!("{alert}\n"));
        match self {
            Self::Stdout => {
                let mut out = tokio::io::stdout();
                out.write_all(line.as_bytes())
                    .await
                    .map_err(Error::Output)?;
                out.flush().await.map_err(Error::Output)
            }
            Self::Webhook(webhook) => {
                webhook.post_until_accepted(line.into()).await;
                Ok(())
            }
        }
    }
}

impl Webhook {
    async fn post_until_accepted(&self, body: Bytes) {
        // This shows the scheme and the host, but not the path.
        let host = &self.endpoint;
        let mut pause = FIRST_RETRY_PAUSE;
        while let Err(error) = self.post(body.clone()).await {
            eprintln!("The webhook at {host} failed: {error}. Retrying in {pause:?}.");
            sleep(pause).await;
            pause = (pause * 2).min(MAX_RETRY_PAUSE);
        }
        if pause > FIRST_RETRY_PAUSE {
            eprintln!("The webhook at {host} accepts alerts again.");
        }
    }

    async fn post(&self, body: Bytes) -> io::Result<()> {
        let mut request = Request::post(self.endpoint.path())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, "meridian-audit-watch")
            .body(Full::new(body))
            .map_err(io::Error::other)?;
        request.headers_mut().extend(self.headers.clone());
        let response = timeout(self.timeout, self.endpoint.exchange(request)).await??;
        let status = response.status();
        // Only the status counts. The body is read so that the connection can be reused.
        let _ = timeout(self.timeout, read_text(response)).await;
        match status.is_success() {
            true => Ok(()),
            false => Err(io::Error::other(format!("HTTP {status}"))),
        }
    }
}

fn read_headers(path: &Path) -> Result<HeaderMap, Error> {
    let mut headers = HeaderMap::new();
    for (text, line) in read_secret(path)?.lines().zip(1..) {
        if text.trim().is_empty() {
            continue;
        }
        let added = text.split_once(':').and_then(|(name, value)| {
            let name: HeaderName = name.trim().parse().ok()?;
            let value: HeaderValue = value.trim().parse().ok()?;
            headers.try_append(name, value).ok()
        });
        added.ok_or_else(|| Error::InvalidHeader {
            path: path.to_owned(),
            line,
        })?;
    }
    Ok(headers)
}
