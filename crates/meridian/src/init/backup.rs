//! The `[backup]` table that `init` writes.

use clap::{ArgGroup, Args, value_parser};
use kms_admin::access::BACKUP_RECIPIENT;
use kms_node::backup::Location;
use serde::Serialize;
use std::num::NonZeroU32;

/// Flags of `init` about continuous backups. The fields are named as in the table.
#[derive(Debug, Args, Serialize)]
#[command(group = ArgGroup::new("backups").required(true).args(["to", "no_backups"]))]
pub(super) struct BackupArgs {
    /// Back up each data Region continuously, to s3://BUCKET/PREFIX or to the absolute path of a
    /// directory that must exist on the nodes. The systemd unit can write to /var/backups/meridian.
    #[arg(long = "backup-to", value_name = "DIR|S3", value_parser = location)]
    to: Option<String>,
    /// Accept that lost disks lose every key.
    #[arg(long)]
    #[serde(skip)]
    pub(super) no_backups: bool,
    /// Seconds between full backups [default: 3600].
    #[arg(long = "backup-every-s", value_name = "SECONDS", requires = "to")]
    #[arg(value_parser = value_parser!(u64).range(1..=604_800))]
    every_s: Option<u64>,
    /// How many full backups to keep [default: 48].
    #[arg(long = "backup-keep", value_name = "N", requires = "to")]
    keep: Option<NonZeroU32>,
    /// The URL of an S3-compatible store.
    #[arg(long = "backup-s3-endpoint", value_name = "URL", requires = "to")]
    s3_endpoint: Option<String>,
    /// The Region of the bucket.
    #[arg(long = "backup-s3-region", value_name = "REGION", requires = "to")]
    s3_region: Option<String>,
}

#[derive(Serialize)]
pub(super) struct BackupTable<'a> {
    #[serde(flatten)]
    settings: &'a BackupArgs,
    recipients: [&'static str; 1],
}

impl BackupArgs {
    pub(super) fn check(&self) -> Result<(), String> {
        let is_bucket = self.to.as_ref().is_some_and(|to| to.starts_with("s3://"));
        match self.s3_endpoint.as_ref().or(self.s3_region.as_ref()) {
            Some(_) if !is_bucket => {
                Err("the --backup-s3 options need --backup-to s3://...".into())
            }
            _ => Ok(()),
        }
    }

    pub(super) fn directory(&self) -> Option<&str> {
        self.to.as_deref().filter(|to| !to.starts_with("s3://"))
    }

    /// Returns `None` unless backups were requested.
    pub(super) fn table(&self) -> Option<BackupTable<'_>> {
        self.to.is_some().then_some(BackupTable {
            settings: self,
            recipients: [BACKUP_RECIPIENT],
        })
    }
}

fn location(text: &str) -> Result<String, String> {
    match text
        .parse::<Location>()
        .map_err(|error| error.to_string())?
    {
        // It would be inside the configuration directory, which may be read-only.
        Location::Folder(path) if path.is_relative() => {
            Err("write an absolute path or s3://BUCKET/PREFIX".into())
        }
        _ => Ok(text.to_owned()),
    }
}
