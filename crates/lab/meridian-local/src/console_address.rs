//! Where a cluster's console is, and what opens it, as `console.json` remembers both: an address
//! that somebody has kept goes on working.

use kms_os::{error::damaged, file::replace_private};
use serde::{Deserialize, Serialize};
use std::{fs, io};

use crate::{
    error::{Error, io_error},
    layout::{DataDir, loopback},
};

/// A port and its secret.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Address {
    pub(crate) port: u16,
    pub(crate) token: String,
}

impl Address {
    pub(crate) fn load(dir: &DataDir) -> Result<Option<Self>, Error> {
        let path = dir.console_file();
        match fs::read(&path) {
            Ok(text) => Ok(serde_json::from_slice(&text)
                .map(Some)
                .map_err(damaged(&path))?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(io_error("read", &path)(error)),
        }
    }

    pub(crate) fn save(&self, dir: &DataDir) -> Result<(), Error> {
        let path = dir.console_file();
        let text = serde_json::to_vec(self).map_err(damaged(&path))?;
        Ok(replace_private(&path, &text)?)
    }
}

/// What to open in a browser; none for a cluster without a console.
pub fn address(dir: &DataDir) -> Option<String> {
    let Address { port, token } = Address::load(dir).ok()??;
    Some(format!("http://{}/?token={token}", loopback(port)))
}
