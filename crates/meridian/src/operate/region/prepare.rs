//! `meridian region prepare`: the keys and the identity of a Region that is to come in. Contacts
//! nobody.

use clap::Args;
use kms_admin::first_keys::write_region_keys;
use kms_os::{
    error::{cannot_create, damaged, io_error},
    file::{secret_dir, write_private},
    say,
    system::{OsEntropy, now},
};
use kms_pki::authority::{Authority, PkiError};
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_types::{Entropy, Incarnation, NodeId, Region};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

use super::rekey::key_files::{name, read_seeds};
use crate::{
    cert::trust,
    failure::Failure,
    operate::{key_error::KeyError, progress_marker::ProgressMarker},
};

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

/// What `region invite` has to know of a Region; nothing secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PreparedRegion {
    /// The Region.
    pub(super) region: Region,
    /// `data` or `witness`.
    pub(super) role: String,
    /// The identity of its history, drawn here.
    pub(super) incarnation: Incarnation,
    /// The public half of its signing key, in hex.
    pub(super) verifying_key: String,
}

impl PreparedRegion {
    /// Reads `region.json`, or the one in a directory.
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let path = if path.is_dir() {
            path.join("region.json")
        } else {
            path.to_owned()
        };
        let text = kms_os::file::read_text_file(&path).map_err(io_error("read", &path))?;
        Ok(serde_json::from_str(&text).map_err(damaged(&path))?)
    }
}

/// Runs the command.
pub(super) fn run(args: &PrepareArgs) -> Result<(), Failure> {
    let failed = || cannot_create(format!("the certificates of {}", args.region));
    let authority = args
        .ca_dir
        .as_deref()
        .map(Authority::load)
        .transpose()
        .map_err(failed())?;
    if let Some(authority) = &authority {
        trust::check_offline(authority, &args.output, None)?;
    }
    secret_dir(&args.output)?;
    let role = if args.witness { "witness" } else { "data" };
    let command = format!("region prepare {} ({role})", args.region);
    let marker = ProgressMarker::new(args.output.join(".unfinished"), &command);
    let files = files(args);
    // The files of an interrupted run are completed. Any others may be those of a running Region.
    if !marker.is_set()? {
        if let Some(existing) = files.iter().find(|file| file.exists()) {
            return Err(KeyError::OutputExists(existing.clone()).into());
        }
        marker.set()?;
    }
    let verifying_key = write_missing_keys(args)?;
    if let Some((authority, nodes)) = authority.zip(args.nodes) {
        certificates(args, &authority, nodes).map_err(failed())?;
    }
    // Last: `invite` reads this file, so that a directory with it has everything else, too.
    let path = args.output.join("region.json");
    if !path.exists() {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let prepared = PreparedRegion {
            region: args.region.clone(),
            role: role.into(),
            incarnation: Incarnation::from_random(entropy.array()),
            verifying_key,
        };
        let json = serde_json::to_vec_pretty(&prepared).map_err(damaged(&path))?;
        write_private(&path, &json)?;
    }
    let prepared = PreparedRegion::read(&path)?;
    marker.clear()?;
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

/// Every file that the command writes.
fn files(args: &PrepareArgs) -> Vec<PathBuf> {
    let nodes = 1..=args.nodes.unwrap_or(0);
    let of_nodes = nodes.flat_map(|node| ["pem", "key"].map(|it| format!("node-{node}.{it}")));
    let names = ["signing.key", "root.key", "region.json"].map(String::from);
    let names = names.into_iter().chain(of_nodes);
    names.map(|name| args.output.join(name)).collect()
}

/// Returns the public half of the signing key. A witness holds no key material, and so needs
/// nothing that protects it.
fn write_missing_keys(args: &PrepareArgs) -> Result<String, Failure> {
    let signing_key = args.output.join("signing.key");
    if !signing_key.exists() {
        write_region_keys(&signing_key, None, &mut OsEntropy)?;
    }
    let root_key = args.output.join("root.key");
    if !args.witness {
        if !root_key.exists() {
            FileProvider::create(&root_key, &mut OsEntropy)?;
        }
        FileProvider::new(root_key).root_keys()?;
    }
    let newest = read_seeds(&signing_key)?.first().map(name);
    newest.ok_or(Failure::NoSigningKey(signing_key))
}

fn certificates(args: &PrepareArgs, authority: &Authority, nodes: NodeId) -> Result<(), PkiError> {
    // A certificate's key is written last.
    let is_missing = |node: &NodeId| !args.output.join(format!("node-{node}.key")).exists();
    (1..=nodes).filter(is_missing).try_for_each(|node| {
        let issued = authority.issue_node(&args.region, node, now())?;
        issued.write(&args.output, &format!("node-{node}"))
    })
}
