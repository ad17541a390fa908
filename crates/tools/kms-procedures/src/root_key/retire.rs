//! Leaves a Region with the newest key of the operator's file.

use kms_admin::{
    AdminClient, AdminError, OperatorError, access::Access, admin_messages as messages,
};
use kms_crypto::RecipientId;
use kms_os::system::OsEntropy;
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_types::Region;
use serde::{Deserialize, Serialize};
use std::{path::Path, time::Duration};
use tokio::time::{Instant, sleep};

use super::{
    plan::{RotationPlan, key_names},
    rotate::ask_regions,
};
use crate::{KeyError, ProcedureError, files::JournalFile, serving::leader_status};

/// Nodes look at their files every second.
const TAKEN_UP_WITHIN: Duration = Duration::from_secs(30);
/// Nodes read their key files once a second. After this time, the file was probably not copied.
const RELOADED_WITHIN: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);

/// Stored beside the file while the command runs. Afterwards the Region looks the same, whether
/// this run has retired the keys or one long ago.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Retirement {
    keep: String,
    retire: Vec<String>,
}

impl Retirement {
    /// Returns `None` if there is neither a key to retire nor a run to resume.
    fn plan(keep: String, in_use: &[String], interrupted: Option<Self>) -> Option<Self> {
        if in_use == [keep.as_str()] {
            return interrupted.filter(|run| run.keep == keep);
        }
        let retire = in_use.iter().filter(|key| **key != keep).cloned().collect();
        Some(Self { keep, retire })
    }
}

/// What a retirement has done.
#[derive(Debug)]
pub struct RetirementReport {
    /// The leader's summary.
    pub summary: String,
    /// The keys that no longer unlock the nodes.
    pub retired: Vec<String>,
}

/// Retires every key of the Region but the newest in `file`, and drops them from that file.
/// The run can be resumed until `show` has returned, so that its result is not lost.
pub async fn retire(
    access: &Access,
    region: Option<&Region>,
    file: &FileProvider,
    show: impl FnOnce(RetirementReport),
) -> Result<(), ProcedureError> {
    let keep = file.root_keys()?.newest().recipient();
    let before = leader_status(access, region).await?;
    if before.retired_root_keys.contains(&keep.to_string()) {
        let path = file.path().to_owned();
        return Err(KeyError::NewestKeyRetired { path }.into());
    }
    let keys = key_names(file)?;
    let enroll = is_unrelated_on_all_nodes(access, &before, keep).await?;
    if RotationPlan::new(&keys, &before).is_none() {
        let everywhere = access.with_all_regions().await?;
        let (others, silence) = ask_regions(&everywhere, None, TAKEN_UP_WITHIN).await;
        // Without an enrollment, the Region refuses the key itself.
        let silence = silence.filter(|_| enroll);
        check_has_no_owner(file.path(), &keys, keep, &others, silence)?;
    }
    let journal = journal_of(file);
    let plan = Retirement::plan(keep.to_string(), &before.root_keys, journal.read()?);
    let plan = plan.ok_or_else(|| KeyError::NothingToRetire {
        path: file.path().to_owned(),
        region: before.region.clone(),
    })?;
    let limit = if enroll {
        TAKEN_UP_WITHIN
    } else {
        RELOADED_WITHIN
    };

    journal.write(&plan)?;
    let request = messages::RetireRootKeysRequest {
        enroll,
        ..keeping(keep)
    };
    let reply = retire_within(access, region, request, limit).await;
    if reply.is_err() {
        // Only a run that may have taken effect can be resumed.
        let after = leader_status(access, region).await;
        if after.is_ok_and(|status| status.root_keys != [plan.keep.as_str()]) {
            journal.remove()?;
        }
    }
    let summary = reply?.summary;
    let summary = finish(access, region, file, keep, summary).await?;
    let retired = plan.retire;
    show(RetirementReport { summary, retired });
    Ok(journal.remove()?)
}

/// Two Regions with one root key would fall to one theft.
fn check_has_no_owner(
    path: &Path,
    keys: &[RecipientId],
    keep: RecipientId,
    regions: &[messages::NodeStatus],
    silence: Option<String>,
) -> Result<(), KeyError> {
    let path = path.to_owned();
    let mut retired = regions.iter().flat_map(|it| &it.retired_root_keys);
    let is_retired = retired.any(|it| *it == keep.to_string());
    let mut regions = regions.iter();
    let owner = regions.find(|it| RotationPlan::new(keys, it).is_some());
    match (owner.map(|it| it.region.clone()), silence) {
        (Some(owner), _) => Err(KeyError::OtherRegionsFile { path, owner }),
        (None, _) if is_retired => Err(KeyError::RetiredElsewhere { path }),
        (None, Some(why)) => Err(KeyError::OwnerUnknown { path, why }),
        (None, None) => Ok(()),
    }
}

