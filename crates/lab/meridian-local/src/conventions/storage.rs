//! Chooses the directory in which the keys outlast a start, by the variables of both emulators.

use std::{
    io,
    path::{Path, PathBuf},
};

use super::variables::{Variables, parse_switch};
use crate::error::SpecError;

pub(super) const PERSIST_VARIABLE: &str = "MERIDIAN_PERSIST";
pub(super) const VOLUME: &str = "/var/lib/localstack";
/// Where LocalStack had its volume before 1.0.
const OLD_VOLUME: &str = "/tmp/localstack";
/// The database of local-kms, and LocalStack's saved KMS.
const FOREIGN_KEYS: [&str; 2] = ["CURRENT", "state/kms"];

/// Fails if the variables ask to keep more than Meridian can, unless the user has chosen.
pub(super) fn directory(
    variables: &Variables<'_>,
    starts_emulator: bool,
    exists: impl Fn(&Path) -> io::Result<bool>,
    is_in_use: impl Fn(&Path) -> bool,
) -> Result<Option<PathBuf>, SpecError> {
    if variables.has(&[PERSIST_VARIABLE]) {
        return variables.parse(&[PERSIST_VARIABLE], "", parse_directory);
    }
    let path = |text: &str| parse_directory(text).ok()?;
    let is_on = variables.find(&["PERSISTENCE"], |it| parse_switch(it).ok()) == Some(true);
    // Projects have moved their volume to the new place, and kept the old variable.
    let has_moved = |it: &Path| {
        it.starts_with(OLD_VOLUME) && !is_in_use(OLD_VOLUME.as_ref()) && is_in_use(VOLUME.as_ref())
    };
    let local_kms = variables.find(&["KMS_DATA_PATH", "DATA_PATH"], path);
    // The switch names no directory, and only a mounted one outlasts the container.
    let volumes = [
        Some(VOLUME.into()),
        Some(OLD_VOLUME.into()),
        local_kms.clone(),
    ];
    let mounted = volumes
        .into_iter()
        .flatten()
        .find(|it: &PathBuf| is_in_use(it));
    let localstack = match variables.find(&["DATA_DIR"], path) {
        Some(named) if has_moved(&named) => Some(("DATA_DIR", VOLUME.into())),
        Some(named) => Some(("DATA_DIR", named)),
        None => is_on.then(|| ("PERSISTENCE", mounted.unwrap_or(VOLUME.into()))),
    };
    let chosen = match localstack {
        Some((name, directory)) if starts_emulator => {
            let why = "it also asks to keep the data of the other services, which each start loses";
            return Err(refusal(name, &directory, why));
        }
        Some(chosen) => Some(chosen),
        None => local_kms.map(|it| ("KMS_DATA_PATH", it)),
    };
    chosen
        .map(|(name, directory)| without_foreign_keys(name, directory, exists))
        .transpose()
}

/// Refuses the first start on an emulator's keys, which the project expects to find again.
pub(super) fn without_foreign_keys(
    name: &'static str,
    directory: PathBuf,
    exists: impl Fn(&Path) -> io::Result<bool>,
) -> Result<PathBuf, SpecError> {
    // Opening a directory that cannot be examined fails later, with the reason.
    let has = |entry: &str| exists(&directory.join(entry)).unwrap_or(false);
    match FOREIGN_KEYS.into_iter().any(has) && !has("meridian") {
        true => Err(refusal(
            name,
            &directory,
            "the directory has an emulator's keys, which Meridian cannot read",
        )),
        false => Ok(directory),
    }
}

pub(crate) fn unwritable_volume(directory: &Path) -> SpecError {
    refusal(
        "KMS_DATA_PATH",
        directory,
        "this user cannot write to the mount",
    )
}

pub(super) fn refusal(name: &'static str, directory: &Path, why: &str) -> SpecError {
    let shown = directory.display();
    SpecError::Variable {
        name,
        value: if name == "PERSISTENCE" {
            "1".into()
        } else {
            shown.to_string()
        },
        reason: format!(
            "{why}; set {PERSIST_VARIABLE}={shown} to keep only Meridian's keys and IAM, or \
             {PERSIST_VARIABLE}=0 to keep nothing"
        ),
    }
}

/// `PERSISTENCE=1` suggests a switch, but a directory named `1` would vanish with its container.
fn parse_directory(text: &str) -> Result<Option<PathBuf>, &'static str> {
    match parse_switch(text) {
        Ok(true) => Err("name a directory, such as a volume at /var/lib/localstack"),
        Ok(false) => Ok(None),
        Err(_) => Ok(Some(text.into())),
    }
}
