//! Puts new keys into the operator's copies of `root.key` and `signing.key`.
//!
//! The two files cannot change atomically together, and their content does not say whether a key
//! is new: a root key that a rotation added before the theft was stolen too. So a journal first
//! records which keys are to be replaced, and each file gets a new key while its newest is one of
//! those.

use kms_admin::admin_messages::NodeStatus;
use kms_crypto::RecipientId;
use kms_os::{
    error::io_error,
    file::read_secret,
    system::{OsEntropy, now},
};
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_types::Entropy;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

use crate::{
    KeyError, Notify, ProcedureError,
    delivery::saved::signing_name as name,
    files::JournalFile,
    root_key::plan::{RotationPlan, key_names},
};

/// The name of the journal, beside `signing.key`.
const JOURNAL: &str = "rekey-in-progress.json";

const NOT_CHECKED: &str = "WARNING: whether a stolen node had its new keys is not checked. If it may \
    have, run another rekey with --stolen afterwards.";

type Seed = Zeroizing<[u8; 32]>;

/// The operator's copies of a Region's keys.
pub struct KeyFiles {
    /// Opened; a witness has none.
    pub root_key: Option<FileProvider>,
    /// The path of `signing.key`.
    pub signing_key: PathBuf,
    /// Whether the nodes read these same files, so that nobody has to copy them.
    pub are_shared: bool,
}

/// The public names of the keys that the Region changes to.
pub(crate) struct NewKeys {
    pub(crate) root_key: Option<RecipientId>,
    pub(crate) signing_key: String,
    /// They were made before the theft was reported, and may have been on the stolen node.
    pub(crate) predate_theft: bool,
}

/// Decides whether the keys of an unfinished rekey count as new. If they were on the nodes before
/// the theft was reported, the thief may have them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RekeyReason {
    Routine,
    NewTheft,
    ReportedTheft,
}

/// The public names of the keys that a thief may have.
#[derive(Clone, Serialize, Deserialize)]
struct Journal {
    began_at: String,
    root_keys: Vec<String>,
    signing_keys: Vec<String>,
    /// Set once this run may have made the Region use the new signing key.
    switch: Option<KeySwitch>,
    /// Whether it began without `--stolen`. Journals of 0.3.0 do not say.
    is_routine: Option<bool>,
    /// Set before this run adds the domain key. The Region then looks as after a finished rekey.
    #[serde(default)]
    is_ending: bool,
}

/// How the Region looks between a rekey's first change and its last.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct KeySwitch {
    new_signing_key: String,
    old_domain_key: Option<u32>,
}

impl KeySwitch {
    pub(super) fn new(signing_key: &str, region: &NodeStatus) -> Self {
        Self {
            new_signing_key: signing_key.to_owned(),
            old_domain_key: region.domain_keys.last().map(|key| key.version),
        }
    }
}

impl Journal {
    /// Takes the names in the two files, the newest first and without retired root keys.
    fn new(
        mut root_keys: Vec<String>,
        mut signing_keys: Vec<String>,
        region: &NodeStatus,
        reason: RekeyReason,
    ) -> Self {
        // Only a rekey puts a signing key in front of the one in use. It was begun without this
        // journal: by an earlier release, or in a directory from which the two files were copied.
        if reason != RekeyReason::NewTheft
            && signing_keys
                .first()
                .is_some_and(|newest| *newest != region.known_signing_key)
        {
            signing_keys.remove(0);
            if root_keys.len() > 1 {
                root_keys.remove(0);
            }
        }
        signing_keys.push(region.known_signing_key.clone());
        Self {
            is_routine: Some(reason == RekeyReason::Routine),
            began_at: now().to_rfc3339(),
            root_keys,
            signing_keys,
            switch: None,
            is_ending: false,
        }
    }

    fn predates_theft(&self, reason: RekeyReason) -> bool {
        // A run of 0.3.0 with `--stolen` has reported the theft.
        let is_routine = self.is_routine.unwrap_or(reason == RekeyReason::NewTheft);
        is_routine && reason != RekeyReason::Routine
    }

    /// Once the Region may be changing to the new signing key, dropping it could shut the Region
    /// out. Journals of 0.3.0 do not record that.
    fn is_overtaken_by(&self, reason: RekeyReason) -> bool {
        self.predates_theft(reason) && self.is_routine.is_some() && self.switch.is_none()
    }

    /// Recognizes a rekey of 0.3.0 that was interrupted between the signing key and the root key.
    fn has_switched_unrecorded(
        &self,
        region: &NodeStatus,
        newest_signing_key: Option<&String>,
    ) -> bool {
        self.is_routine.is_none()
            && newest_signing_key == Some(&region.known_signing_key)
            && region
                .root_keys
                .iter()
                .any(|key| self.root_keys.contains(key))
    }

    fn is_in_use(&self, region: &NodeStatus) -> bool {
        let mut switch = self.switch.iter();
        switch.any(|it| it.new_signing_key == region.known_signing_key)
    }

