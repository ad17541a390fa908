//! What a command can fail with, and what to do then.

use kms_types::{AccountId, Region};
use std::{
    io,
    path::{Path, PathBuf},
};

/// Why a command of `meridian twin` did not end well.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "each variant has its message")]
pub enum Error {
    #[error("cannot use `{}`", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error(
        "`{}` is not a file that `meridian twin read` of this release has written",
        path.display()
    )]
    NoTwin {
        path: PathBuf,
        source: serde_json::Error,
    },
    #[error("`{}` is neither a file of CloudTrail nor the result of the query that `meridian \
         twin policy --athena TABLE` prints", path.display())]
    NoRecords { path: PathBuf, source: io::Error },
    #[error(
        "none of {records} records is a use of a key of account {account} in a Region that \
         was read; if the trail leaves KMS out, try --lookup 24h"
    )]
    NothingRecorded { records: u64, account: AccountId },
    #[error(
        "the records have more than {most} {what}; take those of a shorter time, and leave \
         out --keep-context"
    )]
    TooMany { most: usize, what: &'static str },
    #[error("`{}` exists; name another file with --output", .0.display())]
    Exists(PathBuf),
    #[error("the file has no calls in {0}; `meridian twin calls` adds them")]
    NoCalls(Region),
    #[error("{0} was not read; name it in `meridian twin read --regions`")]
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
    #[error("name another Region than {0} to take over: --to REGION")]
    NoSuccessor(Region),
    #[error("--copy names `{key}`, which is no key that was read in {region}")]
    NoCopyKey {
        key: kms_types::KeyId,
        region: Region,
    },
    #[error("the credentials are of account {found}, and the file is of {wanted}; try --profile")]
    OtherAccount { found: AccountId, wanted: AccountId },
    #[error("`{0}` is not of the partition `aws`, the only one that a twin knows")]
    OtherPartition(String),
    #[error(
        "no credentials; name a --profile, log in with `aws sso login`, or set \
         AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    NoCredentials(#[source] kms_client::ClientError),
    #[error("{action} in {region} has no answer from `{endpoint}`")]
    Unreachable {
        action: String,
        region: Region,
        endpoint: String,
        source: io::Error,
    },
    #[error("{action} in {region} is refused: {code}: {message}")]
    Refused {
        action: String,
        region: Region,
        code: String,
        message: String,
    },
    #[error(
        "reading has stopped, and the same command goes on from here; `meridian twin policy` \
         prints what it must be allowed"
    )]
    Interrupted(#[source] Box<Error>),
    #[error("an answer cannot be understood: {0}")]
    Answer(String),
    #[error("`{}` has a cluster already; name another --data-dir, or delete it by `meridian \
         local down --wipe`", .0.display())]
    ClusterExists(PathBuf),
    #[error("the cluster does not start: {0}")]
    NotStarted(String),
    #[error(
        "the cluster runs, with only a part of the account; delete it by `meridian local \
         down --wipe`"
    )]
    NotBuilt(#[source] Box<Error>),
    #[error("waited a minute in vain for {0}; `meridian local logs` may say why")]
    Late(String),
    #[error("not every call would survive the loss of {0}")]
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
