//! Runs a command for a client of the control API or the console, inside the server's process.

use clap::{
    Parser, Subcommand,
    error::{ContextKind, ErrorKind},
};
use futures::channel::oneshot;
use kms_admin::{access::Access, confirm::ConfirmArgs};
use kms_os::{error::cannot_create, verdict::CheckError};
use kms_procedures::{
    Remainder,
    home_secrets::HomeSecrets,
    promotion::{Promotion, PromotionScope},
};
use kms_types::Region;
use serde_json::json;
use std::{error::Error as _, ffi::OsString, thread};

use super::{LocalCommand, clock::ClockCommand, flags::CommandOutput, output_of};
use crate::{
    error::Error,
    layout::{Cluster, DataDir},
    operator,
};

/// An overflow would end the server, and a local cluster with it.
const STACK_BYTES: usize = 16 << 20;

/// What the commands of a server act on.
pub enum RemoteTarget {
    /// A local cluster.
    Local(DataDir),
    /// Another deployment, which has no `local` commands.
    Deployment(Box<Access>),
}

#[derive(Debug, Parser)]
#[command(no_binary_name = true)]
enum RemoteCommand {
    #[command(subcommand)]
    Local(LocalCommand),
    #[command(subcommand)]
    Region(RegionCommand),
}

#[derive(Debug, Subcommand)]
enum RegionCommand {
    Promote {
        lost: Region,
        #[arg(long = "in")]
        candidate: Option<Region>,
    },
}

/// Runs the command until it ends, or the caller stops waiting. It gets a thread of its own,
/// because commands block on files.
pub async fn run(target: RemoteTarget, words: Vec<String>) -> Result<CommandOutput, Error> {
    let (mut sender, receiver) = oneshot::channel();
    let failed = || cannot_create("a thread for the command");
    let work = move || {
        let wanted = async {
            tokio::select! {
                result = execute(target, words) => result,
                () = sender.cancellation() => Err(Error::Interrupted),
            }
        };
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().build().map_err(failed());
        let result = runtime.map(|it| it.block_on(wanted));
        _ = sender.send(result.unwrap_or_else(|error| Err(error.into())));
    };
    let thread = thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(work).map_err(failed())?;
    receiver.await.map_err(|_| Error::Interrupted)?
}

async fn execute(target: RemoteTarget, words: Vec<String>) -> Result<CommandOutput, Error> {
    let mut command = match (parse(&target, words)?, target) {
        (RemoteCommand::Local(command), RemoteTarget::Local(_)) => command,
        (RemoteCommand::Local(_), RemoteTarget::Deployment(_)) => {
            return Err(Error::Usage("this is not a local cluster".into()));
        }
        (RemoteCommand::Region(command), RemoteTarget::Local(dir)) => {
            let access = operator::access(&dir, &Cluster::open(&dir)?.regions)?;
            return promote(&access, command).await;
        }
        (RemoteCommand::Region(command), RemoteTarget::Deployment(access)) => {
            return promote(&access, command).await;
        }
    };
    match &mut command {
        LocalCommand::Reset(args) => args.confirm.set_unattended(),
        LocalCommand::RemoveRegion(args) => args.confirm.set_unattended(),
        LocalCommand::Clock(ClockCommand::Advance(args)) => args.confirm.set_unattended(),
        _ => {}
    }
    output_of(&command).await
}

fn parse(target: &RemoteTarget, words: Vec<String>) -> Result<RemoteCommand, Error> {
    let is_local = words.first().is_some_and(|word| word == "local");
    let flags_end = words.iter().position(|word| word == "--");
    let mut words = Vec::from_iter(words.into_iter().map(OsString::from));
    if let (true, RemoteTarget::Local(dir)) = (is_local, target) {
        let at = flags_end.unwrap_or(words.len());
        words.splice(at..at, ["--data-dir".into(), dir.root().into()]);
    }
    RemoteCommand::try_parse_from(words).map_err(|error| Error::Usage(describe(&error)))
}

/// The parser's own text is about a command line, which this client has not typed.
fn describe(error: &clap::Error) -> String {
    let part = |kind| error.get(kind).map(ToString::to_string);
    let argument = part(ContextKind::InvalidArg).unwrap_or_default();
    let subject = match (error.kind(), part(ContextKind::InvalidValue)) {
        (_, Some(value)) => format!("invalid value `{value}` for `{argument}`"),
        (ErrorKind::ArgumentConflict, _) => format!("`{argument}` cannot be used with"),
        (kind, None) => format!("{kind}: {argument}"),
    };
    let choices = part(ContextKind::ValidValue).filter(|it| !it.is_empty());
    let details = [
        error.source().map(ToString::to_string),
        choices.map(|choices| format!("it must be one of {choices}")),
        part(ContextKind::PriorArg),
    ];
    let parts = [subject].into_iter().chain(details.into_iter().flatten());
    Vec::from_iter(parts).join(": ")
}

async fn promote(access: &Access, command: RegionCommand) -> Result<CommandOutput, Error> {
    let RegionCommand::Promote { lost, candidate } = command;
    let promotion = Promotion {
        access,
        scope: PromotionScope::Lost(lost),
        candidate,
        is_unsafe: false,
        accepts_iam_loss: false,
        confirm: &ConfirmArgs::typed(""),
        secrets: &HomeSecrets::None,
    };
    let report = promotion.run().await?;
    // The lines of the keys say why they were refused.
    Remainder::conclude(&report.remainders).map_err(|error| match error {
        CheckError::Failed(why) => CheckError::Failed(format!("{why}\n{report}")),
        CheckError::Skipped(why) => CheckError::Skipped(format!("{why}\n{report}")),
    })?;
    Ok(CommandOutput {
        text: report.to_string(),
        json: format!("{:#}", json!(report)),
        wants_json: true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_is_described_without_the_usage_of_a_command_line() {
        let target = RemoteTarget::Local(DataDir::new("/cluster".as_ref()).unwrap());
        for (words, expected) in [
            ("local heal --id=x", "invalid value `x` for `--id <ID>`"),
            ("local latency --preset=x", "it must be one of aws"),
            ("local heal --all --id=1", "`--all` cannot be used with"),
            ("local kill --data-dir=/other -- us-east-1", "--data-dir"),
            ("region promote us-east-1 --unsafe", "--unsafe"),
        ] {
            let words = words.split(' ').map(str::to_owned).collect();
            let said = parse(&target, words).unwrap_err().to_string();
            assert!(said.contains(expected) && !said.contains('\n'), "{said}");
        }
    }
}
