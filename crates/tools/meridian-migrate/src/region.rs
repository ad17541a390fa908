//! Rebuilds the last state of a Region from the data directories of all its nodes.

use kms_crypto::SigningKey;
use kms_raft::StoredMembership;
use kms_rootkey::{FileProvider, RootKeyProvider, RootKeys};
use kms_state::{Command, Proposal, State};
use kms_types::Region;
use std::path::Path;
use zeroize::Zeroizing;

use crate::{
    RegionFiles, Staging,
    error::{Error, malformed},
    files,
    legacy::{Entry, Payload},
    node_dir::{Checkpoint, Log, NodeDir},
    verify,
};

/// A Region of release 843016f with every log entry applied. Its nodes cannot start while this
/// value exists.
#[derive(Debug)]
pub struct StoppedRegion {
    pub(crate) name: Region,
    pub(crate) nodes: Vec<NodeDir>,
    pub(crate) state: State,
    pub(crate) membership: StoredMembership,
    /// The index of the last entry.
    pub(crate) index: u64,
    /// The highest Raft term of any node.
    pub(crate) term: u64,
    pub(crate) replayed_entries: u64,
    pub(crate) root_keys: Option<RootKeys>,
    pub(crate) signing_key: SigningKey,
}

impl StoppedRegion {
    /// Reads the Region, and refuses it if anything of it could not be carried over.
    pub fn read(
        files: &RegionFiles,
        staging: &Staging,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let name = files.region.clone();
        let nodes = open_nodes(files)?;
        let root_keys = files.root_key.as_ref().map(FileProvider::new);
        let root_keys = root_keys.map(|file| file.root_keys()).transpose()?;
        let signing_key = read_signing_key(&files.signing_key)?;

        // Among the logs of all members, the one with the highest last log id has every committed
        // entry [RAFT §3.6.1]. Its node could win an election and would then commit the rest.
        let mut log = Log::default();
        let mut term = 0;
        let mut checkpoint = Checkpoint::default();
        for node in &nodes {
            let own = node.read_log()?;
            term = term.max(own.term);
            if own.last() > log.last() {
                log = own;
            }
            node.improve_checkpoint(&mut checkpoint, staging, warnings)?;
        }
        let replayed_entries = replay(&name, &mut checkpoint, log)?;
        let Checkpoint { mark, state } = checkpoint;
        let Some(last) = mark.log_id.filter(|_| state.is_bootstrapped()) else {
            return Err(Error::NeverCreated(name));
        };
        let region = Self {
            name,
            nodes,
            state,
            membership: mark.membership,
            index: last.index,
            term: term.max(last.leader_id.term),
            replayed_entries,
            root_keys,
            signing_key,
        };
        region.check()?;
        Ok(region)
    }

    /// The Region's name.
    pub fn name(&self) -> &Region {
        &self.name
    }

    fn check(&self) -> Result<(), Error> {
        let region = self.name.clone();
        let mut members = self.membership.nodes().map(|(id, _)| *id);
        if let Some(node) = members.find(|id| self.nodes.iter().all(|node| node.id != *id)) {
            return Err(Error::MissingNode { region, node });
        }
        verify::open_materials(&self.name, &self.state, self.root_keys.as_ref())?;
        verify::parse_policies(&self.name, &self.state)?;
        let state = &self.state;
        // A Region that was removed or rolled back takes no part in any agreement.
        if state.is_excluded() {
            return Ok(());
        }
        let verifying_key = self.signing_key.verifying();
        if !(state.directory()).is_some_and(|known| known.signs_with(&region, &verifying_key)) {
            let what = "signing key";
            return Err(Error::WrongKey { region, what });
        }
        // Voters now accept a change of the directory only with an operator's signed order.
        if state.next_directory().is_some() || state.is_survey_open() || !state.has_vote() {
            return Err(unfinished_directory_change(&region));
        }
        let voters = state.directory().into_iter().flat_map(|d| d.voters.keys());
        let mut peers = voters.filter(|peer| **peer != region);
        match peers.find(|peer| state.is_isolated_from(peer)).cloned() {
            Some(peer) => Err(Error::Isolated { region, peer }),
            None => Ok(()),
        }
    }
}

pub(crate) fn unfinished_directory_change(region: &Region) -> Error {
    Error::Unfinished {
        region: region.clone(),
        what: "change of the deployment's Regions".to_owned(),
    }
}

