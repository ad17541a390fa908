//! Why a test cannot be carried out. None of these is a finding about the program.

use kms_client::{CallError, ClientError};
use kms_os::error::FileError;
use meridian_local::user_command::CommandError;
use std::io;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("{0}")]
    Options(String),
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
