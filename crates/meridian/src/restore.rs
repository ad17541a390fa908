//! `meridian restore`: a Region begins anew from a backup, or from what is left on the disk of one
//! of its nodes (docs/operate/backup.md).

use clap::Args;
use kms_node::{
    NodeConfig,
    backup::{Location, Wanted},
    restore::{Recovered, RestoreError, Restored, RestoredKeys},
};
use kms_rootkey::FileProvider;
use kms_types::{Entropy, Incarnation, Region};
use meridian_local::{
    error::io_error,
    files::replace_private,
    say,
    span::Span,
    system::{OsEntropy, now},
};
use serde_json::json;
use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    aws,
    backup::{describe, left_out, read_key, text},
    failure::Failure,
    opener::OpenerArgs,
    server,
};

/// Examples of the command.
pub const EXAMPLES: &str = "Examples:
  meridian restore /backups --key backup.key --config /etc/meridian/meridian.toml     the newest one there
  meridian restore s3://backups/kms --key backup.key --config /etc/meridian/meridian.toml
  meridian restore us-east-1.backup --key backup.key --config /etc/meridian/meridian.toml --confirm us-east-1
  meridian restore us-east-1.backup --key backup.key --config node-1.toml --others node-2.toml --confirm us-east-1
  meridian restore --from-disk /var/lib/meridian.old --config /etc/meridian/meridian.toml    when most nodes are lost
Without --confirm it says what would come back and what would not, and writes nothing.";

/// Flags of `restore`.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup, with all changes that follow it; or the place that has the newest one.
    #[arg(
        value_name = "FILE|DIR|S3",
        requires = "key",
        required_unless_present = "from_disk"
    )]
    file: Option<Location>,
    /// The private half of a recipient's key.
    #[arg(long, value_name = "FILE", requires = "file")]
    key: Option<PathBuf>,
    /// Instead of a backup: the data directory of a node that is left, and does not run.
    #[arg(long, value_name = "DIR", conflicts_with = "file")]
    from_disk: Option<PathBuf>,
    /// The root key of that node [default: the one of the configuration].
    #[arg(long, value_name = "FILE", requires = "from_disk")]
    root_key: Option<PathBuf>,
    #[command(flatten)]
    opener: OpenerArgs,
    /// The configuration of the node that begins the Region anew, alone.
    #[arg(long, value_name = "FILE", env = "MERIDIAN_CONFIG")]
    config: PathBuf,
    /// The configurations of the Region's other nodes, where they are at hand: with --confirm all
    /// of them, and that of --config, get the Region's new identity. May be repeated.
    #[arg(long, value_name = "FILE")]
    others: Vec<PathBuf>,
    /// Bring keys back disabled, until somebody has looked at what was revoked meanwhile.
    #[arg(long, visible_alias = "disabled")]
    keys_disabled: bool,
    /// The name of the Region, typed: what is left of it elsewhere must never run again.
    #[arg(long, value_name = "REGION")]
    confirm: Option<Region>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub async fn run(args: &RestoreArgs) -> Result<(), Failure> {
    let mut config = server::read_config(&args.config).map_err(Failure::Server)?;
    let found = read(args, &config).await?;
    let mut checked = found.check(&config);
    if let Err(RestoreError::SameIncarnation(lost)) = checked
        && !args.others.is_empty()
        && args.confirm.as_ref() == Some(&config.region)
    {
        renew_identity(args, lost)?;
        config = server::read_config(&args.config).map_err(Failure::Server)?;
        checked = found.check(&config);
    }
    checked.map_err(|error| advise(error, &args.config))?;
    let materials = found.open_materials()?;
    if !args.json {
        say!("{}", plan(&found, materials, &config));
    }
    if args.confirm.as_ref() != Some(&config.region) {
        return Err(Failure::RestoreUnconfirmed {
            region: config.region,
            data_dir: config.data_dir,
        });
    }
    let keys = match args.keys_disabled {
        true => RestoredKeys::Disabled,
        false => RestoredKeys::AsTheyWere,
    };
    let restored = found.restore(&config, keys, now())?;
    let answer = json!({
        "about": describe(found.about()),
        "materials": materials,
        "made": restored.made,
        "left_out": left_out(&found),
        "scheduled": restored.scheduled,
        "data_dir": config.data_dir,
    });
    say::answer(args.json, &answer, || say!("{}", done(&config, &restored)));
    Ok(())
}

