use kms_archive::{AwsEnvironment, BucketOptions, Location};
use serde::Deserialize;

/// A place for files that are full.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ArchiveConfig {
    /// An existing directory, or `s3://BUCKET/PREFIX`.
    pub to: Location,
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

impl ArchiveConfig {
    /// At a place that needs nothing else.
    pub fn new(to: Location) -> Self {
        Self {
            to,
            s3_endpoint: None,
            s3_region: None,
            aws: AwsEnvironment::default(),
        }
    }

    pub(crate) fn bucket(&self) -> BucketOptions {
        bucket(&self.s3_endpoint, &self.s3_region, &self.aws)
    }
}

/// How a bucket is reached, as two tables of the configuration say it alike.
pub(super) fn bucket(
    endpoint: &Option<String>,
    region: &Option<String>,
    aws: &AwsEnvironment,
) -> BucketOptions {
    BucketOptions {
        endpoint: endpoint.clone(),
        region: region.clone(),
        environment: aws.clone(),
        pauses: None,
    }
}
