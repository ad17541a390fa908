//! Decides which findings fail a test: by their impact, their name, or a file of accepted ones.

use clap::ValueEnum;
use kms_client::{CallError, KeyDescription};
use kms_os::{
    error::{FileError, io_error},
    file::{read_text_file, write_output},
};
use kms_types::{AccountId, Region};
use meridian_local::{credentials::SECRET_ACCESS_KEY, seed::Seed};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::{cell::Cell, collections::BTreeMap, io, path::Path};
use wildmatch::WildMatch;

use crate::{
    keys::Keys,
    trace::Call,
    weakness::{Impact, Observation, Weakness},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Severity {
    Failure,
    Waived,
    Note,
}

pub(crate) struct FindingPolicy {
    pub(crate) fail_on: Impact,
    /// Set by the user, or once the program turns out to use several Regions.
    pub(crate) must_fail_over: Cell<bool>,
    pub(crate) waived: Vec<Weakness>,
    pub(crate) accepted: AcceptedFile,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AcceptedFile {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) finding: Vec<AcceptedFinding>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AcceptedFinding {
    pub(crate) name: String,
    /// A pattern for [`KeyLabels::call_id`], or for the call as the report prints it.
    pub(crate) call: String,
    #[serde(default)]
    pub(crate) reason: String,
}

/// Names for the ids of keys, which differ from test to test.
#[derive(Clone, Default)]
pub(crate) struct KeyLabels(BTreeMap<String, String>);

impl FindingPolicy {
    pub(crate) fn impact(&self, weakness: Weakness) -> Impact {
        match self.must_fail_over.get() && weakness.is_about_failover() {
            true => Impact::Failure,
            false => weakness.impact(),
        }
    }

    pub(crate) fn severity(&self, found: &Observation, labels: &KeyLabels) -> Severity {
        let weakness = found.weakness;
        let is_waived = |(name, call_id): &(Weakness, String)| {
            let mut accepted = self.accepted.finding.iter();
            self.waived.contains(name) || accepted.any(|entry| entry.covers(*name, call_id))
        };
        if labels.names_of(found).iter().any(is_waived) {
            Severity::Waived
        } else if weakness.impact() <= self.fail_on
            || self.must_fail_over.get() && weakness.is_about_failover()
        {
            Severity::Failure
        } else {
            Severity::Note
        }
    }

    pub(crate) fn fails(&self, found: &Observation, labels: &KeyLabels) -> bool {
        self.severity(found, labels) == Severity::Failure
    }
}

impl AcceptedFinding {
    pub(crate) fn covers(&self, weakness: Weakness, call_id: &str) -> bool {
        self.is_for(weakness)
            && WildMatch::new_case_insensitive(&without_region(&self.call)).matches(call_id)
    }

    pub(crate) fn is_for(&self, weakness: Weakness) -> bool {
        self.name.eq_ignore_ascii_case(&weakness.to_string())
    }
}

impl AcceptedFile {
    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let text = read_text_file(path).map_err(|error| error.to_string())?;
        let file: Self = kms_config::parse_toml(&text).map_err(|error| error.to_string())?;
        match file
            .finding
            .iter()
            .find(|it| Weakness::from_str(&it.name, true).is_err())
        {
            Some(unknown) => Err(format!("`{}` is not the name of a weakness", unknown.name)),
            None => Ok(file),
        }
    }

    /// Adds these findings to the end of a file, which keeps its comments.
    pub(crate) fn append_to(&self, path: &Path) -> Result<(), FileError> {
        let append = || {
            let earlier = if path.exists() {
                read_text_file(path)?
            } else {
                Default::default()
            };
            let added = toml::to_string(self).map_err(io::Error::other)?;
            let text = format!("{}\n\n{added}", earlier.trim_end());
            // An inline array cannot be continued.
            kms_config::parse_toml::<Self>(&text).map_err(io::Error::other)?;
            write_output(path, format!("{}\n", text.trim()).as_bytes())
        };
        append().map_err(io_error("add to", path))
    }
}

impl KeyLabels {
    pub(crate) fn add_setup(&mut self, calls: &[Call]) {
        let created = calls.iter().filter(|call| call.operation == "CreateKey");
        for (number, id) in (1..).zip(created.filter_map(|call| call.created.clone())) {
            self.0.insert(id, format!("key {number} of the setup"));
        }
    }

    pub(crate) async fn add_seed(
        &mut self,
        seed: &Seed,
        keys: &Keys,
        regions: &[Region],
        account: AccountId,
    ) -> Result<(), CallError> {
        for key in &seed.keys {
            let name = key.aliases.first().or(key.id.as_ref());
            let Some((name, region)) = name.zip(key.region.as_ref().or(regions.first())) else {
                continue;
            };
            let root = keys.client(region, [&account.to_string(), SECRET_ACCESS_KEY, ""]);
            match root.call("DescribeKey", &json!({ "KeyId": name })).await {
                Ok(KeyDescription { metadata, .. }) => {
                    self.0.insert(metadata.key_id, name.clone());
                }
                // The root user need not have access to a key.
                Err(CallError::Refused { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns each name and call id by which a user may have waived the finding.
    pub(crate) fn names_of(&self, found: &Observation) -> Vec<(Weakness, String)> {
        let former = found
            .formerly
            .iter()
            .map(|(name, call)| (*name, call.as_ref()));
        let all = [(found.weakness, found.call.as_ref())]
            .into_iter()
            .chain(former);
        all.flat_map(|(name, call)| {
            let printed = call.map(|it| without_region(&it.to_string()));
            [self.call_id(call)]
                .into_iter()
                .chain(printed)
                .map(move |id| (name, id))
        })
        .collect()
    }

    /// Describes a call in words that are the same in every test and Region.
    pub(crate) fn call_id(&self, call: Option<&Call>) -> String {
        let Some(call) = call else {
            return String::new();
        };
        let id = call
            .key_name
            .as_ref()
            .and_then(|name| name.rsplit('/').next());
        let label = id.map(|id| self.0.get(id).map_or("a new key", String::as_str));
        match call.alias().or(label) {
            Some(key) => format!("{} with {key}", call.operation),
            None => call.operation.clone(),
        }
    }
}

/// The report prints `OPERATION in REGION with KEY`, but a finding stands for all Regions.
fn without_region(call: &str) -> String {
    let mut words = Vec::from_iter(call.split_whitespace());
    if let [_, "in", _, ..] = words[..] {
        words.drain(1..3);
    }
    words.join(" ")
}
