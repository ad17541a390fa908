//! The files `seed-REGION-ID.json`, from which a later start tells an edit from a client's change.

use kms_os::{
    error::damaged,
    file::{private_dir, replace_private},
};
use kms_types::Region;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::SeedKey;
use crate::{
    error::{Error, io_error},
    layout::DataDir,
};

/// The length of a UUID, and of a multi-Region key's id.
const KEY_ID_CHARS: usize = 36;
pub(super) const ENABLED: &str = "Enabled";
pub(super) const ROTATION: &str = "NextKeyRotation";

/// An entry of the file as it was applied.
#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub(super) struct SeedRecord {
    /// Empty in a legacy record, which stores only `digests`.
    pub account: String,
    /// The id in the file, or else the first alias.
    pub entry: String,
    pub id: String,
    /// The primary's comes first.
    pub regions: Vec<Region>,
    pub aliases: Vec<String>,
    /// Lacks `material` until the key is known to have the entry's.
    #[serde(flatten)]
    pub digests: BTreeMap<String, String>,
}

impl SeedRecord {
    pub(super) fn is_legacy(&self) -> bool {
        self.account.is_empty()
    }

    pub(super) fn file(&self) -> String {
        let region = self.regions.first().map_or("", Region::as_str);
        format!("seed-{region}-{}.json", self.id)
    }

    pub(super) fn regional_aliases(&self) -> impl Iterator<Item = (&Region, &String)> {
        let pairs = |region| self.aliases.iter().map(move |alias| (region, alias));
        self.regions.iter().flat_map(pairs)
    }

    pub(super) fn save(&self, dir: &DataDir) -> Result<(), Error> {
        write(dir, &self.file(), json!(self).to_string().as_bytes())
    }
}

impl SeedKey {
    pub(super) fn is_disabled(&self) -> bool {
        self.is_enabled == Some(false)
    }

    pub(super) fn digests(&self) -> BTreeMap<String, String> {
        let fields = [
            ("material", json!(self.material)),
            ("spec", json!(self.spec)),
            ("usage", json!(self.usage)),
            ("description", json!(self.description)),
            ("policy", json!(self.policy)),
            ("tags", json!(self.tags)),
        ];
        // Only if set, because legacy records lack them. The first holds whether it is disabled.
        let flags = [
            (ENABLED, self.is_enabled.map(|it| !it)),
            (ROTATION, self.rotates.then_some(true)),
        ];
        let flags = flags.map(|(field, value)| Some((field, json!(value?))));
        let all = fields.into_iter().chain(flags.into_iter().flatten());
        all.map(|(field, value)| (field.to_owned(), digest(&value)))
            .collect()
    }
}

pub(super) fn digest(value: &Value) -> String {
    hex::encode(kms_crypto::sha256(&[value.to_string().as_bytes()]))
}

pub(super) fn read_all(dir: &DataDir) -> Result<Vec<SeedRecord>, Error> {
    let mut records = Vec::new();
    for name in names(dir) {
        let path = dir.aws().join(&name);
        let bytes = kms_os::file::read(&path).map_err(io_error("read", &path))?;
        let mut record: SeedRecord = serde_json::from_slice(&bytes).map_err(damaged(&path))?;
        let stem = name.trim_start_matches("seed-").trim_end_matches(".json");
        let parts = stem.split_at_checked(stem.len().saturating_sub(KEY_ID_CHARS));
        if let Some((region, id)) = parts.filter(|_| record.is_legacy()) {
            record.id = id.to_owned();
            record.regions = Vec::from_iter(region.trim_end_matches('-').parse().ok());
        }
        records.push(record);
    }
    Ok(records)
}

/// Copies the records of the applied entries, which belong to the keys of a snapshot.
pub(crate) fn copy_records(from: &DataDir, to: &DataDir) -> Result<(), Error> {
    // The snapshot of an earlier release lacks the directory, although it may have seeded keys.
    let is_stale = |name: &String| from.aws().exists() && !from.aws().join(name).exists();
    for name in names(to).filter(is_stale) {
        remove(to, &name)?;
    }
    private_dir(&to.aws())?;
    for name in names(from) {
        let path = from.aws().join(&name);
        let bytes = kms_os::file::read(&path).map_err(io_error("read", &path))?;
        write(to, &name, &bytes)?;
    }
    Ok(())
}

pub(super) fn remove(dir: &DataDir, name: &str) -> Result<(), Error> {
    let path = dir.aws().join(name);
    std::fs::remove_file(&path).map_err(io_error("remove", &path))?;
    Ok(())
}

fn names(dir: &DataDir) -> impl Iterator<Item = String> {
    let files = std::fs::read_dir(dir.aws()).into_iter().flatten().flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    names.filter(|name| name.starts_with("seed-") && name.ends_with(".json"))
}

fn write(dir: &DataDir, name: &str, record: &[u8]) -> Result<(), Error> {
    let path = dir.aws().join(name);
    // A start or a reset seldom has to wait for this write.
    if !kms_os::file::read(&path).is_ok_and(|stored| **stored == *record) {
        private_dir(&dir.aws())?;
        replace_private(&path, record)?;
    }
    Ok(())
}
