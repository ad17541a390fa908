use kms_archive::{AwsEnvironment, BucketOptions, Location};
use serde::Deserialize;
use std::{num::NonZeroU32, path::PathBuf};

use super::archive;

/// Backups that a Region makes by itself (docs/adr/0035-backups.md).
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupConfig {
    /// An existing directory, or `s3://BUCKET/PREFIX`.
    pub to: Location,
    /// Public key files from `meridian backup key`. Each matching private key can decrypt the
    /// backups.
    pub recipients: Vec<PathBuf>,
    /// The interval between full backups, in seconds. Changes in between are backed up
    /// continuously.
    #[serde(default = "hour")]
    pub every_s: u64,
    /// The number of full backups to retain, including the newest. Extra ones after a change of
    /// leader do not count.
    #[serde(default = "two_days")]
    pub keep: NonZeroU32,
    /// Accept a directory on the file system of `data_dir`, which is otherwise an alarm unless the
    /// node listens on loopback. A lost disk then takes its backups.
    #[serde(default)]
    pub allow_same_disk: bool,
    /// Accept a directory that the Region's nodes do not share, which is otherwise an alarm. Each
    /// then has only the times in which its node has led, so a recovery needs all of them.
    #[serde(default)]
    pub allow_unshared: bool,
    /// The endpoint of an S3-compatible service, for example `https://minio.internal:9000`.
    #[serde(default)]
    pub s3_endpoint: Option<String>,
    /// The Region of the bucket.
    #[serde(default)]
    pub s3_region: Option<String>,
    /// Credentials for S3, and what is not said here, from where AWS's own programs read them.
    #[serde(skip)]
    pub aws: AwsEnvironment,
}

fn hour() -> u64 {
    3_600
}

fn two_days() -> NonZeroU32 {
    NonZeroU32::MIN.saturating_add(47)
}

impl BackupConfig {
    /// What is not said otherwise: every hour, for two days.
    pub fn new(to: Location, recipients: Vec<PathBuf>) -> Self {
        Self {
            to,
            recipients,
            every_s: hour(),
            keep: two_days(),
            allow_same_disk: false,
            allow_unshared: false,
            s3_endpoint: None,
            s3_region: None,
            aws: AwsEnvironment::default(),
        }
    }

    /// Returns how the bucket is reached.
    pub fn bucket(&self) -> BucketOptions {
        archive::bucket(&self.s3_endpoint, &self.s3_region, &self.aws)
    }
}
