use kms_client::ClientError;
use kms_os::{error::FileError, file::PrivateFileError};
use std::{io, path::PathBuf};

/// Why the watcher cannot start or continue.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}:{line}:{column}: {message}", path.display())]
    InvalidRules {
        path: PathBuf,
        line: usize,
        column: usize,
        message: String,
    },
    #[error(
        "the rules would miss events; correct what the warnings name, or watch with \
         --accept-ineffective-rules"
    )]
    IneffectiveRules,
    #[error("another watcher is using `{}`; give each its own --checkpoint", .0.display())]
    CheckpointInUse(PathBuf),
    #[error("cannot resume; restore the checkpoint, or delete it and start with --since")]
    InvalidCheckpoint(#[source] FileError),
    #[error(
        "the webhook must be an https:// or http:// URL without a user name; put credentials in --webhook-headers"
    )]
    InvalidWebhook,
    #[error("{}:{line}: expected an HTTP header, as `Name: value`", path.display())]
    InvalidHeader { path: PathBuf, line: usize },
    #[error("cannot load the webhook's certificate authorities; check --webhook-ca")]
    WebhookTls(#[source] ClientError),
    #[error("--webhook-format pagerduty and --routing-key-file must be given together")]
    RoutingKeyFlag,
    #[error("`{}` must hold only PagerDuty's integration key, of 32 characters", .0.display())]
    InvalidRoutingKey(PathBuf),
    #[error("cannot reach the deployment: {0}")]
    Unreachable(String),
    #[error("the deployment has no Region `{0}`; `meridian region status` lists its Regions")]
    UnknownRegion(String),
    #[error("cannot write an alert to standard output; the next run delivers it")]
    Output(#[source] io::Error),
    #[error("a task that reads a node has failed")]
    Task(#[from] tokio::task::JoinError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Secret(#[from] PrivateFileError),
}
