//! `meridian kit check`: whether the kit would recover each Region, judged by its public part.

use clap::Args;
use kms_os::{say, verdict::Checks};
use kms_recovery::{RecoveryError, kit::public};
use kms_state::TrustRoot;
use serde_json::json;
use std::path::PathBuf;

use super::register::{RegionLeader, find_leaders};
use crate::{failure::Failure, operate::target::Target};

/// As for the metric `meridian_backup_overdue`.
const MAX_BACKUP_AGE_MS: u64 = 300_000;

/// Flags of `kit check`.
#[derive(Debug, Args)]
pub(crate) struct CheckArgs {
    /// The kit's public part [default: kit.pub in the operator directory].
    #[arg(long, value_name = "FILE")]
    public: Option<PathBuf>,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &CheckArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let default = access
        .folder()
        .map(|dir| dir.join(public::FILE))
        .filter(|path| path.exists());
    let path = args
        .public
        .clone()
        .or(default)
        .ok_or(RecoveryError::NoPublicKit)?;
    let kit = public::trust_root(&public::read(&path)?).ok_or(RecoveryError::NoPublicKit)?;
    let mut results = Vec::new();
    let mut checks = Checks::default();
    for (region, leader) in find_leaders(&access).await? {
        let found = async { problems(&kit, leader?).await }.await;
        checks = checks
            .fail_if(
                found.as_ref().is_ok_and(|it| !it.is_empty()),
                format!("the recovery kit does not cover {region}"),
            )
            .skip_if(found.is_err(), format!("{region} could not be checked"));
        results.push(match found {
            Ok(found) if found.is_empty() => (region, "covered", found),
            Ok(found) => (region, "not covered", found),
            Err(error) => (region, "not checked", vec![error.explain()]),
        });
    }
    let regions = results.iter().map(|(region, verdict, problems)| {
        json!({ "region": region, "verdict": verdict, "problems": problems })
    });
    say::answer(
        args.json,
        &json!({ "regions": regions.collect::<Vec<_>>() }),
        || {
            for (region, verdict, problems) in &results {
                say!("{region}: {verdict}");
                problems.iter().for_each(|problem| say!("  {problem}"));
            }
        },
    );
    Ok(checks.conclude()?)
}

async fn problems(
    kit: &TrustRoot,
    RegionLeader { mut client, view }: RegionLeader,
) -> Result<Vec<String>, Failure> {
    let backup = client.status(Default::default()).await?.backup;
    let registered = view.registration().as_ref().and_then(public::trust_root);
    let is_data = view.directory.is_data(&view.region);
    let recipient = kit.recipient.id().to_string();
    let recipients = &view.reply.backup_recipients;
    let is_scheduled = !recipients.is_empty();
    let checks = [
        (
            registered.is_none(),
            "no kit is registered: run `meridian kit register`",
        ),
        (
            registered.iter().any(|it| it.kit != kit.kit),
            "another kit is registered",
        ),
        (
            registered.iter().any(|it| it.authorities.len() > 1),
            "`meridian kit replace` has not finished",
        ),
        (
            is_data && !is_scheduled,
            "it makes no backups: add [backup] to its configuration",
        ),
        (
            is_scheduled && !recipients.contains(&recipient),
            "its backups are not encrypted for the kit's backup key",
        ),
        (
            is_scheduled && backup.is_none_or(|it| it.age_ms > MAX_BACKUP_AGE_MS),
            "its leader has no recent backup: see `meridian status`",
        ),
    ];
    if is_data
        && registered.iter().any(|it| it.kit == kit.kit)
        && ![&recipient, ""].contains(&view.reply.recovery_key.as_str())
    {
        kms_os::say_err!(
            "note: {} uses a key from `region recovery-key`, which a failover needs unless it is in the kit",
            view.region
        );
    }
    Ok(checks
        .iter()
        .filter(|it| it.0)
        .map(|it| it.1.to_owned())
        .collect())
}
