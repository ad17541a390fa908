//! Puts a new root key into a Region's file.

use futures::future::join_all;
use kms_admin::{access::Access, admin_messages::NodeStatus};
use kms_crypto::RecipientId;
use kms_os::{error::explain, system::OsEntropy};
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_types::Region;
use std::time::Duration;
use tokio::time::timeout;

use super::{
    plan::{RotationPlan, RotationProgress, key_names},
    retire::{finish, forget_interrupted_run, keeping, retire_when_enrolled},
};
use crate::{KeyError, ProcedureError, serving::leader_status};

/// A file with one key can be rotated offline, so a silent Region must not hold that up for long.
const OPTIONAL_CHECK_LIMIT: Duration = Duration::from_secs(5);

/// What has happened to the operator's copy of a root key file.
#[derive(Debug)]
pub struct RotationReport {
    /// The file's newest key.
    pub newest: RecipientId,
    /// Whether that key is new.
    pub outcome: RotationOutcome,
    /// The retired keys that it no longer has.
    pub dropped: Vec<RecipientId>,
}

/// Whether a key was added.
#[derive(Debug, PartialEq, Eq)]
pub enum RotationOutcome {
    /// It was, and a Region uses the earlier key.
    Added,
    /// It was, without operator access, so that the file may be outdated.
    AddedOffline,
    /// It was, but the file's Region could not be asked, for this reason.
    AddedUnchecked(String),
    /// The file's last rotation is not finished.
    Unfinished,
    /// The file has several keys, and its Region could not be asked, for this reason.
    NotChecked(String),
}

/// What the responses of the Regions say about a file.
#[derive(Debug, PartialEq, Eq)]
enum FileCheck {
    Planned(RotationPlan),
    /// It has one key, which no Region that responded knows.
    Unconfirmed,
    NotChecked,
    Unrelated,
}

/// Runs the whole rotation, for nodes that read `file` itself. Returns the leader's summary.
pub async fn rotate_in_place(
    access: &Access,
    region: &Region,
    file: &FileProvider,
) -> Result<String, ProcedureError> {
    let region = Some(region);
    let plan = RotationPlan::of_file(file, &leader_status(access, region).await?)?;
    execute(&plan, file)?;
    let keep = file.root_keys()?.newest().recipient();
    let reply = retire_when_enrolled(access, region, keeping(keep)).await?;
    finish(access, region, file, keep, reply.summary).await
}

/// Adds a key to a copy that the operator then takes to the nodes. The file does not name its
/// Region, so by default all are asked.
pub async fn prepare(
    access: Option<&Access>,
    region: Option<&Region>,
    file: &FileProvider,
) -> Result<RotationReport, ProcedureError> {
    let keys = key_names(file)?;
    let limit = match keys.len() {
        1 => OPTIONAL_CHECK_LIMIT,
        _ => Duration::MAX,
    };
    let (statuses, mut silence) = match access {
        Some(access) => ask_regions(access, region, limit).await,
        None => (Vec::new(), None),
    };
    // A local cluster is also the target of a command that names none.
    let is_offline = access.is_none_or(|it| it.local().is_some());
    if is_offline {
        silence = Some("there is no operator access to its Region".into());
    }
    let path = file.path().to_owned();
    let (plan, outcome) = match check_file(&keys, &statuses, silence.is_none()) {
        FileCheck::Unrelated => {
            let region = Vec::from_iter(statuses.into_iter().map(|it| it.region)).join("` or `");
            return Err(KeyError::UnrelatedFile { path, region }.into());
        }
        FileCheck::NotChecked => (
            None,
            RotationOutcome::NotChecked(silence.unwrap_or_default()),
        ),
        FileCheck::Unconfirmed if is_offline => (Some(first_step()), RotationOutcome::AddedOffline),
        FileCheck::Unconfirmed => (
            Some(first_step()),
            RotationOutcome::AddedUnchecked(silence.unwrap_or_default()),
        ),
        FileCheck::Planned(plan) => match plan.progress {
            RotationProgress::BegunElsewhere(key) => {
                return Err(KeyError::OtherRotation { path, key }.into());
            }
            RotationProgress::Unfinished => (Some(plan), RotationOutcome::Unfinished),
            RotationProgress::Finished => (Some(plan), RotationOutcome::Added),
        },
    };
    // Otherwise the `retire` of this rotation could report the success of an earlier one.
    forget_interrupted_run(file)?;
    plan.iter().try_for_each(|plan| execute(plan, file))?;
    Ok(RotationReport {
        newest: file.root_keys()?.newest().recipient(),
        outcome,
        dropped: plan.map(|plan| plan.retired).unwrap_or_default(),
    })
}

