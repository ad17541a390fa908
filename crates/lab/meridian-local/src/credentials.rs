//! What a local cluster is called with. On its own machine everybody knows the secrets, which open
//! nothing but loopback ports; what comes from elsewhere needs one that was drawn.

use kms_admin::first_keys::RootCredential;
use kms_os::{error::damaged, file::write_private, system::OsEntropy};
use kms_types::AccountId;
use std::{fs, io};

use crate::{
    error::{Error, io_error},
    layout::{Cluster, DataDir},
};

/// The access key id of the first account.
pub const ACCESS_KEY_ID: &str = "test";
/// Its secret, and that of every access key id that nodes know by itself: the number of an account,
/// the name of a service.
pub const SECRET_ACCESS_KEY: &str = meridian_runner::DEVELOPMENT_SECRET;
/// The first account.
pub const ACCOUNT: &str = "000000000000";
pub use meridian_services::SECOND_ACCESS_KEY;
/// The second account.
pub const SECOND_ACCOUNT: &str = "111111111111";

/// Returns the root credential of the first account, or of a twin's account, that works wherever
/// the cluster can be reached from.
pub fn root_credential(dir: &DataDir, cluster: &Cluster) -> Result<RootCredential, Error> {
    match cluster.serving.is_open() {
        true => drawn(dir),
        false => Ok(RootCredential {
            access_key_id: cluster
                .twin_account()
                .unwrap_or_else(|| ACCESS_KEY_ID.to_owned()),
            secret_access_key: SECRET_ACCESS_KEY.to_owned(),
        }),
    }
}

/// Parses the id of an account that clients may use.
pub(crate) fn parse_account(text: &str) -> Result<AccountId, &'static str> {
    match text.parse() {
        Ok(AccountId::SYSTEM) => Err("Meridian reserves this account; choose another"),
        parsed => {
            parsed.map_err(|_| "an account id has 12 digits, as on AWS; in YAML, put it in quotes")
        }
    }
}

/// Drawn once, and kept for as long as the cluster.
fn drawn(dir: &DataDir) -> Result<RootCredential, Error> {
    let path = dir.drawn_credential();
    match fs::read(&path) {
        Ok(text) => Ok(serde_json::from_slice(&text).map_err(damaged(&path))?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let drawn = RootCredential::draw(&mut OsEntropy);
            let text = serde_json::to_vec(&drawn).map_err(damaged(&path))?;
            write_private(&path, &text)?;
            Ok(drawn)
        }
        Err(error) => Err(io_error("read", &path)(error)),
    }
}
