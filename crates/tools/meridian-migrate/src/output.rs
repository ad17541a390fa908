//! Builds the migrated state of a Region, and writes and verifies its nodes' data directories.

use kms_raft::{Applied, LeaderId, LogId, StoredMembership};
use kms_state::{Command, Level, Origin, Outcome, Proposal, State};
use kms_types::{AccountId, NodeId, ProposalId, Region};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};

use crate::{
    Error, Staging, StoppedRegion, Summary, files,
    legacy::PROPOSALS_TABLE,
    node_dir::{NodeDir, OWNER_FILE},
    reconcile::reconcile,
    verify,
};

/// The feature level of a migrated Region. Its nodes raise that to the floor when they start.
const LEVEL: Level = Level::COMPRESSED_AUDIT;
/// Lies in each Region's directory of the result.
const REPORT_FILE: &str = "migration.json";
/// The entries of a data directory that are left behind without a warning.
const NOT_COPIED: [&str; 5] = ["lock", "log", "snapshots", "state", "lost+found"];

/// The state with which all nodes of a Region continue.
#[derive(Debug)]
pub struct MigratedRegion<'a> {
    source: &'a StoppedRegion,
    applied: Applied,
    learned_records: u64,
}

/// What was written for one Region.
#[derive(Debug, Serialize, Deserialize)]
pub struct RegionReport {
    /// The Region.
    pub region: Region,
    /// The index of the last entry of the old log.
    pub log_index: u64,
    /// Log entries that were in no usable snapshot or stored state.
    pub replayed_entries: u64,
    /// Multi-Region keys whose newest record only other Regions had.
    pub learned_records: u64,
    /// Keys of all accounts.
    pub keys: u64,
    /// Key materials that were decrypted as a check, including the deployment's own.
    pub materials: u64,
    /// Aliases.
    pub aliases: u64,
    /// Grants.
    pub grants: u64,
    /// Users, groups, roles, managed policies and access keys.
    pub identity_records: u64,
    /// The hash of the migrated state, in hex.
    pub state_sha256: String,
    /// The nodes.
    pub nodes: Vec<NodeReport>,
}

/// What was written for one node.
#[derive(Debug, Serialize, Deserialize)]
pub struct NodeReport {
    /// The node.
    pub node: NodeId,
    /// Its new data directory, relative to the result.
    pub data_dir: PathBuf,
    /// The number of files copied from its audit directory.
    pub audit_files: u64,
}

impl<'a> MigratedRegion<'a> {
    /// Converts `source`. `summaries` must have one for each voting Region, including this one.
    pub fn new(source: &'a StoppedRegion, summaries: &[Summary]) -> Result<Self, Error> {
        let reconciliation = reconcile(source, summaries)?;
        let raise = Command::RaiseLevel { to: LEVEL };
        let mut state = source.state.clone();
        let mut index = source.index;
        for command in reconciliation.commands.into_iter().chain([raise]) {
            index += 1;
            if let Outcome::Refused(why) = state.apply(index, &proposal(index, command)) {
                return Err(Error::Verification(why.to_string()));
            }
        }
        // Outcomes are kept for retries of requests, none of which outlives the migration.
        let lasting = (state.records()).filter(|(key, _)| key.first() != Some(&PROPOSALS_TABLE));
        let state = State::restore(lasting).map_err(|e| Error::Verification(e.to_string()))?;

        // In a term above all old ones: a node that is started on its old directory by mistake can
        // then not win an election against migrated nodes and overwrite their logs.
        let leader = LeaderId {
            term: source.term + 1,
            node_id: 0,
        };
        let log_id = Some(LogId::new(leader, index));
        let members = source.membership.membership().clone();
        Ok(Self {
            source,
            applied: Applied {
                index,
                log_id,
                membership: StoredMembership::new(log_id, members),
                state,
                ..Applied::default()
            },
            learned_records: reconciliation.learned_records,
        })
    }

    /// Returns the report of an earlier run if it has written this very state into `target`.
    pub fn earlier_report(&self, target: &Path) -> Option<RegionReport> {
        let path = target.join(self.source.name.as_str()).join(REPORT_FILE);
        let report = files::read_limited(&path, 1).ok()?;
        let report: RegionReport = serde_json::from_slice(&report).ok()?;
        let mut dirs = self.source.nodes.iter().map(|node| self.data_dir(node));
        let is_complete = dirs.all(|dir| target.join(dir).join(OWNER_FILE).exists());
        let is_same = report.log_index == self.source.index
            && report.state_sha256 == hex::encode(self.applied.state.hash());
        (is_complete && is_same).then_some(report)
    }