/// The Region's identity is in its nodes' configurations, and in the list of voters beside it.
fn renew_identity(args: &RestoreArgs, lost: Incarnation) -> Result<(), Failure> {
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let new = Incarnation::from_random(entropy.array()).to_string();
    for path in args.others.iter().chain([&args.config]) {
        let text = fs::read_to_string(path).map_err(io_error("read", path))?;
        replace_private(path, text.replace(&lost.to_string(), &new).as_bytes())?;
    }
    Ok(())
}

async fn read(args: &RestoreArgs, config: &NodeConfig) -> Result<Recovered, Failure> {
    if let (Some(file), Some(key)) = (&args.file, &args.key) {
        let (place, name) = file.clone().of_backup();
        let newest = || Wanted::Newest(config.region.clone());
        let wanted = name.map_or_else(newest, Wanted::Named);
        let key = Arc::new(read_key(key)?);
        return Ok(Recovered::from_archive(&aws::open(place)?, wanted, &key).await?);
    }
    let configured = config.root_key.as_ref().map(|root_key| &root_key.file);
    let root_key = args.root_key.as_ref().or(configured);
    // The command line lets nobody get here without the one or the other.
    let (dir, root_key) = args
        .from_disk
        .as_ref()
        .zip(root_key)
        .ok_or(RestoreError::Witness)?;
    let root_key = args.opener.open(FileProvider::new(root_key))?;
    Ok(Recovered::from_disk(dir, &root_key)?)
}

/// What comes back, and what does not.
fn plan(found: &Recovered, materials: u64, config: &NodeConfig) -> String {
    let about = found.about();
    let age = now().millis_since(about.region_time) / 1000 * 1000;
    let mut text = format!(
        "{}; all {materials} key materials open.\n\
         Nobody remembers what was acknowledged after that, {} ago: keys that were made are \
         missing, and deletions and revocations are undone. `--disabled` brings keys back \
         disabled.\n\
         Other nodes of the earlier `{}` must never run again.",
        text(about),
        Span::from_ms(age),
        about.region,
    );
    for file in found.left_out() {
        text.push_str(&format!(
            "\nLater changes are lost: `{}` is left out: {}",
            file.name, file.why
        ));
    }
    if config.invitation.is_some() {
        text.push_str(
            "\nIt goes on among the Regions that have invited it, and follows what they agreed on.",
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
            "\nIt will be the only Region of its deployment. Go on only if {} will never come \
             back.",
            others.join(" and ")
        ));
    }
    text
}

fn done(config: &NodeConfig, restored: &Restored) -> String {
    let mut text = format!(
        "`{}` is restored in `{}`: start node {}, then add the others with empty data directories \
         (`meridian node add`)",
        config.region,
        config.data_dir.display(),
        config.node
    );
    for path in &restored.made {
        text.push_str(&format!(
            "\n`{}` was missing and is made anew: the other nodes need it too",
            path.display()
        ));
    }
    if restored.scheduled > 0 {
        text.push_str(&format!(
            "\n{} keys are scheduled for deletion, and wait for their whole window again",
            restored.scheduled
        ));
    }
    text
}

/// The command that helps, where there is one.
fn advise(error: RestoreError, config: &Path) -> Failure {
    let command = match &error {
        RestoreError::SameIncarnation(old) => {
            let entropy: &mut dyn Entropy = &mut OsEntropy;
            let new = Incarnation::from_random(entropy.array());
            format!("sed -i 's/{old}/{new}/' {}", config.display())
        }
        RestoreError::NotEmpty(dir) => format!("mv {0} {0}.old", dir.display()),
        _ => return error.into(),
    };
    Failure::RestoreAdvised {
        error: Box::new(error),
        command,
    }
}
