//! `meridian region recovery-key`: the key that opens the secrets of access keys when the Region
//! that keeps them is lost (docs/adr/0033).

use clap::Args;
use kms_admin::admin_messages as messages;
use kms_crypto::RecoveryKey;
use kms_os::{
    error::{cannot_create, io_error},
    file::write_private,
    say,
    system::OsEntropy,
};
use kms_types::Entropy;
use serde_json::json;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

use crate::{
    failure::Failure,
    operate::{key_error::KeyError, progress_marker::ProgressMarker, target::Target},
};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region recovery-key --output recovery.key
  meridian region promote --lost us-east-1 --recovery-key recovery.key    when the identity home is lost
A new key replaces the one before: make one after each use, and when somebody may have copied it.";

/// Flags of `region recovery-key`.
#[derive(Debug, Args)]
pub struct RecoveryKeyArgs {
    /// Where to write the key. Must not exist.
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(args: &RecoveryKeyArgs) -> Result<(), Failure> {
    let access = args.access.open()?;
    let marker = args.output.with_added_extension("unfinished");
    let marker = ProgressMarker::new(marker, "region recovery-key");
    // First: a key that secrets are sealed for and nobody has would be worse than an unused file.
    if !args.output.exists() {
        marker.set()?;
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let seed = Zeroizing::new(entropy.array::<32>());
        let text = Zeroizing::new(hex::encode(seed.as_slice()));
        write_private(&args.output, text.as_bytes())?;
    } else if !marker.is_set()? {
        return Err(KeyError::OutputExists(args.output.clone()).into());
    }
    let seed = read_seed(&args.output)?;
    let key = RecoveryKey::from_seed(&seed).map_err(cannot_create("the recovery key"))?;
    let mut client = access.leader(None).await?;
    // The asked node says where the home is; behind `--admin` only that node can be reached.
    let status = client.status(messages::StatusRequest::default()).await?;
    let home = status.identity_home;
    if let Some((home, _)) = access.regions().find(|(region, _)| region.as_str() == home) {
        client = access.leader(Some(home)).await?;
    }
    let request = messages::RecoveryKeyRequest {
        public_key: key.public().bytes().to_vec(),
    };
    let done = client.set_recovery_key(request).await?;
    marker.clear()?;
    let answer = json!({ "summary": done.summary, "file": args.output });
    say::answer(args.json, &answer, || {
        say!("{}; keep `{}` safe", done.summary, args.output.display());
    });
    Ok(())
}

/// The seed in a file that [`run`] wrote.
pub(crate) fn read_seed(path: &Path) -> Result<Zeroizing<[u8; 32]>, Failure> {
    let text = Zeroizing::new(kms_os::file::read_to_string(path).map_err(io_error("read", path))?);
    let mut seed = Zeroizing::new([0; 32]);
    match hex::decode_to_slice(text.trim(), seed.as_mut_slice()) {
        Ok(()) => Ok(seed),
        Err(_) => Err(Failure::NoRecoveryKey(path.to_owned())),
    }
}