    /// Writes `<region>/node-<id>/data` for each node into the result of `staging`, and reads each
    /// back as a node would.
    pub fn write(
        &self,
        staging: &Staging,
        warnings: &mut Vec<String>,
    ) -> Result<RegionReport, Error> {
        let source = self.source;
        let state = &self.applied.state;
        let hash = state.hash();
        let nodes = source.nodes.iter();
        let nodes = nodes.map(|node| self.write_node(node, &hash, staging, warnings));
        let nodes = nodes.collect::<Result<_, _>>()?;
        let keys = || state.keys().filter(|key| key.account != AccountId::SYSTEM);
        let report = RegionReport {
            region: source.name.clone(),
            log_index: source.index,
            replayed_entries: source.replayed_entries,
            learned_records: self.learned_records,
            keys: keys().count() as u64,
            materials: verify::open_materials(&source.name, state, source.root_keys.as_ref())?,
            aliases: keys().flat_map(|key| state.aliases_of_key(key.id)).count() as u64,
            grants: keys().map(|key| state.grant_count(&key.id) as u64).sum(),
            identity_records: state.identity().len() as u64,
            state_sha256: hex::encode(hash),
            nodes,
        };
        let path = staging.result().join(source.name.as_str());
        let json = serde_json::to_vec_pretty(&report);
        let json = json.map_err(|error| Error::Verification(error.to_string()))?;
        files::write_file(&path.join(REPORT_FILE), &json)?;
        Ok(report)
    }

    fn data_dir(&self, node: &NodeDir) -> PathBuf {
        format!("{}/node-{}/data", self.source.name, node.id).into()
    }

    fn write_node(
        &self,
        node: &NodeDir,
        hash: &[u8; 32],
        staging: &Staging,
        warnings: &mut Vec<String>,
    ) -> Result<NodeReport, Error> {
        let data_dir = self.data_dir(node);
        let dir = staging.result().join(&data_dir);
        files::create_dir(&dir)?;
        if self.applied.membership.get_node(&node.id).is_some() {
            kms_raft::found_in_term(&dir, node.id, &self.applied)?;
            self.read_back(&dir, node.id, hash, staging)?;
        } else {
            warnings.push(format!(
                "node {} is not a member of `{}`: only its audit files were copied",
                node.id, self.source.name
            ));
        }
        let audit = node.path.join("audit");
        let audit_files = if audit.exists() {
            files::copy_tree(&audit, &dir.join("audit"))?
        } else {
            warnings.push(format!(
                "`{}` does not exist: the node's audit records are not in the result",
                audit.display()
            ));
            0
        };
        files::copy_file(&node.path.join(OWNER_FILE), &dir.join(OWNER_FILE))?;
        for name in files::list(&node.path)? {
            let mut known = NOT_COPIED.iter().chain(&["audit", OWNER_FILE]);
            if !known.any(|known| name == *known) {
                warnings.push(format!("{:?} was not copied", node.path.join(name)));
            }
        }
        Ok(NodeReport {
            node: node.id,
            data_dir,
            audit_files,
        })
    }

    /// Opens a copy, because opening a data directory writes to it.
    fn read_back(
        &self,
        dir: &Path,
        node: NodeId,
        hash: &[u8; 32],
        staging: &Staging,
    ) -> Result<(), Error> {
        let copy = staging.scratch(&format!("{}-{node}-new", self.source.name));
        files::copy_tree(dir, &copy)?;
        let read = kms_raft::read_stopped(&copy, node)?;
        files::remove(&copy)?;
        let is_same = read.log_id == self.applied.log_id
            && read.membership == self.applied.membership
            && read.state.hash() == *hash;
        match is_same {
            true => Ok(()),
            false => Err(Error::Verification(format!(
                "the state read back from node {node} of `{}` differs from what was written",
                self.source.name
            ))),
        }
    }
}

/// The id is derived from the index, so that a repeated migration gives the same state.
fn proposal(index: u64, command: Command) -> Proposal {
    let hash = Sha256::new_with_prefix("meridian/v1/migration").chain_update(index.to_be_bytes());
    let id = hash.finalize().first_chunk().copied().unwrap_or_default();
    Proposal {
        id: ProposalId::from_random(id),
        origin: Origin::Service { node: 0 },
        expect: None,
        command,
    }
}
