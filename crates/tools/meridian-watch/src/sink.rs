//! Delivers alerts to standard output or to a webhook.

use clap::{Args, ValueEnum};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use kms_client::{AwsEnvironment, Endpoint};
use kms_os::{file::read_secret, span::Span, system::now};
use serde_json::Value;
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::io::AsyncWriteExt;

use crate::{Error, dead_letters, format::AlertFormat, webhook::Webhook};

const ROUTING_KEY_BYTES: usize = 32;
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
    /// The kind of receiver behind the webhook.
    #[arg(
        long,
        value_name = "FORMAT",
        default_value = "eventbridge",
        ignore_case = true,
        requires = "webhook"
    )]
    webhook_format: FormatName,
    /// A private file with the integration key for --webhook-format pagerduty.
    #[arg(long, value_name = "FILE", requires = "webhook")]
    routing_key_file: Option<PathBuf>,
    /// Append alerts that the webhook refuses for good to this file [default: the checkpoint's
    /// name, followed by .dead-letters].
    #[arg(long, value_name = "FILE", requires = "webhook")]
    dead_letters: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
#[value(rename_all = "lower")]
enum FormatName {
    EventBridge,
    Alertmanager,
    Slack,
    PagerDuty,
}

pub(crate) enum Sink {
    Stdout,
    Webhook(Box<Webhook>),
}

impl Sink {
    pub(crate) fn open(
        args: &SinkArgs,
        checkpoint: &Path,
        environment: &AwsEnvironment,
    ) -> Result<Self, Error> {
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
        // A wrong path is reported now, and not with the first refusal.
        args.dead_letters
            .as_deref()
            .map(dead_letters::open)
            .transpose()?;
        let beside_checkpoint = checkpoint.with_added_extension("dead-letters");
        Ok(Self::Webhook(Box::new(Webhook {
            unannounced: 0.into(),
            format: alert_format(args)?,
            dead_letters: args.dead_letters.clone().unwrap_or(beside_checkpoint),
            endpoint: Endpoint::parse(url, &environment).map_err(Error::WebhookTls)?,
            headers: headers.unwrap_or_default(),
            timeout: Duration::from_millis(args.webhook_timeout.as_ms()),
        })))
    }

    /// Returns when the alert has been written or accepted, however long that takes.
    pub(crate) async fn deliver(&self, alert: &Value) -> Result<(), Error> {
        match self {
            Self::Stdout => {
                let line = AlertFormat::EventBridge.body(alert, now());
                let mut out = tokio::io::stdout();
                out.write_all(line.as_bytes())
                    .await
                    .map_err(Error::Output)?;
                out.flush().await.map_err(Error::Output)
            }
            Self::Webhook(webhook) => {
                webhook.deliver(alert).await;
                Ok(())
            }
        }
    }
}

fn alert_format(args: &SinkArgs) -> Result<AlertFormat, Error> {
    match (args.webhook_format, &args.routing_key_file) {
        (FormatName::EventBridge, None) => Ok(AlertFormat::EventBridge),
        (FormatName::Alertmanager, None) => Ok(AlertFormat::Alertmanager),
        (FormatName::Slack, None) => Ok(AlertFormat::Slack),
        (FormatName::PagerDuty, Some(path)) => match read_secret(path)?.trim() {
            key if key.len() == ROUTING_KEY_BYTES => Ok(AlertFormat::PagerDuty {
                routing_key: key.to_owned(),
            }),
            _ => Err(Error::InvalidRoutingKey(path.clone())),
        },
        (FormatName::PagerDuty, None) | (_, Some(_)) => Err(Error::RoutingKeyFlag),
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
            let value = HeaderValue::from_bytes(value.trim().as_bytes()).ok()?;
            headers.try_append(name, value).ok()
        });
        added.ok_or_else(|| Error::InvalidHeader {
            path: path.to_owned(),
            line,
        })?;
    }
    Ok(headers)
}
