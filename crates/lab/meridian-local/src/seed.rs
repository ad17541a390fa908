//! Keys that a cluster is to begin with, from a file: with the ids, aliases and materials that
//! recorded fixtures name.

mod apply;
mod entries;
mod execute;
mod ignored;
mod local_kms;
mod observe;
mod observed;
mod plan;
mod problem;
mod record;
mod seeder;

use kms_config::policy_document;
use kms_os::{file::read_text_file, table::escape_text};
use kms_types::Region;
pub use meridian_services::fixing_tags::ID_TAG;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use crate::{
    conventions::key_ids::fixed_id,
    error::{Error, SeedError, io_error},
};
pub(crate) use record::copy_records;

/// What the file says.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Seed {
    /// The entries.
    #[serde(default, rename = "key")]
    pub keys: Vec<SeedKey>,
    #[serde(skip)]
    path: PathBuf,
    #[serde(skip)]
    is_local_kms: bool,
    #[serde(skip)]
    warnings: Vec<String>,
}

/// One key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeedKey {
    /// Its id, a UUID; drawn without it.
    pub id: Option<String>,
    /// Where it is made; in the cluster's first Region unless named.
    pub region: Option<Region>,
    /// The aliases that lead to it.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Its material in base64: 32 bytes for a symmetric key.
    pub material: Option<String>,
    /// `KeySpec`.
    pub spec: Option<String>,
    /// `KeyUsage`.
    pub usage: Option<String>,
    /// `Description`.
    pub description: Option<String>,
    /// The key policy as JSON text.
    pub policy: Option<String>,
    /// Its tags.
    #[serde(default)]
    pub tags: BTreeMap<String, String>,
    /// Other Regions that get a replica; makes it a multi-Region key.
    #[serde(default)]
    pub replicas: Vec<Region>,
    /// Whether its origin is EXTERNAL.
    #[serde(skip)]
    is_external: bool,
    /// Whether automatic rotation is enabled.
    #[serde(skip)]
    rotates: bool,
    #[serde(skip)]
    is_enabled: Option<bool>,
}

impl SeedKey {
    /// Returns the id, or else the first alias.
    fn name(&self) -> Option<String> {
        let id = self.id.as_deref().map(str::to_lowercase);
        id.or_else(|| self.aliases.first().cloned())
    }
}

impl Seed {
    /// Reads a file in TOML, or in the YAML of local-kms.
    pub fn read(path: &Path) -> Result<Self, Error> {
        Self::read_as(path, false)
    }

    /// Like [`Self::read`], but accepts what local-kms does, such as a word as a key's id.
    pub(crate) fn read_for_emulator(path: &Path) -> Result<Self, Error> {
        let mut seed = Self::read_as(path, true)?;
        for id in seed.keys.iter_mut().filter_map(|it| it.id.as_mut()) {
            *id = fixed_id(id).to_string();
        }
        Ok(seed)
    }

    fn read_as(path: &Path, is_lenient: bool) -> Result<Self, Error> {
        let text = read_text_file(path).map_err(io_error("read", path))?;
        // TOML comes first, because such a file may have any name.
        let seed = match kms_config::parse_toml(&text) {
            Err(_) if local_kms::is_yaml(path, &text) => {
                local_kms::parse(&text, is_lenient).map_err(|it| it.to_string())
            }
            toml => toml.map_err(|it| it.to_string()),
        };
        let odd_space = ignored::odd_space(&text);
        let mut seed: Self = seed.map_err(|reason| SeedError::File {
            path: path.to_owned(),
            text: Vec::from_iter([reason].into_iter().chain(odd_space.clone())).join("; "),
        })?;
        seed.path = path.to_owned();
        for policy in seed.keys.iter_mut().filter_map(|it| it.policy.as_mut()) {
            *policy = policy_document(policy);
        }
        if seed.keys.is_empty() {
            seed.warnings.push("the file has no keys".to_owned());
        }
        if !seed.warnings.is_empty() {
            seed.warnings.extend(odd_space);
        }
        for warning in &mut seed.warnings {
            *warning = format!("`{}`: {warning}", escape_text(&path.to_string_lossy()));
        }
        Ok(seed)
    }

    /// Prints what the file has that will not take effect.
    pub fn warn(&self) {
        for warning in &self.warnings {
            kms_os::say_err!("meridian: warning: {warning}");
        }
    }

    /// Puts the keys of a local-kms seed, which cannot name a Region, into the program's own.
    #[must_use]
    pub fn for_program_in(self, region: Option<&Region>) -> Self {
        match region.filter(|_| self.is_local_kms) {
            Some(region) => self.with_default_region(region),
            None => self,
        }
    }

    /// Puts the keys that name no Region into this one.
    pub(crate) fn with_default_region(mut self, region: &Region) -> Self {
        for key in &mut self.keys {
            key.region.get_or_insert_with(|| region.clone());
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_file_becomes_requests() {
        let text = r#"
            [[key]]
            id = "1234abcd-12ab-34cd-56ef-1234567890ab"
            aliases = ["alias/app"]
            spec = "HMAC_256"
            usage = "GENERATE_VERIFY_MAC"
            tags = { team = "ledger" }
        "#;
        let seed: Seed = kms_config::parse_toml(text).unwrap();
        let expected = json!({
            "KeySpec": "HMAC_256",
            "KeyUsage": "GENERATE_VERIFY_MAC",
            "MultiRegion": false,
            "Tags": [
                { "TagKey": "_custom_id_", "TagValue": "1234abcd-12ab-34cd-56ef-1234567890ab" },
                { "TagKey": "team", "TagValue": "ledger" },
            ],
        });
        assert_eq!(seed.keys[0].request(), expected);
        assert!(kms_config::parse_toml::<Seed>("[[key]]\nregoin = \"x\"").is_err());
    }
}
