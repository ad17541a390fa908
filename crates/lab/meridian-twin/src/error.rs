//! What a command can fail with, and what to do then.

use kms_failover::judge::UnreadRegion;
use kms_types::{AccountId, Region};
use std::{
    io,
    path::{Path, PathBuf},
};

/// Why a command of `meridian twin` did not end well.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot access `{}`", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(
        "`{}` is not a valid twin file; create one with `meridian twin read`",
        path.display()
    )]
    NoTwin {
        path: PathBuf,
        source: serde_json::Error,
    },
    #[error("cannot read CloudTrail records from `{}`", path.display())]
    NoRecords { path: PathBuf, source: io::Error },
    #[error(
        "none of the {records} records uses a key of account {account} in a Region that was read; \
         if the trail excludes KMS events, try --lookup 24h"
    )]
    NothingRecorded { records: u64, account: AccountId },
    #[error(
        "the records exceed the limit of {most} {what}; load a shorter period, and omit \
         --keep-context"
    )]
    TooMany { most: usize, what: &'static str },
    #[error("`{}` already exists; choose another file with --output", .0.display())]
    Exists(PathBuf),
    #[error("the twin file has no calls in {0}; load them with `meridian twin calls`")]
    NoCalls(Region),
    #[error("{0} was not read; add it to `meridian twin read --regions`")]
    NotRead(Region),
    #[error(
        "nothing can be judged, because {region} could not be read ({reason}); repeat \
         `meridian twin read`"
    )]
    RegionUnread { region: Region, reason: String },
    #[error("no Region could be read: {0}")]
    NoRegionRead(String),
    #[error("no endpoint is known for {0}; add --endpoint {0}=URL")]
    NoEndpoint(Region),
    #[error("choose a failover Region other than {0} with --to REGION")]
    NoSuccessor(Region),
    #[error("the key `{key}` given to --copy is not among the keys read in {region}")]
    NoCopyKey {
        key: kms_types::KeyId,
        region: Region,
    },
    #[error(
        "the credentials belong to account {found}, but the twin file is for account {wanted}; \
         choose others with --profile"
    )]
    OtherAccount { found: AccountId, wanted: AccountId },
    #[error("`{0}` is not supported, because it is outside the `aws` partition")]
    OtherPartition(String),
    #[error(
        "no credentials found; pass --profile, log in with `aws sso login`, or set \
         AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    NoCredentials(#[source] kms_client::ClientError),
    #[error("{action} in {region} got no response from `{endpoint}`")]
    Unreachable {
        action: String,
        region: Region,
        endpoint: String,
        source: io::Error,
    },
    #[error("{action} in {region} failed: {code}: {message}")]
    Refused {
        action: String,
        region: Region,
        code: String,
        message: String,
    },
    #[error(
        "reading was interrupted; run the same command again to resume (`meridian twin policy` \
         prints the required permissions)"
    )]
    Interrupted(#[source] Box<Error>),
    #[error("invalid response: {0}")]
    Answer(String),
    #[error("`{}` already contains a cluster; choose another --data-dir, or delete it with \
         `meridian local down --wipe`", .0.display())]
    ClusterExists(PathBuf),
    #[error("cannot start the cluster: {0}")]
    NotStarted(String),
    #[error(
        "the cluster is running, but only part of the account was created; delete it with \
         `meridian local down --wipe`"
    )]
    NotBuilt(#[source] Box<Error>),
    #[error("timed out after a minute waiting for {0}; check `meridian local logs`")]
    Late(String),
    #[error("some calls would fail if {0} were lost")]
    Findings(Region),
    #[error("no call could be judged; the report says why")]
    NothingJudged,
    #[error(
        "the verdict is inconclusive; resolve what the report lists as skipped, not judged or not \
         checked, or accept it with {0}"
    )]
    Inconclusive(String),
    #[error(transparent)]
    Client(#[from] kms_client::ClientError),
    #[error(transparent)]
    Local(Box<meridian_local::error::Error>),
}

impl Error {
    pub(crate) fn file(path: &Path) -> impl Fn(io::Error) -> Self {
        move |source| Self::File {
            path: path.to_owned(),
            source,
        }
    }

    /// Returns `true` if other services and Regions may still be read after this error.
    pub(crate) fn is_of_one_service(&self) -> bool {
        match self {
            Self::Refused { code, .. } => !code.contains("Expired"),
            Self::Unreachable { .. } | Self::Answer(_) | Self::NoEndpoint(_) => true,
            _ => false,
        }
    }

    /// Returns `true` if the endpoint lacks the operation, or its whole service.
    pub(crate) fn is_unsupported(&self) -> bool {
        matches!(self.code(), "UnknownOperationException" | "InvalidAction")
            || matches!(self, Self::Refused { message, .. } if message.contains("correct service"))
    }

    /// AWS's code of a refusal, and nothing for other errors.
    pub(crate) fn code(&self) -> &str {
        match self {
            Self::Refused { code, .. } => code,
            _ => "",
        }
    }
}

impl From<meridian_local::error::Error> for Error {
    fn from(error: meridian_local::error::Error) -> Self {
        Self::Local(Box::new(error))
    }
}

impl From<UnreadRegion> for Error {
    fn from(error: UnreadRegion) -> Self {
        match error {
            UnreadRegion::Absent(region) => Self::NotRead(region),
            UnreadRegion::Failed { region, reason } => Self::RegionUnread { region, reason },
        }
    }
}

impl From<kms_types::ParseError> for Error {
    fn from(error: kms_types::ParseError) -> Self {
        Self::Answer(error.to_string())
    }
}

impl From<kms_os::error::FileError> for Error {
    fn from(error: kms_os::error::FileError) -> Self {
        meridian_local::error::Error::from(error).into()
    }
}