    /// After a theft, the keys of a rekey that lacks only its last checks are stolen too.
    fn was_ending(&self, region: &NodeStatus, reason: RekeyReason) -> bool {
        self.is_ending && self.is_in_use(region) && reason == RekeyReason::Routine
    }

    /// A report names the signing key in use. If that is the new one, the theft came later.
    fn was_stolen_since(&self, region: &NodeStatus, reason: RekeyReason) -> bool {
        self.is_in_use(region) && reason == RekeyReason::ReportedTheft
    }

    /// Returns `false` if another run has since replaced the keys, as from a copy of the files.
    /// Their successors may then have been stolen too, and must not pass for new.
    fn is_current(&self, region: &NodeStatus) -> bool {
        let has_old_root_key = region.root_keys.is_empty()
            || region
                .root_keys
                .iter()
                .any(|key| self.root_keys.contains(key));
        self.switch == Some(KeySwitch::new(&region.known_signing_key, region))
            || self.signing_keys.contains(&region.known_signing_key) && has_old_root_key
    }
}

impl KeyFiles {
    /// Returns the new keys, after adding those that the files do not have yet.
    pub(super) fn add_new_keys(
        &self,
        status: &NodeStatus,
        reason: RekeyReason,
        notify: Notify,
    ) -> Result<NewKeys, ProcedureError> {
        let seeds = read_seeds(&self.signing_key)?;
        self.check_related(&seeds, status)?;
        let mut root_keys = Vec::new();
        if let Some(file) = &self.root_key {
            // A copy from a node still has them, and a file holds only four keys.
            file.remove(
                &RotationPlan::of_file(file, status)?.retired,
                &mut OsEntropy,
            )?;
            root_keys.extend(key_names(file)?.iter().map(ToString::to_string));
        }
        let newest = seeds.first().map(name);
        let earlier = self.journal().read::<Journal>()?.filter(|journal| {
            journal.is_current(status)
                || journal.was_ending(status, reason)
                || journal.has_switched_unrecorded(status, newest.as_ref())
        });
        let journal = match earlier {
            Some(journal) if !journal.is_overtaken_by(reason) => {
                notify(&format!(
                    "Continuing the rekey that began at {}.",
                    journal.began_at
                ));
                journal
            }
            overtaken => {
                let reason = overtaken.map_or(reason, |_| RekeyReason::NewTheft);
                let journal =
                    Journal::new(root_keys, seeds.iter().map(name).collect(), status, reason);
                if seeds
                    .first()
                    .is_some_and(|newest| !journal.signing_keys.contains(&name(newest)))
                {
                    notify(&format!(
                        "Continuing a rekey that began with other copies of the files.\n{NOT_CHECKED}"
                    ));
                }
                self.journal().write(&journal)?;
                journal
            }
        };
        let predate_theft =
            journal.predates_theft(reason) || journal.was_stolen_since(status, reason);
        if predate_theft && journal.is_routine.is_none() {
            // The next run finds the theft reported, and must still know that it came later.
            let switch = journal.switch.clone();
            let switch = switch.or_else(|| Some(KeySwitch::new(newest.as_ref()?, status)));
            self.journal().write(&Journal {
                is_routine: Some(true),
                switch,
                ..journal.clone()
            })?;
        }
        let root_key = self.root_key.as_ref().map(|file| {
            let newest = file.root_keys()?.newest().recipient();
            match journal.root_keys.contains(&newest.to_string()) {
                true => file.add(&mut OsEntropy),
                false => Ok(newest),
            }
        });
        let root_key = root_key.transpose()?;
        let signing_key = match seeds.first().map(name) {
            Some(newest) if !journal.signing_keys.contains(&newest) => newest,
            _ => self.add_signing_key(&seeds, &status.known_signing_key)?,
        };
        Ok(NewKeys {
            root_key,
            signing_key,
            predate_theft,
        })
    }

    /// Records that this run is about to make the Region use the new keys, or that it was refused.
    pub(super) fn record_switch(&self, switch: Option<KeySwitch>) -> Result<(), ProcedureError> {
        self.update(|journal| journal.switch = switch)
    }

    pub(super) fn record_ending(&self) -> Result<(), ProcedureError> {
        self.update(|journal| journal.is_ending = true)
    }

    fn update(&self, change: impl FnOnce(&mut Journal)) -> Result<(), ProcedureError> {
        let journal = self.journal().read::<Journal>()?;
        let mut journal = journal.ok_or(KeyError::Unverified("the journal was deleted"))?;
        change(&mut journal);
        Ok(self.journal().write(&journal)?)
    }

    /// Ends the rekey: the next one makes new keys again.
    pub(super) fn finish(&self) -> Result<(), ProcedureError> {
        Ok(self.journal().remove()?)
    }

