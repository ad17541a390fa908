//! `meridian restore`: a Region begins anew from a backup, or from what is left on the disk of one
//! of its nodes (docs/operate/backup.md).

use clap::Args;
use kms_node::{
    NodeConfig,
    backup::Location,
    config::{Role, RootKeyConfig},
};
use kms_os::{say, span::Span, system::now};
use kms_recovery::{
    RecoveryError,
    recovered::{Recovered, RestoreError, UnfinishedRestore},
    request::RecoveryRequest,
    restore::{self, Destination, Restore, Restored, new_incarnation},
    seal::NewSeal,
};
use kms_rootkey::{FileProvider, Opener, RootKeyProvider, RootKeys};
use kms_types::{Region, Timestamp, limits::MOST_CLOCK_STEP_MS};
use meridian_local::layout::{DataDir, RESTORE_WARNING};
use serde_json::{Value, json};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    backup::{describe, left_out, read_key, text},
    failure::Failure,
    opener::OpenerArgs,
    recover::{CarryArgs, RestrictionArgs},
    server,
};

/// Examples of the command.
pub const EXAMPLES: &str = "Examples:
  meridian restore /backups --key backup.key --config /etc/meridian/meridian.toml     the newest one there
  meridian restore s3://backups/kms --key backup.key --config /etc/meridian/meridian.toml
  meridian restore /backups --key backup.key --config meridian.toml --history NAME     if it lists several histories
  meridian restore /backups --key backup.key --config meridian.toml --confirm us-east-1 --plan ID     exactly what was shown
  meridian restore us-east-1.backup --key backup.key --config /etc/meridian/meridian.toml --confirm us-east-1
  meridian restore us-east-1.backup --key backup.key --config node-1.toml --others node-2.toml --confirm us-east-1
  meridian restore --from-disk /var/lib/meridian/data.old --config /etc/meridian/meridian.toml
Without --confirm it shows what would be restored and lost, and writes nothing.
With it, a node refuses the data directory until the command has succeeded. If it fails or is
interrupted, run it again. `meridian recover` does this and all the steps around it.";

/// For a user who tries to recover a local cluster by hand.
pub(crate) const LOCAL_ALTERNATIVES: &str = "`local reset` returns a local cluster to its snapshot, \
    if you took one. To practice a recovery, use a deployment from `meridian init`";