fn open_nodes(files: &RegionFiles) -> Result<Vec<NodeDir>, Error> {
    let mut nodes: Vec<NodeDir> = Vec::new();
    for path in &files.data_dirs {
        let node = NodeDir::open(path, files)?;
        if let Some(first) = nodes.iter().find(|known| known.id == node.id) {
            return Err(Error::DuplicateNode {
                region: files.region.clone(),
                node: node.id,
                first: first.path.clone(),
                second: node.path,
            });
        }
        nodes.push(node);
    }
    nodes.sort_by_key(|node| node.id);
    Ok(nodes)
}

fn read_signing_key(path: &Path) -> Result<SigningKey, Error> {
    let text = Zeroizing::new(files::read_limited(path, 1)?);
    let mut seed = Zeroizing::new([0; 32]);
    hex::decode_to_slice(text.trim_ascii(), seed.as_mut_slice())
        .map_err(|_| malformed(path, "a signing key", "expected 64 hex digits"))?;
    Ok(SigningKey::from_seed(seed))
}

/// Applies the entries of `log` that follow the checkpoint. Returns their number.
fn replay(region: &Region, checkpoint: &mut Checkpoint, log: Log) -> Result<u64, Error> {
    let next = |checkpoint: &Checkpoint| checkpoint.mark.log_id.map_or(0, |id| id.index + 1);
    let first = next(checkpoint);
    let last = log.last();
    for (index, entry) in log.entries {
        if index + 1 == first && Some(entry.log_id) != checkpoint.mark.log_id {
            let region = region.clone();
            return Err(Error::Diverged { region, index });
        }
        if index == next(checkpoint) {
            apply(region, checkpoint, entry)?;
        }
    }
    match last.is_some_and(|last| last.index >= next(checkpoint)) {
        true => Err(Error::Gap {
            region: region.clone(),
            index: next(checkpoint),
        }),
        false => Ok(next(checkpoint) - first),
    }
}

/// Applies an entry with the current rules, or refuses where they cannot give the result that
/// release 843016f had.
fn apply(region: &Region, checkpoint: &mut Checkpoint, entry: Entry) -> Result<(), Error> {
    let Checkpoint { mark, state } = checkpoint;
    mark.log_id = Some(entry.log_id);
    match entry.payload {
        Payload::Blank => {}
        Payload::Membership(members) => {
            mark.membership = StoredMembership::new(Some(entry.log_id), members);
        }
        Payload::Normal(old) => {
            let proposal = Proposal {
                id: old.id,
                origin: old.origin,
                expect: old.expect,
                command: with_old_meaning(state, old.command.0),
            };
            // A refusal is an outcome like any other: the old release refused the entry as well.
            state.apply(entry.log_id.index, &proposal);
            // A Region that has no vote yet now treats its multi-Region keys differently.
            if !state.has_vote() && state.keys().any(|key| key.id.is_multi_region()) {
                return Err(unfinished_directory_change(region));
            }
        }
    }
    Ok(())
}

/// Adapts the commands whose rules have changed, so that they do what they did then.
fn with_old_meaning(state: &State, command: Command) -> Command {
    match command {
        // Dates did not follow clocks that were set back.
        Command::Tick { now } => Command::Tick {
            now: now.max(state.outside_time()),
        },
        // Of two uses at the same Region time, the first was kept.
        Command::RecordUsage {
            mut keys,
            mut access_keys,
        } => {
            keys.retain(|used| {
                let known = state.last_usage(&used.key);
                known.is_none_or(|known| known.at < used.last.at)
            });
            access_keys.retain(|used| {
                let known = state.access_key_usage(&used.id);
                known.is_none_or(|known| known.at < used.last.at)
            });
            Command::RecordUsage { keys, access_keys }
        }
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_raft::{LeaderId, LogId};
    use std::assert_matches;

    #[test]
    fn a_log_is_replayed_only_if_it_continues_the_checkpoint() {
        let id = |term, index| LogId::new(LeaderId { term, node_id: 1 }, index);
        let replay_after_5 = |term, indexes: &[u64]| {
            let mut checkpoint = Checkpoint::default();
            checkpoint.mark.log_id = Some(id(1, 5));
            let mut log = Log::default();
            for &index in indexes {
                let log_id = id(term, index);
                let payload = Payload::Blank;
                log.entries.insert(index, Entry { log_id, payload });
            }
            replay(&"us-east-1".parse().unwrap(), &mut checkpoint, log)
        };
        assert_matches!(replay_after_5(1, &[4, 5, 6, 7]), Ok(2));
        assert_matches!(replay_after_5(2, &[6]), Ok(1));
        assert_matches!(replay_after_5(1, &[3, 4]), Ok(0));
        assert_matches!(replay_after_5(1, &[6, 8]), Err(Error::Gap { index: 7, .. }));
        let other_history = replay_after_5(2, &[5, 6]);
        assert_matches!(other_history, Err(Error::Diverged { index: 5, .. }));
    }
}
