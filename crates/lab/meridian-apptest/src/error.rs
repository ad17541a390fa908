//! Why a test cannot be carried out. None of these is a finding about the program.

use kms_client::{CallError, ClientError};
use kms_os::error::FileError;
use kms_types::Region;
use meridian_runner::CommandError;
use std::{io, path::PathBuf};

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// The emulator of `--drop-in` failed.
    #[error("cannot reset the emulator")]
    Emulator(#[from] meridian_services::Error),
    #[error("{0}")]
    Options(String),
    #[error("{0}")]
    Stopped(String),
    /// The test starts again with them.
    #[error("the program calls further Regions")]
    MoreRegions(Vec<Region>),
    /// The test starts again without one.
    #[error("an overlay cannot be used: {0}")]
    NoOverlay(String),
    #[error(
        "`{}` has more than 100,000 files or 1 GiB, which is too much to copy; name a smaller \
         --state, run the test from a smaller directory, or pass --in-place",
        .0.display()
    )]
    TooLarge(PathBuf),
    #[error("cannot listen on port {0}; choose another --port")]
    Listen(u16, #[source] io::Error),
    #[error("timed out waiting until {0}")]
    TimedOut(&'static str),
    #[error(transparent)]
    Cluster(Box<meridian_local::error::Error>),
    #[error(transparent)]
    Call(Box<CallError>),
    #[error("{0} returned no ARN")]
    NoArn(&'static str),
    #[error(transparent)]
    Command(#[from] CommandError),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    System(io::Error),
}

impl From<meridian_local::error::Error> for Error {
    fn from(error: meridian_local::error::Error) -> Self {
        Self::Cluster(Box::new(error))
    }
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        Self::Call(Box::new(error))
    }
}
