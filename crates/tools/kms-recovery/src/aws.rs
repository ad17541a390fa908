//! What S3 needs to know from outside, where AWS's own programs look for it.

use kms_node::backup::{Archive, ArchiveError, AwsEnvironment, BucketOptions, Location};
use kms_os::system::now;
use std::sync::Arc;

/// Opens a place for backups as the environment says.
pub fn open(location: Location) -> Result<Archive, ArchiveError> {
    open_with(location, BucketOptions::default())
}

/// Opens a place for backups. The environment supplies what `options` leaves open.
pub fn open_with(location: Location, options: BucketOptions) -> Result<Archive, ArchiveError> {
    let options = BucketOptions {
        environment: AwsEnvironment::of_process(),
        ..options
    };
    Archive::open(location, "backup", &options, Arc::new(now))
}
