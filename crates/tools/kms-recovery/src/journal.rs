//! The output directory of a recovery, which can be interrupted at any point.
//!
//! Everything is built under `.unfinished`, where no node can have used it. Writing `recovery.json`
//! commits the result; after that, directories are only moved into place.

use kms_admin::{access::Contact, node_file::Member};
use kms_crypto::Envelope;
use kms_node::Hex;
use kms_os::{
    error::{damaged, io_error},
    file::{private_dir, rename, secret_dir, write_private},
};
use kms_procedures::{
    ProcedureError,
    files::{self, node_name},
    kit::Kit,
};
use kms_state::{Voter, decode, encode};
use kms_types::{Incarnation, NodeId, Region};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
};

use crate::{
    audit_import::{self, AuditImport, AuditSource},
    error::RecoveryError,
    profile::split_address,
    request::RecoveryRequest,
};

const FILE: &str = "recovery.json";
const WORK: &str = ".unfinished";
/// The file in an [`identity_dir`] that holds the public part.
pub(crate) const VOTER: &str = "voter";

/// The confirmed plan, and what is left to do when the nodes run. It contains no secret in clear.
#[derive(Serialize, Deserialize)]
pub struct Journal {
    /// When the nodes were written.
    pub written_at: String,
    /// The confirmed plan, as JSON.
    pub plan: Value,
    pub(crate) options: BTreeSet<String>,
    pub(crate) regions: BTreeMap<Region, WrittenRegion>,
    pub(crate) contacts: Vec<Contact>,
    pub(crate) authorities: String,
    /// Whether clients need the new `api-ca.pem`, because theirs does not cover the new hosts.
    #[serde(default)]
    pub has_new_api_authority: bool,
    /// Where the lost nodes' audit records may be.
    #[serde(default)]
    pub(crate) audit_sources: BTreeSet<AuditSource>,
    /// The secrets that the identity home lacks, encrypted for the kit.
    pub(crate) secrets: Vec<(String, Hex<Envelope>)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct WrittenRegion {
    pub(crate) incarnation: Incarnation,
    pub(crate) nodes: BTreeMap<NodeId, String>,
    pub(crate) ciphertexts: Vec<Hex<Vec<u8>>>,
    /// Items that the plan has named as missing.
    pub(crate) missing: Vec<String>,
    /// Absent in the journals of 0.2.0.
    #[serde(default)]
    pub(crate) client: Option<ClientAccess>,
}

/// What a client needs to call a recovered Region.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClientAccess {
    /// Each node's API address, and the name by which clients call it. Empty for a witness.
    pub(crate) addresses: BTreeMap<NodeId, (String, String)>,
    /// The API authority, in PEM.
    pub(crate) authority: String,
    /// Whether clients need a certificate, which a recovery does not have.
    #[serde(default)]
    pub(crate) needs_certificate: bool,
    /// A root access key, with its secret encrypted for the kit.
    pub(crate) credential: Option<(String, Hex<Envelope>)>,
}

/// An output directory that this process has locked.
pub struct OutputDir {
    path: PathBuf,
    _lock: File,
}

impl Journal {
    /// Returns `None` if nothing is committed yet. Fails if the directory holds anything else.
    pub fn read(dir: &Path, request: &RecoveryRequest) -> Result<Option<Self>, RecoveryError> {
        let path = dir.join(FILE);
        if !path.exists() {
            if !dir.join(WORK).is_dir() {
                files::require_empty(dir)?;
            }
            return Ok(None);
        }
        let text = fs::read(&path).map_err(io_error("read", &path))?;
        let journal: Self = serde_json::from_slice(&text).map_err(damaged(&path))?;
        let is_same = request.lost.iter().all(|lost| {
            journal.regions.get(&lost.region).is_some_and(|written| {
                let hosts = written
                    .nodes
                    .values()
                    .map(|address| split_address(address).0);
                lost.hosts.is_empty() || hosts.eq(lost.hosts.iter().map(String::as_str))
            })
        });
        let id = journal
            .plan
            .get("id")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let is_confirmed = request.confirm.iter().all(|it| it.eq_ignore_ascii_case(id));
        if let Some(new) = request
            .planned_options()
            .difference(&journal.options)
            .next()
        {
            return Err(RecoveryError::OtherOptions(new.clone()));
        }
        match is_same && is_confirmed {
            true => Ok(Some(journal)),
            false => Err(ProcedureError::OutputExists(path).into()),
        }
    }

    /// Returns the directory name and the cluster address of each node.
    pub fn nodes(&self) -> impl Iterator<Item = (String, &String)> {
        self.regions.iter().flat_map(|(region, written)| {
            written
                .nodes
                .iter()
                .map(|(node, address)| (node_name(region, *node), address))
        })
    }

