//! Compares a root key file with the keys that its Region uses.
//!
//! The file alone cannot say how far a rotation is: `retire` shortens only the operator's copy, so
//! a node's file has the same two keys before and after it.

use kms_admin::admin_messages::NodeStatus;
use kms_crypto::RecipientId;
use kms_rootkey::{FileProvider, RootKeyProvider};

use crate::{KeyError, ProcedureError};

/// The changes that a file needs before it is copied to the nodes.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct RotationPlan {
    /// The file's keys that no longer open the Region.
    pub(crate) retired: Vec<RecipientId>,
    pub(crate) progress: RotationProgress,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RotationProgress {
    /// The file's only remaining key is the Region's only key.
    Finished,
    /// The file has a new key, and the one before it is not retired.
    Unfinished,
    /// The Region also uses this key, which the file lacks.
    BegunElsewhere(String),
}

impl RotationPlan {
    /// Fails for a file without any key that opens the Region.
    pub(crate) fn of_file(
        file: &FileProvider,
        region: &NodeStatus,
    ) -> Result<Self, ProcedureError> {
        Self::new(&key_names(file)?, region).ok_or_else(|| {
            let path = file.path().to_owned();
            let region = region.region.clone();
            KeyError::UnrelatedFile { path, region }.into()
        })
    }

    /// `file` starts with the newest key.
    pub(crate) fn new(file: &[RecipientId], region: &NodeStatus) -> Option<Self> {
        let names: Vec<_> = file.iter().map(RecipientId::to_string).collect();
        let oldest_in_use = names
            .iter()
            .rposition(|name| region.root_keys.contains(name))?;
        // A key behind all those in use is retired, even if the Region has not recorded that.
        let retired = file.iter().enumerate().filter(|(position, key)| {
            *position > oldest_in_use || region.retired_root_keys.contains(&key.to_string())
        });
        let retired: Vec<_> = retired.map(|(_, key)| *key).collect();
        let progress = match region.root_keys.iter().find(|name| !names.contains(name)) {
            _ if file.len() - retired.len() > 1 => RotationProgress::Unfinished,
            Some(missing) => RotationProgress::BegunElsewhere(missing.clone()),
            None => RotationProgress::Finished,
        };
        Some(Self { retired, progress })
    }
}

/// Returns the names of a file's keys, the newest first.
pub(crate) fn key_names(file: &FileProvider) -> Result<Vec<RecipientId>, ProcedureError> {
    Ok(file
        .root_keys()?
        .iter()
        .map(|key| key.recipient())
        .collect())
}

#[cfg(test)]
mod tests {
    use super::{RotationProgress::*, *};

    /// Each letter stands for a key.
    fn keys(letters: &str) -> Vec<RecipientId> {
        letters
            .bytes()
            .map(|byte| RecipientId([byte; 16]))
            .collect()
    }

    fn names(letters: &str) -> Vec<String> {
        keys(letters).iter().map(RecipientId::to_string).collect()
    }

    #[test]
    fn the_region_decides_whether_a_rotation_is_unfinished() {
        for (file, in_use, retired, expected) in [
            ("a", "a", "", Some(("", Finished))),
            ("ba", "a", "", Some(("", Unfinished))),
            ("ba", "ab", "", Some(("", Unfinished))),
            ("ba", "b", "a", Some(("a", Finished))),
            ("dcba", "d", "", Some(("cba", Finished))),
            ("cba", "b", "a", Some(("a", Unfinished))),
            // The operator went back to the earlier file, and retired the new key.
            ("ba", "a", "b", Some(("b", Finished))),
            (
                "ba",
                "bc",
                "a",
                Some(("a", BegunElsewhere(names("c").concat()))),
            ),
            ("ba", "c", "ab", None),
            ("ba", "", "", None),
        ] {
            let region = NodeStatus {
                root_keys: names(in_use),
                retired_root_keys: names(retired),
                ..NodeStatus::default()
            };
            let expected = expected.map(|(retired, progress)| RotationPlan {
                retired: keys(retired),
                progress,
            });
            assert_eq!(
                RotationPlan::new(&keys(file), &region),
                expected,
                "{file} for {in_use}"
            );
        }
    }

    /// Every file of up to four of five keys, with each key in use, retired or unknown.
    #[test]
    fn no_plan_drops_a_key_that_opens_the_region_or_stacks_a_second_new_one() {
        let mut plans = 0;
        for file in ["a", "ba", "cba", "dcba", "ab", "cab", "da"] {
            for case in 0..3_u32.pow(5) {
                let with = |state| {
                    let has = |(at, _): &(u32, char)| case / 3_u32.pow(*at) % 3 == state;
                    String::from_iter((0..).zip("abcde".chars()).filter(has).map(|it| it.1))
                };
                let in_use = with(0);
                let retired = with(1);
                let region = NodeStatus {
                    root_keys: names(&in_use),
                    retired_root_keys: names(&retired),
                    ..NodeStatus::default()
                };
                let Some(plan) = RotationPlan::new(&keys(file), &region) else {
                    assert!(
                        !file.contains(|key| in_use.contains(key)),
                        "{file} {in_use}"
                    );
                    continue;
                };
                plans += 1;
                let mut kept = keys(file);
                kept.retain(|key| !plan.retired.contains(key));
                assert!(plan.retired.iter().all(|it| !keys(&in_use).contains(it)));
                assert!(kept.iter().all(|it| !keys(&retired).contains(it)));
                assert_eq!(
                    plan.progress == Finished,
                    kept == keys(&in_use) && kept.len() == 1
                );
            }
        }
        assert!(plans > 1_000, "{plans}");
    }
}
