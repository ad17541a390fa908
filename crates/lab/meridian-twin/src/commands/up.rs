//! `meridian twin up`.

use clap::Args;
use kms_os::say;
use meridian_local::commands::flags::DirArgs;
use std::path::PathBuf;

use crate::{
    Error,
    twin_file::{self, Twin},
    up::{self, Shape},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian twin up prod.twin
  eval \"$(meridian local env)\"                as the root of the account
  AWS_ACCESS_KEY_ID=AROA... ./application     as the role with this id
  meridian local kill us-east-1
  meridian local down --wipe

Keys have new key material, so ciphertexts from AWS cannot be decrypted.";

const SHOWN_DIFFERENCES: usize = 10;

/// Flags of `twin up`.
#[derive(Debug, Args)]
pub struct UpArgs {
    /// The twin file written by `twin read`.
    twin: PathBuf,
    #[command(flatten)]
    dir: DirArgs,
    #[command(flatten)]
    shape: Shape,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &UpArgs) -> Result<(), Error> {
    let Twin { account, .. } = twin_file::load(&args.twin)?;
    let dir = args.dir.dir_to_start(|dir| dir.cluster_file().exists())?;
    let built = up::up(&account, &dir, &args.shape).await?;
    let summary = dir.aws().join("twin.json");
    kms_os::file::private_dir(&dir.aws())?;
    twin_file::save(&summary, &built)?;
    say::answer(args.json, &built, || {
        say!(
            "The twin of account {} is listening on {}",
            account.id,
            built.endpoint
        );
        say!(
            "  eval \"$(meridian local env --data-dir '{}')\"     act as its root user",
            dir.root().display()
        );
        if let Some((arn, id)) = built
            .access_key_ids
            .iter()
            .find(|(arn, _)| account.identities.contains_key(*arn))
        {
            say!("  export AWS_ACCESS_KEY_ID={id}     then act as {arn}");
        }
        built
            .differences
            .iter()
            .take(SHOWN_DIFFERENCES)
            .for_each(|how| say!("Difference from AWS: {how}"));
        say!(
            "`{}` lists every role's id and all differences ({}).",
            summary.display(),
            built.differences.len()
        );
    });
    Ok(())
}