/// Flags of `restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Backup files or locations. The newest state among them is restored, including incremental
    /// changes. S3 settings come from the backup section of the configuration.
    #[arg(
        value_name = "FILE|DIR|S3",
        requires = "key",
        required_unless_present = "from_disk"
    )]
    files: Vec<Location>,
    /// Which history to restore, if the backups belong to several. The command lists them.
    #[arg(long, value_name = "NAME", requires = "files")]
    history: Option<String>,
    #[command(flatten)]
    carry: CarryArgs,
    #[command(flatten)]
    restrictions: RestrictionArgs,
    /// The private key of one of the backup's recipients.
    #[arg(long, value_name = "FILE", requires = "files")]
    key: Option<PathBuf>,
    /// Restore from the data directory of a surviving, stopped node instead of a backup.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["files", "history", "carry"])]
    from_disk: Option<PathBuf>,
    /// The root key of that node [default: the one in the configuration].
    #[arg(long, value_name = "FILE", requires = "from_disk")]
    root_key: Option<PathBuf>,
    #[command(flatten)]
    opener: OpenerArgs,
    /// The configuration of the restored Region's first node.
    #[arg(long, value_name = "FILE", env = "MERIDIAN_CONFIG")]
    config: PathBuf,
    /// The configuration of another node of the Region. --confirm writes the Region's new
    /// incarnation to it and to --config. May be repeated.
    #[arg(long, value_name = "FILE")]
    others: Vec<PathBuf>,
    #[command(flatten)]
    storage: crate::data_dir::DataDirArgs,
    /// Restore keys as disabled, so that you can first repeat any revocations made after the
    /// backup.
    #[arg(long, visible_alias = "disabled")]
    keys_disabled: bool,
    /// The Region's name, to confirm the restore. Its old nodes must never run again.
    #[arg(long, value_name = "REGION")]
    confirm: Option<Region>,
    /// The plan id from a run without --confirm. Fails unless exactly that state is restored.
    /// Required if a backup may be forged or cannot be read, and with --carry-keys.
    #[arg(long, value_name = "ID")]
    plan: Option<String>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub async fn run(args: &RestoreArgs) -> Result<(), Failure> {
    let config = server::read_config(&args.config, &args.storage).map_err(Failure::Server)?;
    let other = config.other_root_key();
    let mut config = config.with_delivered_files();
    if let Some(cluster) = DataDir::of_node_config(&args.config) {
        kms_os::say_err!(
            "{RESTORE_WARNING} `{}`, which cannot start again after a restore, because `local up` \
             rewrites its configuration. {LOCAL_ALTERNATIVES}",
            cluster.root().display()
        );
    }
    let is_confirmed = args.confirm.as_ref() == Some(&config.region);
    // Before anything that may fail: a node must not found an empty Region in this directory.
    let target = (is_confirmed && config.role == Role::Data)
        .then(|| UnfinishedRestore::begin(&config.data_dir));
    let request = RecoveryRequest {
        backups: args.files.clone(),
        histories: Vec::from_iter(args.history.clone()),
        keys_disabled: args.keys_disabled,
        confirm: args.plan.clone(),
        ..args.restrictions.add_to(args.carry.request())
    };
    let mut seal = args.restrictions.seal()?;
    let key = args.key.as_deref().map(read_key).transpose()?.map(Arc::new);
    let found = match key.as_slice() {
        [] => {
            let with_other = || read_disk(args, Some(other.as_ref()?)).ok();
            read_disk(args, config.root_key.as_ref()).or_else(|error| with_other().ok_or(error))?
        }
        keys => restore::read_backups(&request, keys, &config).await?,
    };
    let materials = found.open_materials()?;
    let about = found.about.clone();
    let summary = plan(&found, materials, &config, args.keys_disabled);
    let left_out = left_out(&found);
    let mut keys = root_keys(args, &config, is_confirmed, &mut seal)?;
    let is_retired = |it: &RootKeys| found.state().is_root_key_retired(it.newest().recipient());
    if other.is_some() && keys.as_ref().is_some_and(is_retired) {
        config.root_key = other;
        keys = root_keys(args, &config, is_confirmed, &mut seal)?;
    }
    let destination = Destination::new(&found, config.clone(), &args.config, &args.others).await;
    let mut destination =
        destination.map_err(|error| advise(error, &args.config, about.voters.len() > 1))?;
    destination.root_keys = keys;
    let planned = Restore::plan(&request, found, key.as_slice(), destination).await?;

    let mut answer = planned.as_json();
    if let Value::Object(fields) = &mut answer {
        fields.insert("about".into(), describe(&about));
        fields.insert("materials".into(), materials.into());
        fields.insert("left_out".into(), left_out);
        fields.insert("data_dir".into(), json!(config.data_dir));
    }
    if !args.json {
        say!("{summary}");
        planned.lines().iter().for_each(|line| say!("{line}"));
    }
    let Some(target) = target else {
        say::answer(args.json, &answer, || {
            say!(
                "To restore exactly this, add: --confirm {} --plan {}",
                config.region,
                planned.id
            );
        });
        return Err(Failure::RestoreUnconfirmed {
            region: config.region,
            data_dir: config.data_dir,
        });
    };
    let restored = planned
        .execute(args.plan.as_deref(), seal.as_ref(), target?, now())
        .await?;
    if let Value::Object(fields) = &mut answer {
        fields.insert("made".into(), json!(restored.made));
        fields.insert("scheduled".into(), json!(restored.scheduled));
        fields.insert("shares".into(), json!(restored.shares));
    }
    say::answer(args.json, &answer, || {
        say!("{}", done(&config, &restored, about.region_time))
    });
    Ok(())
}

/// Opens the node's root key, if it has one. A run that only plans never asks for a passphrase.
fn root_keys(
    args: &RestoreArgs,
    config: &NodeConfig,
    is_confirmed: bool,
    seal: &mut Option<NewSeal>,
) -> Result<Option<RootKeys>, Failure> {
    let Some(configured) = config.root_key.as_ref().filter(|it| it.file.exists()) else {
        return Ok(None);
    };
    let file = FileProvider::new(&configured.file);
    if seal.is_some() {
        if !file.is_sealed()? {
            return Err(RecoveryError::KeyInClear(configured.file.clone()).into());
        }
        // An interrupted run may have sealed it with the new passphrase.
        let passphrase = seal
            .take()
            .filter(|it| it.shares.is_none())
            .and_then(|it| it.passphrase);
        let opened = passphrase.and_then(|it| file.opened_by(&Opener::Passphrase(it)).ok());
        let opened = opened.ok_or(RecoveryError::AlreadySealed(configured.file.clone()))?;
        return Ok(Some(opened.root_keys()?));
    }
    Ok(match is_confirmed {
        true => Some(args.opener.open_configured(configured)?.root_keys()?),
        false => file.root_keys().ok(),
    })
}