fn first_step() -> RotationPlan {
    RotationPlan {
        retired: Vec::new(),
        progress: RotationProgress::Finished,
    }
}

/// `are_all` says that every Region that may be the file's has responded.
fn check_file(keys: &[RecipientId], regions: &[NodeStatus], are_all: bool) -> FileCheck {
    let mut retired = regions.iter().flat_map(|it| &it.retired_root_keys);
    let is_outdated = retired.any(|name| keys.iter().any(|key| key.to_string() == *name));
    match (
        regions.iter().find_map(|it| RotationPlan::new(keys, it)),
        keys,
    ) {
        (Some(_), [_]) => FileCheck::Planned(first_step()),
        (Some(plan), _) => FileCheck::Planned(plan),
        (None, _) if is_outdated || are_all => FileCheck::Unrelated,
        (None, [_]) => FileCheck::Unconfirmed,
        (None, _) => FileCheck::NotChecked,
    }
}

fn execute(plan: &RotationPlan, file: &FileProvider) -> Result<(), ProcedureError> {
    file.remove(&plan.retired, &mut OsEntropy)?;
    if plan.progress != RotationProgress::Unfinished {
        file.add(&mut OsEntropy)?;
    }
    Ok(())
}

/// Returns the responses within `limit`, and why any is missing.
pub(super) async fn ask_regions(
    access: &Access,
    region: Option<&Region>,
    limit: Duration,
) -> (Vec<NodeStatus>, Option<String>) {
    let mut regions: Vec<_> = access.data_regions().map(Some).collect();
    if region.is_some() || regions.is_empty() {
        regions = vec![region];
    }
    let asked = regions
        .into_iter()
        .map(|region| timeout(limit, leader_status(access, region)));
    let mut statuses = Vec::new();
    let mut silence = None;
    for response in join_all(asked).await {
        match response {
            Ok(Ok(status)) => statuses.push(status),
            Ok(Err(error)) => silence = Some(explain(&error)),
            Err(_) => silence = silence.or(Some("a Region has no leader that responds".into())),
        }
    }
    // With --admin, or after another operator has added a Region.
    let peers = statuses.iter().flat_map(|it| &it.peer_regions);
    let mut others = peers.filter(|it| it.role == "data" && region.is_none());
    if let Some(other) = others.find(|it| statuses.iter().all(|own| own.region != it.region)) {
        silence.get_or_insert(format!("{} was not asked", other.region.escape_debug()));
    }
    (statuses, silence)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_file_with_one_key_that_is_not_retired_is_rotated_without_its_region() {
        let [new, old] = [2, 1].map(|byte| RecipientId([byte; 16]));
        let other = |retired: &[RecipientId]| NodeStatus {
            root_keys: vec![RecipientId([9; 16]).to_string()],
            retired_root_keys: retired.iter().map(ToString::to_string).collect(),
            ..NodeStatus::default()
        };
        for (keys, regions, are_all, expected) in [
            (&[old][..], vec![], false, FileCheck::Unconfirmed),
            (&[old], vec![other(&[])], false, FileCheck::Unconfirmed),
            (&[old], vec![other(&[])], true, FileCheck::Unrelated),
            (&[old], vec![other(&[old])], false, FileCheck::Unrelated),
            (&[new, old], vec![other(&[])], false, FileCheck::NotChecked),
            (&[new, old], vec![other(&[])], true, FileCheck::Unrelated),
            (
                &[new, old],
                vec![other(&[old])],
                false,
                FileCheck::Unrelated,
            ),
        ] {
            assert_eq!(check_file(keys, &regions, are_all), expected, "{keys:?}");
        }
    }
}
