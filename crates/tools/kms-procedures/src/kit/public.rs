//! `kit.pub`: the public part of a recovery kit, as an order that registers it.

use kms_os::{
    error::{FileError, damaged, io_error},
    file::{read_text_file, replace_private},
};
use kms_region::deployment_orders::claimed_fact;
use kms_state::{DeploymentFact, SignedOrder, TrustRoot};
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The name of the file.
pub const FILE: &str = "kit.pub";

#[derive(Serialize, Deserialize)]
struct PublicKit {
    /// In hex.
    registration: String,
}

/// Reads the file.
pub fn read(path: &Path) -> Result<SignedOrder, FileError> {
    let text = read_text_file(path).map_err(io_error("read", path))?;
    let file: PublicKit = serde_json::from_str(&text).map_err(damaged(path))?;
    let bytes = hex::decode(file.registration).map_err(|_| not_an_order(path))?;
    kms_state::decode(&bytes).map_err(|_| not_an_order(path))
}

/// Writes the file into a directory.
pub fn write(dir: &Path, registration: &SignedOrder) -> Result<(), FileError> {
    let path = dir.join(FILE);
    let registration = hex::encode(kms_state::encode(registration));
    let text = serde_json::to_vec(&PublicKit { registration }).map_err(damaged(&path))?;
    replace_private(&path, &text)
}

/// Returns the content of a registration, without verifying it.
pub fn trust_root(registration: &SignedOrder) -> Option<TrustRoot> {
    match claimed_fact(registration)? {
        DeploymentFact::Trust(root) => Some(*root),
        _ => None,
    }
}

fn not_an_order(path: &Path) -> FileError {
    damaged(path)(<serde_json::Error as serde::de::Error>::custom(
        "`registration` is not an encoded order",
    ))
}
