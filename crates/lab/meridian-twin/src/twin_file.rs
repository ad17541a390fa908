//! The one file of a twin: JSON, so that its owner can see what is in it before handing it on.

use kms_failover::{account::Account, traffic::Traffic};
use kms_os::file::replace_private;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{
    fs::File,
    io::{BufReader, Read},
    path::{Path, PathBuf},
};

use crate::{Error, encoding};

const MAX_FILE_BYTES: u64 = 4 << 30;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Twin {
    format: Format,
    pub(crate) account: Account,
    pub(crate) traffic: Traffic,
}

#[derive(Debug, Serialize, Deserialize)]
enum Format {
    #[serde(rename = "meridian-twin-1")]
    V1,
}

impl Twin {
    pub(crate) fn new(account: Account) -> Self {
        Self {
            format: Format::V1,
            account,
            traffic: Traffic::default(),
        }
    }
}

pub(crate) fn load<T: DeserializeOwned>(path: &Path) -> Result<T, Error> {
    let file = File::open(path)
        .and_then(encoding::decode)
        .map_err(Error::file(path))?;
    serde_json::from_reader(BufReader::new(file.take(MAX_FILE_BYTES))).map_err(|source| {
        Error::NoTwin {
            path: path.to_owned(),
            source,
        }
    })
}

/// Whole or not at all, and for its owner alone: it says who may do what.
pub(crate) fn save(path: &Path, value: &impl Serialize) -> Result<(), Error> {
    let bytes = serde_json::to_vec(value).map_err(|error| Error::file(path)(error.into()))?;
    Ok(replace_private(path, &bytes)?)
}

/// Where a command that may be interrupted keeps what it has so far.
pub(crate) fn beside(path: &Path, ending: &str) -> PathBuf {
    path.with_added_extension(ending)
}
