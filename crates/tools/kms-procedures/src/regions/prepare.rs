//! Generates the keys and the identity of a new Region. Contacts nobody.

use kms_admin::{access::Access, first_keys::write_region_keys, node_file::Role};
use kms_os::{
    error::{cannot_create, damaged, io_error},
    file::{secret_dir, write_private},
    system::{OsEntropy, now},
};
use kms_pki::authority::{Authority, PkiError};
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_types::{Entropy, Incarnation, NodeId, Region};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

use crate::{
    KeyError, ProcedureError, files::ProgressMarker, kit::trust::OfflineTrust,
    rekey::signing_key_names,
};

/// What the operator asks for.
pub struct NewRegion<'a> {
    /// Its name.
    pub region: &'a Region,
    /// Whether it holds keys.
    pub role: Role,
    /// The directory for its files.
    pub output: &'a Path,
    /// The directory of an authority, and the number of nodes that get certificates.
    pub certificates: Option<(&'a Path, NodeId)>,
}

/// What an invitation has to know of a Region; nothing secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PreparedRegion {
    /// The Region.
    pub region: Region,
    /// Whether it holds keys.
    pub role: Role,
    /// The identity of its history.
    pub incarnation: Incarnation,
    /// The public half of its signing key, in hex.
    pub verifying_key: String,
}

impl PreparedRegion {
    /// Reads `region.json`, or the one in a directory.
    pub fn read(path: &Path) -> Result<Self, ProcedureError> {
        let path = if path.is_dir() {
            path.join("region.json")
        } else {
            path.to_owned()
        };
        let text = kms_os::file::read_text_file(&path).map_err(io_error("read", &path))?;
        Ok(serde_json::from_str(&text).map_err(damaged(&path))?)
    }

    /// Refuses the deployment's first root key in clear, which would undo the others' seals.
    /// `path` is what [`Self::read`] was given.
    pub async fn check_seal(&self, path: &Path, access: &Access) -> Result<(), ProcedureError> {
        let root_key = match path.is_dir() {
            true => path.join("root.key"),
            false => path.with_file_name("root.key"),
        };
        if self.role == Role::Witness || FileProvider::new(&root_key).is_sealed().unwrap_or(false) {
            return Ok(());
        }
        let views = access.with_all_regions().await?.views().await?;
        match views.iter().any(|it| it.is_root_key_sealed == Some(false)) {
            true => Ok(()),
            false => Err(KeyError::BesideSealed(root_key).into()),
        }
    }
}

/// Writes the Region's files, or completes those of an interrupted run.
pub fn prepare(
    args: &NewRegion<'_>,
    trust: &OfflineTrust,
) -> Result<PreparedRegion, ProcedureError> {
    let failed = || cannot_create(format!("the certificates of {}", args.region));
    let authority = args.certificates.map(|(dir, _)| Authority::load(dir));
    let authority = authority.transpose().map_err(failed())?;
    if let Some(authority) = &authority {
        trust.check(authority, args.output, None)?;
    }
    secret_dir(args.output)?;
    let role = super::role_name(args.role);
    let command = format!("region prepare {} ({role})", args.region);
    let marker = ProgressMarker::new(args.output.join(".unfinished"), &command);
    let files = files(args);
    // The files of an interrupted run are completed. Any others may be those of a running Region.
    if !marker.is_set()? {
        if let Some(existing) = files.iter().find(|file| file.exists()) {
            return Err(ProcedureError::OutputExists(existing.clone()));
        }
        marker.set()?;
    }
    let verifying_key = write_missing_keys(args)?;
    if let Some((authority, (_, nodes))) = authority.zip(args.certificates) {
        certificates(args, &authority, nodes).map_err(failed())?;
    }
    // Last: `invite` reads this file, so that a directory with it has everything else, too.
    let path = args.output.join("region.json");
    if !path.exists() {
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let prepared = PreparedRegion {
            region: args.region.clone(),
            role: args.role,
            incarnation: Incarnation::from_random(entropy.array()),
            verifying_key,
        };
        let json = serde_json::to_vec_pretty(&prepared).map_err(damaged(&path))?;
        write_private(&path, &json)?;
    }
    let prepared = PreparedRegion::read(&path)?;
    marker.clear()?;
    Ok(prepared)
}

/// Every file that the command writes.
fn files(args: &NewRegion<'_>) -> Vec<PathBuf> {
    let nodes = 1..=args.certificates.map_or(0, |(_, nodes)| nodes);
    let of_nodes = nodes.flat_map(|node| ["pem", "key"].map(|it| format!("node-{node}.{it}")));
    let names = ["signing.key", "root.key", "region.json"].map(String::from);
    let names = names.into_iter().chain(of_nodes);
    names.map(|name| args.output.join(name)).collect()
}

/// Returns the public half of the signing key. A witness holds no key material, and so needs
/// nothing that protects it.
fn write_missing_keys(args: &NewRegion<'_>) -> Result<String, ProcedureError> {
    let signing_key = args.output.join("signing.key");
    if !signing_key.exists() {
        write_region_keys(&signing_key, None, &mut OsEntropy)?;
    }
    let root_key = args.output.join("root.key");
    if args.role == Role::Data {
        if !root_key.exists() {
            FileProvider::create(&root_key, &mut OsEntropy)?;
        }
        FileProvider::new(root_key).root_keys()?;
    }
    let newest = signing_key_names(&signing_key)?.into_iter().next();
    Ok(newest.ok_or(KeyError::NoSigningKey(signing_key))?)
}

fn certificates(
    args: &NewRegion<'_>,
    authority: &Authority,
    nodes: NodeId,
) -> Result<(), PkiError> {
    // A certificate's key is written last.
    let is_missing = |node: &NodeId| !args.output.join(format!("node-{node}.key")).exists();
    (1..=nodes).filter(is_missing).try_for_each(|node| {
        let issued = authority.issue_node(args.region, node, now())?;
        issued.write(args.output, &format!("node-{node}"))
    })
}