/// Older log entries hold the present domain key under the retired keys, so it is replaced too.
pub(crate) async fn finish(
    access: &Access,
    region: Option<&Region>,
    file: &FileProvider,
    keep: RecipientId,
    summary: String,
) -> Result<String, ProcedureError> {
    let rotated = super::rotate_domain_key(access, region).await?;
    drop_retired_keys(access, region, file, keep).await?;
    Ok(format!("{summary}; {rotated}"))
}

pub(super) fn forget_interrupted_run(file: &FileProvider) -> Result<(), ProcedureError> {
    Ok(journal_of(file).remove()?)
}

fn journal_of(file: &FileProvider) -> JournalFile {
    JournalFile(file.path().with_added_extension("retiring"))
}

/// Returns `true` if `key` does not open the Region although it is the newest on every node. A
/// file that was copied to some nodes by mistake does not meet that.
async fn is_unrelated_on_all_nodes(
    access: &Access,
    status: &messages::NodeStatus,
    key: RecipientId,
) -> Result<bool, ProcedureError> {
    let key = key.to_string();
    if status.root_keys.contains(&key) {
        return Ok(false);
    }
    for member in &status.members {
        if access
            .operator()
            .status(&member.cluster)
            .await?
            .own_root_key
            != key
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the request that leaves only `keep`, once every member has it.
pub(crate) fn keeping(keep: RecipientId) -> messages::RetireRootKeysRequest {
    messages::RetireRootKeysRequest {
        keep: keep.to_string(),
        ..Default::default()
    }
}

/// Retires the other keys, after waiting for the nodes to read their files and enroll the new one.
pub(crate) async fn retire_when_enrolled(
    access: &Access,
    region: Option<&Region>,
    request: messages::RetireRootKeysRequest,
) -> Result<messages::ChangeReply, ProcedureError> {
    retire_within(access, region, request, TAKEN_UP_WITHIN).await
}

async fn retire_within(
    access: &Access,
    region: Option<&Region>,
    request: messages::RetireRootKeysRequest,
    limit: Duration,
) -> Result<messages::ChangeReply, ProcedureError> {
    let deadline = Instant::now() + limit;
    loop {
        let retire =
            async |leader: &mut AdminClient| Ok(leader.retire_root_keys(request.clone()).await?);
        match access.command(region, retire).await {
            // A node has not looked at its file yet.
            Err(OperatorError::Refused(AdminError::Unavailable(_)))
                if Instant::now() < deadline =>
            {
                sleep(PAUSE).await
            }
            done => return Ok(done?),
        }
    }
}

/// Removes the earlier keys from the file, after checking that `keep` alone opens the Region.
pub(crate) async fn drop_retired_keys(
    access: &Access,
    region: Option<&Region>,
    file: &FileProvider,
    keep: RecipientId,
) -> Result<(), ProcedureError> {
    if leader_status(access, region).await?.root_keys != [keep.to_string()] {
        return Err(KeyError::Unverified("another root key still unlocks the Region").into());
    }
    Ok(file.keep_only(keep, &mut OsEntropy)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn an_unknown_file_is_adopted_only_if_every_region_disowns_it() {
        let [key, other] = [1, 2].map(|byte| RecipientId([byte; 16]));
        let check = |used: RecipientId, silence: Option<&str>| {
            let region = messages::NodeStatus {
                root_keys: vec![used.to_string()],
                ..Default::default()
            };
            check_has_no_owner(
                Path::new("a"),
                &[key],
                key,
                &[region],
                silence.map(Into::into),
            )
        };
        assert_matches!(check(other, None), Ok(()));
        assert_matches!(
            check(other, Some("down")),
            Err(KeyError::OwnerUnknown { .. })
        );
        for silence in [None, Some("down")] {
            assert_matches!(check(key, silence), Err(KeyError::OtherRegionsFile { .. }));
        }
        let former = messages::NodeStatus {
            retired_root_keys: vec![key.to_string()],
            ..Default::default()
        };
        let adopted = check_has_no_owner(Path::new("a"), &[key], key, &[former], None);
        assert_matches!(adopted, Err(KeyError::RetiredElsewhere { .. }));
    }

    #[test]
    fn retiring_nothing_succeeds_only_for_the_interrupted_run_that_kept_this_key() {
        let names = |letters: &str| Vec::from_iter(letters.chars().map(String::from));
        let run = |keep: &str, retire| {
            Some(Retirement {
                keep: keep.into(),
                retire: names(retire),
            })
        };
        for (in_use, interrupted, expected) in [
            ("b", None, run("c", "b")),
            ("abc", None, run("c", "ab")),
            ("bc", run("b", "a"), run("c", "b")),
            ("c", run("c", "b"), run("c", "b")),
            ("c", run("b", "a"), None),
            ("c", None, None),
        ] {
            assert_eq!(
                Retirement::plan("c".into(), &names(in_use), interrupted),
                expected
            );
        }
    }
}
