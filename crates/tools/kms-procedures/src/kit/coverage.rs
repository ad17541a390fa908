//! Judges whether a kit would recover each Region, by the kit's public part.

use kms_admin::{access::Access, admin_messages::DeploymentReply};
use kms_os::{error::explain, verdict::Verdict};
use kms_state::TrustRoot;
use kms_types::Region;
use std::path::Path;

use super::{
    public,
    register::{RegionLeader, find_leaders},
};
use crate::{KitError, ProcedureError};

/// As for the metric `meridian_backup_overdue`.
const MAX_BACKUP_AGE_MS: u64 = 300_000;

/// The result for one Region.
#[derive(Debug)]
pub struct KitCoverage {
    /// The Region.
    pub region: Region,
    /// Whether the kit covers it.
    pub verdict: Verdict,
    /// What has failed, or could not be checked.
    pub problems: Vec<String>,
}

/// What a Region's leader reports.
struct RegionFacts<'a> {
    registered: Option<TrustRoot>,
    is_data: bool,
    backup_age_ms: Option<u64>,
    reply: &'a DeploymentReply,
}

/// Checks every Region against `path`, by default the `kit.pub` of the operator directory.
/// `accepts_separate_key` says that the operator keeps the key of `region recovery-key` too.
pub async fn check(
    access: &Access,
    path: Option<&Path>,
    accepts_separate_key: bool,
) -> Result<Vec<KitCoverage>, ProcedureError> {
    let default = access.folder().map(|dir| dir.join(public::FILE));
    let path = path.or(default.as_deref().filter(|path| path.exists()));
    let registration = public::read(path.ok_or(KitError::NoPublicPart)?)?;
    let kit = public::trust_root(&registration).ok_or(KitError::NoPublicPart)?;
    let mut results = Vec::new();
    for (region, leader) in find_leaders(access).await? {
        let judged = async {
            let RegionLeader { mut client, view } = leader?;
            let backup = client.status(Default::default()).await?.backup;
            let facts = RegionFacts {
                registered: view.registration().as_ref().and_then(public::trust_root),
                is_data: view.directory.is_data(&view.region),
                backup_age_ms: backup.map(|it| it.age_ms),
                reply: &view.reply,
            };
            Ok::<_, ProcedureError>(judge(&kit, &facts, accepts_separate_key))
        };
        let unchecked = |error| (Verdict::Inconclusive, vec![explain(&error)]);
        let (verdict, problems) = judged.await.unwrap_or_else(unchecked);
        results.push(KitCoverage {
            region,
            verdict,
            problems,
        });
    }
    Ok(results)
}

fn judge(
    kit: &TrustRoot,
    region: &RegionFacts<'_>,
    accepts_separate_key: bool,
) -> (Verdict, Vec<String>) {
    let registered = region.registered.as_ref();
    let recipient = kit.recipient.id().to_string();
    let recipients = &region.reply.backup_recipients;
    let is_scheduled = !recipients.is_empty();
    let checks = [
        (
            registered.is_none(),
            "no kit is registered: run `meridian kit register`",
        ),
        (
            registered.is_some_and(|it| it.kit != kit.kit),
            "another kit is registered",
        ),
        (
            registered.is_some_and(|it| it.authorities.len() > 1),
            "`meridian kit replace` has not finished",
        ),
        (
            region.is_data && !is_scheduled,
            "it makes no backups: add [backup] to its configuration",
        ),
        (
            is_scheduled && !recipients.contains(&recipient),
            "its backups are not encrypted for the kit's backup key",
        ),
        (
            is_scheduled && region.backup_age_ms.is_none_or(|ms| ms > MAX_BACKUP_AGE_MS),
            "its leader has no recent backup: see `meridian status`",
        ),
    ];
    let failed = checks.iter().filter(|(has_failed, _)| *has_failed);
    let problems = Vec::from_iter(failed.map(|(_, why)| (*why).to_owned()));
    let has_other_key = ![&recipient, ""].contains(&region.reply.recovery_key.as_str());
    if !problems.is_empty() {
        (Verdict::Failed, problems)
    } else if region.is_data && has_other_key && !accepts_separate_key {
        let why = "a failover needs the key from `region recovery-key`, and the kit's public \
            part does not show whether the kit has it. If you keep that key, pass \
            --accept-separate-key";
        (Verdict::Inconclusive, vec![why.to_owned()])
    } else {
        (Verdict::Passed, problems)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kit::Kit;

    #[test]
    fn a_region_is_covered_only_if_the_kit_opens_a_recent_backup_and_the_access_keys() {
        let root = || {
            let kit = Kit::generate(&[]).unwrap();
            kit.next_root(&kit, &[]).unwrap()
        };
        let own = root();
        let other = root();
        let id = |root: &TrustRoot| root.recipient.id().to_string();
        let choices = [None, Some(&own), Some(&other)];
        for registered in choices {
            for recipient in choices {
                for recovery_key in choices {
                    for backup_age_ms in [None, Some(1_000), Some(301_000)] {
                        let reply = DeploymentReply {
                            backup_recipients: Vec::from_iter(recipient.map(id)),
                            recovery_key: recovery_key.map(id).unwrap_or_default(),
                            ..DeploymentReply::default()
                        };
                        let facts = RegionFacts {
                            registered: registered.cloned(),
                            is_data: true,
                            backup_age_ms,
                            reply: &reply,
                        };
                        let recovers = [registered, recipient] == [Some(&own); 2]
                            && backup_age_ms == Some(1_000);
                        let expected = match (recovers, recovery_key == Some(&other)) {
                            (false, _) => Verdict::Failed,
                            (true, true) => Verdict::Inconclusive,
                            (true, false) => Verdict::Passed,
                        };
                        assert_eq!(judge(&own, &facts, false).0, expected, "{reply:?}");
                        assert_eq!(judge(&own, &facts, true).0 == Verdict::Passed, recovers);
                    }
                }
            }
        }
    }
}
