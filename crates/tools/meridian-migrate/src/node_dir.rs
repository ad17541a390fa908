//! Reads the data directory of one node of release 843016f, without changing it.
//!
//! ```text
//! node.json                      whose directory it is
//! log/log-<number>.seg           the Raft log
//! snapshots/snapshot-<index>.snap
//! state/                         the applied state in sled: `m`, and `r` ‖ key for each record
//! audit/
//! ```

use kms_raft::LogId;
use kms_state::{State, decode};
use kms_types::{DeploymentId, Incarnation, NodeId, Region};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
};

use crate::{
    RegionFiles, Staging,
    error::{Error, malformed},
    files,
    legacy::{self, AppliedMark, Entry, LogRecord, Payload, SnapshotHeader, StoredMark},
};

pub(crate) const OWNER_FILE: &str = "node.json";
const SNAPSHOT_MAGIC: &[u8; 8] = b"MERIDSNP";

type Record = (Vec<u8>, Vec<u8>);
/// Why a snapshot or stored state cannot be used. Another one may do instead.
type Damage = Box<dyn std::error::Error>;

/// Returns `true` if `dir` is recognisably a data directory of release 843016f. Reads only. For a
/// directory that is empty or unreadable it returns `false`, and the caller's own checks apply.
pub fn is_legacy_data_dir(dir: &Path) -> bool {
    detect_format(dir) == Format::Legacy
}

#[derive(Debug, PartialEq, Eq)]
enum Format {
    Legacy,
    Later,
    /// Empty, damaged or unreadable.
    Unknown,
}

/// No file names the release. But a node has a snapshot or else the start of its log, and both
/// contain the directory of Regions, whose format has changed.
fn detect_format(dir: &Path) -> Format {
    if dir.join("level").exists() {
        return Format::Later;
    }
    let of_snapshot = |path: &PathBuf| {
        let (_, mut records) = open_snapshot(BufReader::new(File::open(path).ok()?)).ok()?;
        let (key, value) = records.find_map(|record| match record {
            Ok((key, _)) if key != legacy::META_KEY => None,
            other => Some(other.ok()),
        })??;
        match decode::<legacy::Meta>(&value) {
            Ok(_) => Some(Format::Legacy),
            Err(_) => State::restore([(key, value)]).ok().map(|_| Format::Later),
        }
    };
    let of_log = || {
        let node = Owner::read(dir).ok()?.node;
        let records = kms_raft::read_log_records(&dir.join("log"), node).ok()?;
        // The checksums are right, so a record that does not decode is of another release.
        records.iter().find_map(|bytes| match decode(bytes) {
            Ok(LogRecord::Entry(entry)) if is_bootstrap(&entry) => Some(Format::Legacy),
            Ok(_) => None,
            Err(_) => Some(Format::Later),
        })
    };
    let snapshots = snapshots(dir).unwrap_or_default();
    let format = snapshots.iter().find_map(of_snapshot).or_else(of_log);
    format.unwrap_or(Format::Unknown)
}

fn is_bootstrap(entry: &Entry) -> bool {
    matches!(&entry.payload, Payload::Normal(proposal)
        if matches!(proposal.command.0, kms_state::Command::Bootstrap { .. }))
}

/// The content of `node.json`.
#[derive(Deserialize)]
pub(crate) struct Owner {
    deployment: DeploymentId,
    region: Region,
    incarnation: Incarnation,
    node: NodeId,
}

impl Owner {
    pub(crate) fn read(dir: &Path) -> Result<Self, Error> {
        let path = dir.join(OWNER_FILE);
        let bytes = files::read_limited(&path, 1).map_err(|error| match error {
            Error::Io { source, .. } if source.kind() == io::ErrorKind::NotFound => {
                Error::NoData(dir.to_owned())
            }
            other => other,
        })?;
        serde_json::from_slice(&bytes).map_err(|why| malformed(&path, "a node's identity", why))
    }

    pub(crate) fn belongs_to(&self, files: &RegionFiles) -> bool {
        self.deployment == files.deployment
            && self.region == files.region
            && self.incarnation == files.incarnation
    }

    pub(crate) fn unconfigured(self, dir: &Path) -> Error {
        Error::NoConfig {
            dir: dir.to_owned(),
            region: self.region,
        }
    }
}

/// A data directory whose node cannot start while this value exists.
#[derive(Debug)]
pub(crate) struct NodeDir {
    pub(crate) id: NodeId,
    pub(crate) path: PathBuf,
    name: String,
    _lock: Option<File>,
}

