//! `meridian key`: one key's primary, moved by an operator; and who would miss the key.

use clap::Subcommand;
use meridian_local::region_notes::MAX_DETAILED_REGIONS;

use crate::{
    failure::Failure,
    operate::{
        key_list,
        key_stop::{self, KeyStopCommand},
        key_target::WithTarget,
        region::{PromoteKeyArgs, promote_key},
        rescue,
        safe_to_delete::{self, SafeToDeleteArgs},
    },
};

/// Commands of `meridian key`.
#[derive(Debug, Subcommand)]
pub enum KeyCommand {
    /// List keys with their states and aliases.
    #[command(after_help = key_list::EXAMPLES)]
    List(key_list::ListArgs),
    /// Stops and bounds.
    #[command(flatten)]
    Restrict(KeyStopCommand),
    /// Make a Region the primary of a key whose primary Region is lost.
    #[command(after_help = "Examples:
  meridian key promote mrk-0123... --in eu-west-1
  meridian key promote mrk-0123... --in eu-west-1 --unsafe    only when no majority of Regions can be reached
If the primary Region is available, use `aws kms update-primary-region` instead.")]
    Promote(PromoteKeyArgs),
    /// Give the default policy to a key whose policy locks everyone out. Needs the recovery kit.
    #[command(after_help = rescue::EXAMPLES)]
    Rescue(rescue::RescueArgs),
    /// Compare a key's policy, aliases, tags, grants and state between its Regions.
    #[command(after_help = meridian_drift::DIFF_EXAMPLES)]
    Diff(WithTarget<meridian_drift::DiffArgs>),
    /// Copy a key's policy, aliases, tags and grants from one Region to the others.
    #[command(after_help = meridian_drift::SYNC_EXAMPLES)]
    Sync(WithTarget<meridian_drift::SyncArgs>),
    /// Check whether anything may still need a key, before deleting it.
    #[command(after_help = "Examples:
  meridian key safe-to-delete alias/payments
  meridian key safe-to-delete 1234abcd-... --unused-for 365d --json
  meridian key safe-to-delete \"$KEY\" && aws kms schedule-key-deletion --key-id \"$KEY\"
A key is `safe` if it is older than the period, and either was never used and has no grant or public
key, or has been disabled in every Region for the period without an attempt to use it. Any other
idle key is `unknown`, because stored ciphertexts may still need it.")]
    SafeToDelete(SafeToDeleteArgs),
}

/// Runs the command.
pub async fn run(command: KeyCommand) -> Result<(), Failure> {
    match command {
        KeyCommand::List(args) => key_list::run(&args).await,
        KeyCommand::Restrict(command) => key_stop::run(&command).await,
        KeyCommand::Promote(args) => promote_key(args).await,
        KeyCommand::Rescue(args) => rescue::run(&args).await,
        KeyCommand::Diff(args) => {
            Ok(meridian_drift::diff(&args.own, args.target().await?, MAX_DETAILED_REGIONS).await?)
        }
        KeyCommand::Sync(args) => Ok(meridian_drift::sync(&args.own, args.target().await?).await?),
        KeyCommand::SafeToDelete(args) => safe_to_delete::run(&args).await,
    }
}