    /// Otherwise the keys of an outdated copy would pass for new ones.
    fn check_related(&self, seeds: &[Seed], status: &NodeStatus) -> Result<(), ProcedureError> {
        let names: Vec<String> = seeds.iter().map(name).collect();
        let is_on_node = !names.is_empty() && names.first() == status.signing_keys.first();
        if !names.contains(&status.known_signing_key) && !is_on_node {
            let path = self.signing_key.clone();
            let region = status.region.clone();
            return Err(KeyError::UnrelatedFile { path, region }.into());
        }
        Ok(())
    }

    fn journal(&self) -> JournalFile {
        JournalFile(self.signing_key.with_file_name(JOURNAL))
    }

    fn add_signing_key(&self, seeds: &[Seed], in_use: &str) -> Result<String, ProcedureError> {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let fresh = Zeroizing::new(entropy.array::<32>());
        // Sessions that other Regions have made are sealed to the present key, for a day and a
        // half.
        let present = seeds.iter().find(|seed| name(seed) == in_use);
        let lines = [&fresh].into_iter().chain(present);
        let lines = lines.map(|seed| format!("{}\n", hex::encode(seed.as_slice())));
        let text = Zeroizing::new(lines.collect::<String>());
        let path = &self.signing_key;
        kms_os::file::update(path, text.as_bytes()).map_err(io_error("write", path))?;
        match read_seeds(path)?.first() == Some(&fresh) {
            true => Ok(name(&fresh)),
            false => Err(KeyError::ReadBack(path.clone()).into()),
        }
    }
}

/// Returns the public halves of the keys in a `signing.key`, newest first and in hex.
pub fn signing_key_names(path: &Path) -> Result<Vec<String>, ProcedureError> {
    Ok(read_seeds(path)?.iter().map(name).collect())
}

/// The keys of a signing key file, the newest first.
fn read_seeds(path: &Path) -> Result<Vec<Seed>, ProcedureError> {
    let text = Zeroizing::new(read_secret(path)?);
    let seeds = text.split_whitespace().map(|line| {
        let mut seed = Zeroizing::new([0; 32]);
        let decoded = hex::decode_to_slice(line, seed.as_mut_slice());
        decoded.map_err(|_| KeyError::NoSigningKey(path.to_owned()))?;
        Ok(seed)
    });
    seeds.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter stands for a key.
    fn names(letters: &str) -> Vec<String> {
        letters.chars().map(String::from).collect()
    }

    fn region(root_keys: &str, signing_key: &str) -> NodeStatus {
        NodeStatus {
            root_keys: names(root_keys),
            known_signing_key: signing_key.into(),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn a_journal_of_0_3_0_is_resumed_and_its_keys_are_not_trusted_after_a_new_theft() {
        let text = r#"{"began_at": "", "root_keys": ["a"], "signing_keys": ["s"]}"#;
        let journal: Journal = serde_json::from_str(text).unwrap();
        let newest = "t".to_owned();
        assert!(journal.has_switched_unrecorded(&region("ab", "t"), Some(&newest)));
        assert!(!journal.has_switched_unrecorded(&region("b", "t"), Some(&newest)));
        assert!(!journal.has_switched_unrecorded(&region("ac", "u"), Some(&newest)));
        assert!(journal.predates_theft(RekeyReason::NewTheft));
        assert!(!journal.predates_theft(RekeyReason::ReportedTheft));
        assert!(!journal.is_overtaken_by(RekeyReason::NewTheft));
    }

    #[test]
    fn a_journal_ends_when_another_run_replaces_a_key() {
        let mut journal = Journal::new(
            names("a"),
            names("s"),
            &region("a", "s"),
            RekeyReason::Routine,
        );
        for (root_keys, signing_key, is_current) in [
            ("a", "s", true),
            ("ab", "s", true),
            ("", "s", true),
            ("b", "s", false),
            ("b", "t", false),
            ("", "t", false),
        ] {
            assert_eq!(
                journal.is_current(&region(root_keys, signing_key)),
                is_current
            );
        }
        journal.switch = Some(KeySwitch::new("t", &region("ab", "s")));
        let mut finished = region("b", "t");
        finished.domain_keys.push(Default::default());
        assert!(!journal.is_current(&finished));
        assert!(journal.is_current(&region("b", "t")));
        assert!(!journal.is_current(&region("c", "u")));

        assert!(!journal.was_ending(&finished, RekeyReason::Routine));
        journal.is_ending = true;
        assert!(journal.was_ending(&finished, RekeyReason::Routine));
        assert!(!journal.was_ending(&finished, RekeyReason::NewTheft));
        assert!(!journal.was_ending(&finished, RekeyReason::ReportedTheft));
        assert!(journal.was_stolen_since(&region("b", "t"), RekeyReason::ReportedTheft));
        assert!(!journal.was_stolen_since(&region("ab", "s"), RekeyReason::ReportedTheft));
        assert!(!journal.was_ending(&region("c", "u"), RekeyReason::Routine));
    }
}
