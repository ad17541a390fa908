//! `meridian region registers`: a snapshot of what a Region has agreed on, without any material.

use clap::Args;
use kms_admin::admin_messages as messages;
use kms_os::{error::io_error, file::write_output, say};
use kms_procedures::registers::for_each;
use kms_types::{KeyId, Region};
use serde_json::{Value, json};
use std::path::PathBuf;

use crate::{failure::Failure, operate::target::Target};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region registers --in eu-west-1
  meridian region registers --in eu-west-1 --key mrk-0123...
  meridian region registers --in eu-west-1 --output registers.jsonl    one JSON object per line";

/// Flags of `region registers`.
#[derive(Debug, Args)]
pub struct RegistersArgs {
    /// This key only.
    #[arg(long, value_name = "KEY_ID")]
    key: Option<KeyId>,
    /// Write one JSON object per line into this file.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// The Region [default: that of --admin, or a local cluster's first].
    #[arg(long = "in", value_name = "REGION")]
    region: Option<Region>,
    #[command(flatten)]
    access: Target,
    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) async fn run(args: &RegistersArgs) -> Result<(), Failure> {
    let leader = args.access.open()?.leader(args.region.as_ref()).await?;
    // Written only when every page has arrived: part of an export would look like all of it.
    let mut export = String::new();
    let mut count = 0_usize;
    for_each(leader, args.key, |register, index| {
        count += 1;
        match &args.output {
            Some(_) => export.push_str(&format!("{}\n", as_json(register, index))),
            None if args.json => say!("{}", as_json(register, index)),
            None => print(register),
        }
    })
    .await?;
    if let Some(path) = &args.output {
        write_output(path, export.as_bytes()).map_err(io_error("write", path))?;
        let answer = json!({ "file": path, "registers": count });
        say::answer(args.json, &answer, || {
            say!("{count} registers in `{}`", path.display());
        });
    }
    Ok(())
}

fn as_json(register: &messages::RegisterView, index: u64) -> Value {
    json!({
        "key": register.key,
        "promised": register.promised,
        "accepted": register.accepted,
        "committed": register.committed,
        "primary": register.primary,
        "members": register.members,
        "phase": register.phase,
        "current": register.current,
        "materials": register.materials,
        "displaced": register.displaced,
        "unsafe_promotions": register.unsafe_promotions,
        "sequence": register.sequence,
        "read_at_index": index,
    })
}

fn print(register: &messages::RegisterView) {
    let outstanding = match register.accepted == register.committed {
        true => String::new(),
        false => format!("  accepted {}", register.accepted),
    };
    say!(
        "{}  committed {}{outstanding}  promised {}  {}  primary {}  members {}",
        register.key,
        register.committed,
        register.promised,
        register.phase,
        register.primary,
        register.members.join(", ")
    );
}
