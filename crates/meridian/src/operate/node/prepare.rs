//! `meridian node prepare`: the directory of a new node, modelled on that of an existing one.

use clap::Args;
use kms_os::say;
use kms_pki::authority::{Authority, hosts::HostAuthority};
use kms_procedures::{delivery::saved::SavedSecrets, kit::Kit};
use kms_recovery::{
    directories::{self, parse_host},
    new_node::{self, NewNode, PreparedNode},
};
use kms_types::NodeId;
use serde_json::json;
use std::path::PathBuf;

use crate::{failure::Failure, kit::file::KitOpenerArgs, operate::target::Target, server};

pub(super) const EXAMPLES: &str = "Examples:
  meridian node prepare 4 --host 10.1.0.14 --like us-east-1-node-1 --kit recovery.kit --output us-east-1-node-4

Copy the directory to the host, start the node, and run the `node add` command that this prints.";

/// Flags of `node prepare`.
#[derive(Debug, Args)]
pub struct PrepareArgs {
    /// The new node's number.
    #[arg(value_parser = clap::value_parser!(NodeId).range(1..))]
    node: NodeId,
    /// Its name or address. It gets the same ports as the node of --like.
    #[arg(long, value_parser = parse_host)]
    host: String,
    /// The directory of a node of the same Region. Its keys and settings are copied, but no data.
    #[arg(long, value_name = "DIR")]
    like: PathBuf,
    /// The recovery kit, which issues the certificates.
    #[arg(long, value_name = "FILE", required_unless_present = "ca_dir")]
    kit: Option<PathBuf>,
    #[command(flatten)]
    opener: KitOpenerArgs,
    /// The `authority` directory, instead of a kit.
    #[arg(long, value_name = "DIR", conflicts_with = "kit")]
    ca_dir: Option<PathBuf>,
    /// The new directory.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(super) async fn run(args: &PrepareArgs) -> Result<(), Failure> {
    let path = directories::config_in(&args.like);
    let like = server::read_config(&path, &Default::default()).map_err(Failure::Server)?;
    let like = like.with_delivered_files();
    let access = args.access.open()?;
    let kit = args
        .kit
        .as_ref()
        .map(|it| args.opener.open(it))
        .transpose()?;
    let saved = kit
        .as_ref()
        .and_then(|kit| SavedSecrets::of(&access, kit).ok());
    let (authority, api_authority) = authorities(args, kit)?;
    let node = NewNode {
        node: args.node,
        host: &args.host,
        like_path: &path,
        like: &like,
        authority: &authority,
        api_authority: api_authority.as_ref(),
        saved: saved.as_ref(),
        output: &args.output,
    };
    let PreparedNode { next, note } = new_node::prepare(&access, &node).await?;
    let answer = json!({ "output": args.output, "next": next, "note": note });
    say::answer(args.json, &answer, || {
        say!(
            "Copy `{}` to {} and start the node. Then run:\n{next}",
            args.output.display(),
            args.host
        );
        note.iter().for_each(|note| say!("{note}"));
    });
    Ok(())
}

fn authorities(
    args: &PrepareArgs,
    kit: Option<Kit>,
) -> Result<(Authority, Option<HostAuthority>), Failure> {
    if let Some(kit) = kit {
        return Ok((kit.authority, Some(kit.api_authority)));
    }
    let dir = args.ca_dir.clone().unwrap_or_default();
    let api = dir
        .join("api-ca.key")
        .exists()
        .then(|| HostAuthority::load(&dir));
    Ok((Authority::load(&dir)?, api.transpose()?))
}
