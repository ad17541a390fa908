//! `meridian region rekey`.

use clap::Args;
use kms_admin::{access::Access, admin_messages as messages, confirm::ConfirmArgs};
use kms_os::say;
use kms_procedures::{
    Remainder,
    rekey::{KeyFiles, Rekey, RekeyReport, keys_to_rotate},
};
use kms_rootkey::FileProvider;
use kms_types::Region;
use meridian_local::layout::DataDir;
use serde_json::json;
use std::path::PathBuf;

use crate::{
    failure::Failure,
    kit::file::DeliveryArgs,
    opener::OpenerArgs,
    operate::{notify, secrets, target::Target},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region rekey us-east-1 --kit recovery.kit
  meridian region rekey us-east-1                          a Region of a local cluster
  meridian region rekey us-east-1 --files DIR              makes keys in your copies; copy them to the nodes, and repeat it
  meridian region rekey us-east-1 --list ...               the keys whose material is still to be rotated";

/// Keys that are printed for a person; JSON has all.
const SHOWN: usize = 20;

/// Flags of `region rekey`.
#[derive(Debug, Args)]
pub struct RekeyArgs {
    /// The Region.
    region: Region,
    /// A directory with your copies of the Region's `root.key` and `signing.key` [default: those of
    /// a local cluster].
    #[arg(long, value_name = "DIR", conflicts_with = "kit")]
    files: Option<PathBuf>,
    #[command(flatten)]
    kit: DeliveryArgs,
    /// Only list the keys whose material is still to be rotated.
    #[arg(long)]
    list: bool,
    /// Report a theft: an alarm stays until each exposed secret is replaced or acknowledged. Remove
    /// the node first. With the kit, use `meridian theft`.
    #[arg(long, conflicts_with_all = ["list", "kit"])]
    stolen: bool,
    #[command(flatten)]
    opener: OpenerArgs,
    #[command(flatten)]
    confirm: ConfirmArgs,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(args: &RekeyArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let report = match args.list {
        true => None,
        false => Some(replace_keys(args, &access).await?),
    };
    let steps = report.as_ref().map_or(&[][..], |it| &it.steps);
    let exposed = keys_to_rotate(&access, &args.region).await?;
    let keys = exposed.iter();
    let answer = json!({
        "done": steps,
        "to_rotate": Vec::from_iter(keys.map(|key| json!({ "arn": key.arn, "what": key.what }))),
        "secrets": report.as_ref().map(|it| secrets::as_json(&it.secrets)),
    });
    say::answer(args.json, &answer, || {
        steps.iter().for_each(|line| say!("{line}."));
        print_exposed(&exposed);
        report.iter().for_each(|it| secrets::print(&it.secrets));
    });
    let remainders = report.map(|it| it.remainders).unwrap_or_default();
    Ok(Remainder::conclude(&remainders)?)
}

async fn replace_keys(args: &RekeyArgs, access: &Access) -> Result<RekeyReport, Failure> {
    let rekey = Rekey {
        access,
        region: &args.region,
        is_stolen: args.stolen,
        confirm: &args.confirm,
        notify,
    };
    let kit = args.kit.open()?;
    let prepared = rekey.prepare().await?;
    if let Some(kit) = kit {
        return Ok(rekey.deliver(prepared, &kit).await?);
    }
    let (root_key, signing_key) =
        match (&args.files, &access.local().map(DataDir::new).transpose()?) {
            (Some(dir), _) => (dir.join("root.key"), dir.join("signing.key")),
            (None, Some(dir)) => (dir.root_key(&args.region), dir.signing_key(&args.region)),
            (None, None) => return Err(Failure::NoKeyFiles),
        };
    let open = || args.opener.open(FileProvider::new(root_key));
    let files = KeyFiles {
        root_key: prepared.has_root_key().then(open).transpose()?,
        signing_key,
        are_shared: args.files.is_none(),
    };
    Ok(rekey.execute(prepared, &files).await?)
}

fn print_exposed(keys: &[messages::KeyToRotate]) {
    if keys.is_empty() {
        return say!("No key still encrypts with material from before the rekey.");
    }
    say!(
        "Anyone with the disk and the root key could read the material of {} keys. Rotate them",
        keys.len()
    );
    say!("to protect new data, and re-encrypt the existing data:");
    for key in keys.iter().take(SHOWN) {
        say!("  {}  {}", key.arn, key.what);
    }
    if keys.len() > SHOWN {
        say!(
            "  and {} more: --list --json has them all",
            keys.len() - SHOWN
        );
    }
}
