//! `meridian region prepare`.

use clap::Args;
use kms_admin::node_file::Role;
use kms_os::say;
use kms_procedures::regions::prepare::{NewRegion, prepare};
use kms_types::{NodeId, Region};
use std::path::PathBuf;

use crate::{failure::Failure, kit::file::offline_trust};

pub(super) const EXAMPLES: &str = "Examples:
  meridian region prepare ap-south-1 --output /etc/meridian/ap-south-1
  meridian region prepare eu-central-1 --witness --output ./witness
  meridian region prepare ap-south-1 --output ./ap-south-1 --ca-dir ./pki --nodes 3    certificates too
A prepared Region starts empty. To bring back a lost one with its keys, use `meridian recover`.";

/// Flags of `region prepare`.
#[derive(Debug, Args)]
pub struct PrepareArgs {
    /// The Region.
    region: Region,
    /// Prepare a witness, which votes but holds no key material.
    #[arg(long)]
    witness: bool,
    /// The directory for `region.json`, `signing.key` and a data Region's `root.key`. None of them
    /// may exist yet.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Also issue node certificates, with the `ca.pem` and `ca.key` in this directory.
    #[arg(long, value_name = "DIR", requires = "nodes")]
    ca_dir: Option<PathBuf>,
    /// The number of nodes.
    #[arg(long, requires = "ca_dir")]
    nodes: Option<NodeId>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub(super) fn run(args: &PrepareArgs) -> Result<(), Failure> {
    let region = NewRegion {
        region: &args.region,
        role: match args.witness {
            true => Role::Witness,
            false => Role::Data,
        },
        output: &args.output,
        certificates: args.ca_dir.as_deref().zip(args.nodes),
    };
    let prepared = prepare(&region, &offline_trust())?;
    say::answer(args.json, &prepared, || {
        say!(
            "{} is prepared in `{}`. Next, run `meridian region invite` to add it, or \
             `meridian region renew` to restore it.",
            args.region,
            args.output.display()
        );
    });
    Ok(())
}