fn read_disk(args: &RestoreArgs, configured: Option<&RootKeyConfig>) -> Result<Recovered, Failure> {
    let root_key = args.root_key.as_ref().or(configured.map(|it| &it.file));
    // The command line lets nobody get here without the one or the other.
    let (dir, root_key) = args
        .from_disk
        .as_ref()
        .zip(root_key)
        .ok_or(RestoreError::Witness)?;
    let root_key = args.opener.open(FileProvider::new(root_key))?;
    Ok(Recovered::from_disk(dir, Some(&root_key))?)
}

/// What comes back, and what does not.
fn plan(found: &Recovered, materials: u64, config: &NodeConfig, keys_disabled: bool) -> String {
    let about = found.about();
    let age = now().millis_since(about.region_time) / 1000 * 1000;
    let key_states = match keys_disabled {
        true => "Keys will be restored as disabled",
        false => "`--keys-disabled` restores keys as disabled",
    };
    let mut text = format!(
        "{}; all {materials} key materials decrypt.\nChanges acknowledged after that time, {} \
         ago, are lost: newer keys are missing, and deletions and revocations are undone, unless \
        they are listed as carried. \
         {key_states}.\nThe other old nodes of `{}` must never run again.",
        text(about),
        Span::from_ms(age),
        about.region,
    );
    for file in found.left_out() {
        text.push_str(&format!(
            "\nLater changes are lost: `{}` is left out: {}",
            file.name.escape_debug(),
            file.why
        ));
    }
    if config.invitation.is_some() {
        text.push_str(
            "\nIt rejoins the Regions that invited it, and adopts the changes that they agreed \
             on. They also supply the stops, IAM changes and replicated material that are listed \
            below. If they were restored from older backups, newer material of multi-Region keys \
             is not merged: use `meridian recover` for all Regions instead.",
        );
        return text;
    }
    let others = about
        .voters
        .iter()
        .filter(|region| **region != about.region);
    let others: Vec<String> = others.map(|region| format!("`{region}`")).collect();
    if !others.is_empty() {
        text.push_str(&format!(
            "\nIt will be the only Region of its deployment. Continue only if {} will never come \
             back.",
            others.join(" and ")
        ));
    }
    text
}

fn done(config: &NodeConfig, restored: &Restored, state_at: Timestamp) -> String {
    let mut text = format!(
        "`{}` is restored in `{}`: start node {}, then add any others with empty data directories \
         (`meridian node add`)",
        config.region,
        config.data_dir.display(),
        config.node
    );
    text.push_str("\nThen `meridian audit import` brings back the audit records from the backups");
    for path in &restored.made {
        text.push_str(&format!(
            "\n`{}` was missing and has been generated: the other nodes need it too",
            path.display()
        ));
    }
    if let Some(dir) = &restored.shares {
        text.push_str(&format!(
            "\nGive each share in `{}` to another person, and delete it here",
            dir.display()
        ));
    }
    if now().millis_since(state_at) > MOST_CLOCK_STEP_MS {
        text.push_str(
            "\nIts time is that of the backup, so rotations, deletions and expiries \
            may wait until you run `meridian region clock` and --confirm it",
        );
    }
    if restored.scheduled > 0 {
        text.push_str(&format!(
            "\n{} keys are scheduled for deletion; their waiting periods start again",
            restored.scheduled
        ));
    }
    text
}

/// The command that helps, where there is one.
fn advise(error: RecoveryError, config: &Path, has_peers: bool) -> Failure {
    let RecoveryError::Restore(error) = error else {
        return error.into();
    };
    let command = match &error {
        RestoreError::SameIncarnation(old) => {
            if has_peers {
                kms_os::say_err!(
                    "The command below splits the deployment unless all other Regions are lost for \
                     good. `meridian recover` handles both cases."
                );
            }
            // sed finds nothing in UTF-16.
            let is_utf8 = std::fs::read_to_string(config)
                .map(zeroize::Zeroizing::new)
                .is_ok();
            let config = config.to_string_lossy();
            let config = shell_words::quote(&config);
            let new = new_incarnation();
            match is_utf8 {
                true => format!("sed -i 's/{old}/{new}/' {config}"),
                false => format!("repeat the command with --others {config}"),
            }
        }
        RestoreError::NotEmpty(dir) => {
            let dir = dir.to_string_lossy();
            format!("mv {0} {0}.old", shell_words::quote(&dir))
        }
        _ => return error.into(),
    };
    Failure::RestoreAdvised {
        error: Box::new(error),
        command,
    }
}