/// The entries that a log has after its truncations.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) entries: BTreeMap<u64, Entry>,
    purged: Option<LogId>,
    /// The highest term that the node has voted in.
    pub(crate) term: u64,
}

impl Log {
    pub(crate) fn last(&self) -> Option<LogId> {
        let last = self.entries.values().next_back();
        last.map(|entry| entry.log_id).max(self.purged)
    }
}

/// An applied state, converted to the current format.
#[derive(Default)]
pub(crate) struct Checkpoint {
    pub(crate) mark: AppliedMark,
    pub(crate) state: State,
}

impl NodeDir {
    pub(crate) fn open(path: &Path, region: &RegionFiles) -> Result<Self, Error> {
        let owner = Owner::read(path)?;
        if !owner.belongs_to(region) {
            return Err(owner.unconfigured(path));
        }
        let lock = files::lock_if_stopped(&path.join("lock"))?;
        if detect_format(path) == Format::Later {
            return Err(Error::NotLegacy(path.to_owned()));
        }
        Ok(Self {
            id: owner.node,
            path: path.to_owned(),
            name: format!("{}-{}", owner.region, owner.node),
            _lock: lock,
        })
    }

    pub(crate) fn read_log(&self) -> Result<Log, Error> {
        let failed = |error: &dyn std::error::Error| Error::Log {
            dir: self.path.clone(),
            why: match error.source() {
                Some(cause) => format!("{error}: {cause}"),
                None => error.to_string(),
            },
        };
        let records = kms_raft::read_log_records(&self.path.join("log"), self.id);
        let records = records.map_err(|error| failed(&error))?;
        if records.is_empty() {
            return Err(Error::NoData(self.path.clone()));
        }
        let mut log = Log::default();
        for bytes in records {
            match decode(&bytes).map_err(|error| failed(&error))? {
                LogRecord::Entry(entry) => drop(log.entries.insert(entry.log_id.index, *entry)),
                LogRecord::Truncate(keep) => log.entries.retain(|index, _| Some(*index) <= keep),
                LogRecord::Purge(upto) => log.purged = log.purged.max(Some(upto)),
                LogRecord::Vote(vote) => log.term = log.term.max(vote.leader_id.term),
                LogRecord::Committed(_) | LogRecord::Boot(_) | LogRecord::Seen(..) => {}
            }
        }
        // A follower that installs a snapshot purges its log, which may end with entries that were
        // never committed. Only the snapshot says what was applied up to there.
        let purged = log.purged.map(|purged| purged.index);
        log.entries.retain(|index, _| Some(*index) > purged);
        Ok(log)
    }

    /// Replaces `best` by this node's stored state or one of its snapshots, if that goes further.
    pub(crate) fn improve_checkpoint(
        &self,
        best: &mut Checkpoint,
        staging: &Staging,
        warnings: &mut Vec<String>,
    ) -> Result<(), Error> {
        let mut consider = |path: &Path, read: Result<(AppliedMark, Vec<Record>), Damage>| {
            let improved = read.and_then(|(mark, records)| {
                if mark.log_id > best.mark.log_id {
                    let state = convert_state(records)?;
                    *best = Checkpoint { mark, state };
                }
                Ok(())
            });
            if let Err(why) = improved {
                warnings.push(format!("`{}` was not used: {why}", path.display()));
            }
        };
        let stored = self.path.join("state");
        if stored.exists() {
            // sled writes whenever it opens a database.
            let copy = staging.scratch(&self.name);
            files::copy_tree(&stored, &copy)?;
            let read = staging.guard_against_abort(&self.name, || read_sled(&copy))?;
            let aborted = || Err("an attempt to open it ended the process".into());
            consider(&stored, read.unwrap_or_else(aborted));
            files::remove(&copy)?;
        }
        for path in snapshots(&self.path)? {
            consider(&path, read_snapshot(&path));
        }
        Ok(())
    }
}

/// Decodes the records with the current types, and checks that they encode to the same bytes again,
/// so that none is dropped or read as something else.
fn convert_state(records: Vec<Record>) -> Result<State, Damage> {
    let mut converted = BTreeMap::new();
    for (key, value) in records {
        let value = legacy::convert_record(&key, value)?;
        converted.insert(key, value);
    }
    let state = State::restore(converted.clone())?;
    match state.records().eq(converted) {
        true => Ok(state),
        false => Err("its records change when they are decoded and encoded again".into()),
    }
}