    /// Says what the confirmed plan has left for the operator to do.
    pub fn reminders(&self) -> Vec<&'static str> {
        fn list<'a>(of: &'a Value, name: &str) -> &'a [Value] {
            of.get(name)
                .and_then(Value::as_array)
                .map_or(&[], Vec::as_slice)
        }
        let findings = list(&self.plan, "lost")
            .iter()
            .flat_map(|it| list(it, "findings"));
        let has = |kind| {
            findings
                .clone()
                .any(|it| it.get("kind").is_some_and(|it| it == kind))
        };
        let all = [
            (
                self.options.contains("--keys-disabled"),
                "All keys are disabled. Enable those that are not listed as `disabled_before`.",
            ),
            (
                has("carried") && self.options.iter().any(|it| it.starts_with("--carry-key")),
                "Carried keys are disabled. Set their policies, and then enable them.",
            ),
            (
                has("works_again"),
                "Some denials were lost: review the plan's `works_again` findings.",
            ),
            (
                has("missing"),
                "Not everything was recovered: review the plan's `missing` findings.",
            ),
        ];
        all.iter().filter(|it| it.0).map(|it| it.1).collect()
    }

    /// Imports the audit records of each recovered data Region.
    pub async fn import_audit(
        &self,
        kit: &Kit,
    ) -> Result<BTreeMap<Region, AuditImport>, RecoveryError> {
        let operator = kit.operator(&self.authorities)?;
        let mut imports = BTreeMap::new();
        for (region, written) in &self.regions {
            if written.client.iter().any(|it| !it.addresses.is_empty()) {
                let nodes = Vec::from_iter(written.nodes.values().cloned());
                let import = audit_import::run(kit, &operator, &self.audit_sources, &nodes);
                imports.insert(region.clone(), import.await);
            }
        }
        Ok(imports)
    }

    /// Returns `true` if the clients of a recovered Region need a certificate.
    pub fn needs_certificates(&self) -> bool {
        let mut clients = self.regions.values().flat_map(|it| &it.client);
        clients.any(|it| it.needs_certificate)
    }

    /// Returns the number of test ciphertexts.
    pub fn ciphertext_count(&self) -> usize {
        self.regions
            .values()
            .map(|region| region.ciphertexts.len())
            .sum()
    }
}

impl OutputDir {
    /// Creates the directory if needed. Fails if another process has locked it.
    pub fn lock(path: &Path) -> Result<Self, RecoveryError> {
        secret_dir(path)?;
        private_dir(&path.join(WORK))?;
        let lock = File::open(path).map_err(io_error("open", path))?;
        lock.try_lock()
            .map_err(|_| RecoveryError::InUse(path.to_owned()))?;
        Ok(Self {
            path: path.to_owned(),
            _lock: lock,
        })
    }

    /// Returns the directory whose content outlasts an interruption.
    pub(crate) fn work(&self) -> PathBuf {
        self.path.join(WORK)
    }

    /// Returns an empty directory for the result.
    pub(crate) fn begin(&self) -> Result<PathBuf, RecoveryError> {
        // Another process may have committed while this one waited for its confirmation.
        if self.path.join(FILE).exists() {
            return Err(ProcedureError::OutputExists(self.path.join(FILE)).into());
        }
        files::remove_tree(&self.staged())?;
        private_dir(&self.staged())?;
        Ok(self.staged())
    }

    pub(crate) fn commit(&self, journal: &Journal) -> Result<(), RecoveryError> {
        let path = self.path.join(FILE);
        write_private(
            &path,
            &serde_json::to_vec_pretty(journal).map_err(damaged(&path))?,
        )?;
        self.publish()
    }

    /// Moves a committed result into place.
    pub fn publish(&self) -> Result<(), RecoveryError> {
        private_dir(&self.staged())?;
        for from in files::entries(&self.staged())? {
            // A rename never replaces a directory that has content.
            let to = self.path.join(from.file_name().unwrap_or_default());
            rename(&from, &to).map_err(io_error("create", &to))?;
        }
        Ok(files::remove_tree(&self.work())?)
    }

    fn staged(&self) -> PathBuf {
        self.work().join("staged")
    }
}

/// Returns the directory for the keys and the incarnation of a recovered Region.
pub(crate) fn identity_dir(work: &Path, region: &Region, nodes: &[Member]) -> PathBuf {
    let digest = kms_crypto::sha256(&[&encode(&(region, nodes))]);
    work.join(hex::encode(digest))
}

/// Returns the incarnations that interrupted runs with this output directory have created.
pub(crate) fn unfinished_incarnations(output: &Path) -> Vec<Incarnation> {
    let read = |dir: PathBuf| decode::<Voter>(&fs::read(dir.join(VOTER)).ok()?).ok();
    let dirs = files::entries(&output.join(WORK)).unwrap_or_default();
    dirs.into_iter()
        .filter_map(read)
        .map(|it| it.incarnation)
        .collect()
}