fn read_sled(dir: &Path) -> Result<(AppliedMark, Vec<Record>), Damage> {
    let db = sled::Config::new().path(dir).flush_every_ms(None).open()?;
    let mut stored = None;
    let mut records = Vec::new();
    let mut sum = 0u128;
    for item in &db.open_tree("applied")? {
        let (key, value) = item?;
        match key.split_first() {
            Some((b'm', [])) => stored = Some(decode::<StoredMark>(&value)?),
            Some((b'r', record)) => {
                sum = sum.wrapping_add(record_hash(&key, &value));
                records.push((record.to_vec(), value.to_vec()));
            }
            _ => return Err("a record has an unknown key".into()),
        }
    }
    match stored {
        Some(stored) if stored.sum == sum => Ok((stored.mark, records)),
        None if records.is_empty() => Ok(Default::default()),
        _ => Err("records were lost or changed".into()),
    }
}

fn record_hash(key: &[u8], value: &[u8]) -> u128 {
    let hash = Sha256::new_with_prefix((key.len() as u64).to_le_bytes());
    let hash: [u8; 32] = hash.chain_update(key).chain_update(value).finalize().into();
    u128::from_le_bytes(hash.first_chunk().copied().unwrap_or_default())
}

fn snapshots(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let dir = dir.join("snapshots");
    if !dir.exists() {
        return Ok(Vec::new());
    }
    let paths = files::list(&dir)?.into_iter().map(|name| dir.join(name));
    Ok(paths
        .filter(|path| path.extension().is_some_and(|ending| ending == "snap"))
        .collect())
}

fn read_snapshot(path: &Path) -> Result<(AppliedMark, Vec<Record>), Damage> {
    let bytes = fs::read(path)?;
    let (content, hash) = bytes.split_last_chunk::<32>().ok_or("it is too short")?;
    if Sha256::digest(content).as_slice() != hash {
        return Err("its content does not match its hash".into());
    }
    let (mark, records) = open_snapshot(content)?;
    Ok((mark, records.collect::<io::Result<_>>()?))
}

/// `"MERIDSNP" ‖ header ‖ (key ‖ value)* ‖ SHA-256`, each part behind its length.
fn open_snapshot(
    mut input: impl Read,
) -> Result<(AppliedMark, impl Iterator<Item = io::Result<Record>>), Damage> {
    let mut magic = [0; 8];
    input.read_exact(&mut magic)?;
    if &magic != SNAPSHOT_MAGIC {
        return Err("it is not a snapshot".into());
    }
    let header: SnapshotHeader = decode(&read_part(&mut input)?)?;
    let record = move |_| Ok((read_part(&mut input)?, read_part(&mut input)?));
    Ok((header.mark, (0..header.records).map(record)))
}

/// Reads bytes behind their length, a little-endian `u32`.
pub(crate) fn read_part(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut len = [0; 4];
    input.read_exact(&mut len)?;
    let len = u64::from(u32::from_le_bytes(len));
    let mut part = Vec::new();
    match input.take(len).read_to_end(&mut part)? as u64 == len {
        true => Ok(part),
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_raft::StoredMembership;

    #[test]
    fn the_format_is_that_of_the_snapshot_unless_the_node_has_a_level() {
        let detect = |meta: &[u8], other_file| {
            let dir = tempfile::tempdir().unwrap();
            let header = (None::<LogId>, StoredMembership::default(), [0u8; 32], 2u64);
            let mut snapshot = SNAPSHOT_MAGIC.to_vec();
            for part in [&kms_state::encode(&header)[..], b"K", b"other", b"M", meta] {
                snapshot.extend((part.len() as u32).to_le_bytes().iter().chain(part));
            }
            files::write_file(&dir.path().join("snapshots/snapshot-1.snap"), &snapshot).unwrap();
            files::write_file(&dir.path().join(other_file), b"").unwrap();
            detect_format(dir.path())
        };
        let old = legacy::tests::old_meta();
        let new = legacy::convert_record(b"M", old.clone()).unwrap();
        assert_eq!(detect(&old, "lock"), Format::Legacy);
        assert_eq!(detect(&old, "level"), Format::Later);
        assert_eq!(detect(&new, "lock"), Format::Later);
        assert_eq!(detect(&old[..40], "lock"), Format::Unknown);
    }
}
