//! The stored formats of release 843016f, as far as they differ from the current ones.
//!
//! bincode is positional, so only the order and types of fields matter. Every type that is not
//! defined here is stored exactly as it was then, at most extended by variants at the end.

use kms_crypto::WrappedDomainKey;
use kms_raft::{Boot, LogId, Peer, PeerNodePosition, StoredMembership, Vote};
use kms_state::{
    CreateKey, DecodeError, Expectation, Level, OperatorKey, Origin, Outcome, PeerPositions,
    RegionClock, RemovedVoter, Voter, decode, encode,
};
use kms_types::{DeploymentId, Epoch, Incarnation, NodeId, ProposalId, Region, Timestamp};
use serde::{
    Deserialize, Deserializer, Serialize,
    de::{
        self, DeserializeSeed, EnumAccess, IntoDeserializer, VariantAccess,
        value::EnumAccessDeserializer,
    },
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

/// The key of the one record that describes the Region.
pub(crate) const META_KEY: &[u8] = b"M";
/// The first byte of the keys of recent proposals' outcomes.
pub(crate) const PROPOSALS_TABLE: u8 = b'P';

/// One record of the log.
#[derive(Deserialize)]
pub(crate) enum LogRecord {
    Entry(Box<Entry>),
    Truncate(Option<u64>),
    Purge(LogId),
    Vote(Vote),
    Committed(#[expect(dead_code, reason = "only a hint")] LogId),
    Boot(#[expect(dead_code, reason = "a new log counts starts anew")] Boot),
    #[expect(dead_code, reason = "positions in the old logs")]
    Seen(NodeId, PeerNodePosition),
}

#[derive(Deserialize)]
pub(crate) struct Entry {
    pub(crate) log_id: LogId,
    pub(crate) payload: Payload,
}

#[derive(Deserialize)]
pub(crate) enum Payload {
    Blank,
    Normal(Box<Proposal>),
    Membership(openraft::Membership<NodeId, Peer>),
}

#[derive(Deserialize)]
pub(crate) struct Proposal {
    pub(crate) id: ProposalId,
    pub(crate) origin: Origin,
    pub(crate) expect: Option<Expectation>,
    pub(crate) command: Command<false>,
}

/// How far a stored state goes.
#[derive(Default, Deserialize)]
pub(crate) struct AppliedMark {
    pub(crate) log_id: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

#[derive(Deserialize)]
pub(crate) struct SnapshotHeader {
    pub(crate) mark: AppliedMark,
    _state_hash: [u8; 32],
    pub(crate) records: u64,
}

/// The value of the key `m` in sled.
#[derive(Deserialize)]
pub(crate) struct StoredMark {
    pub(crate) mark: AppliedMark,
    /// The wrapping sum of the hashes of all records.
    pub(crate) sum: u128,
}

#[derive(Deserialize)]
struct Directory {
    generation: u64,
    voters: BTreeMap<Region, Voter>,
    before: BTreeSet<Region>,
    links: BTreeMap<Region, Vec<String>>,
    removed: BTreeMap<Incarnation, RemovedVoter>,
    forced: u32,
}

impl From<Directory> for kms_state::Directory {
    fn from(old: Directory) -> Self {
        Self {
            generation: old.generation,
            voters: old.voters,
            before: old.before,
            links: old.links,
            removed: old.removed,
            forced: old.forced,
            ..Self::default()
        }
    }
}

#[derive(Deserialize)]
struct ProposedDirectory {
    ballot: Epoch,
    directory: Directory,
}

impl From<ProposedDirectory> for kms_state::ProposedDirectory {
    fn from(old: ProposedDirectory) -> Self {
        Self {
            ballot: old.ballot,
            directory: old.directory.into(),
        }
    }
}

#[derive(Deserialize)]
pub(crate) struct Meta {
    deployment: DeploymentId,
    region: Region,
    incarnation: Incarnation,
    directory: Directory,
    region_time: Timestamp,
    clock: RegionClock,
    next_promised: Option<Epoch>,
    next_accepted: Option<ProposedDirectory>,
    survey_open: bool,
    votes: bool,
    isolated: BTreeSet<Region>,
    rolled_back: Option<Region>,
}

/// The same record at feature level 1, which every later release reads.
#[derive(Serialize)]
struct LevelOneMeta {
    deployment: DeploymentId,
    region: Region,
    incarnation: Incarnation,
    directory: kms_state::Directory,
    region_time: Timestamp,
    calendar: Timestamp,
    clock: RegionClock,
    next_promised: Option<Epoch>,
    next_accepted: Option<kms_state::ProposedDirectory>,
    next_proposers: BTreeSet<Region>,
    survey_open: bool,
    votes: bool,
    isolated: BTreeSet<Region>,
    rolled_back: Option<Region>,
    level: Level,
    revoked: BTreeMap<OperatorKey, Timestamp>,
}

impl From<Meta> for LevelOneMeta {
    fn from(old: Meta) -> Self {
        let proposers = old.next_accepted.iter();
        Self {
            next_proposers: proposers.map(|next| next.ballot.region.clone()).collect(),
            deployment: old.deployment,
            region: old.region,
            incarnation: old.incarnation,
            directory: old.directory.into(),
            region_time: old.region_time,
            calendar: old.region_time,
            clock: old.clock,
            next_promised: old.next_promised,
            next_accepted: old.next_accepted.map(Into::into),
            survey_open: old.survey_open,
            votes: old.votes,
            isolated: old.isolated,
            rolled_back: old.rolled_back,
            level: Level::FIRST,
            revoked: BTreeMap::new(),
        }
    }
}

/// Converts the value of one record of the state.
pub(crate) fn convert_record(key: &[u8], value: Vec<u8>) -> Result<Vec<u8>, DecodeError> {
    if key == META_KEY {
        return Ok(encode(&LevelOneMeta::from(decode::<Meta>(&value)?)));
    }
    if key.first() == Some(&PROPOSALS_TABLE) {
        // Replay must know which proposals were applied, to skip their repeats. No client waits for
        // an outcome any more, so it is not converted.
        const FRAME_INDEX_AND_TIME_BYTES: usize = 4 + 8 + 8;
        let head = value.get(..FRAME_INDEX_AND_TIME_BYTES).unwrap_or(&value);
        let (index, at): (u64, Timestamp) = decode(head)?;
        return Ok(encode(&(index, at, Outcome::Applied)));
    }
    Ok(value)
}

/// A command of release 843016f, decoded into its current form. `INNER` is true for the one inside
/// `Heard`, which may not be nested further.
pub(crate) struct Command<const INNER: bool>(pub(crate) kms_state::Command);

// The variants that contain a directory. `HEARD` was the last one.
const BOOTSTRAP: u32 = 0;
const ACCEPT_DIRECTORY: u32 = 37;
const COMMIT_DIRECTORY: u32 = 38;
const HEARD: u32 = 44;

#[derive(Deserialize)]
struct Bootstrap {
    deployment: DeploymentId,
    region: Region,
    incarnation: Incarnation,
    directory: Directory,
    domain_keys: Vec<WrappedDomainKey>,
    clock: RegionClock,
    identity_key: Option<Box<CreateKey>>,
}

impl From<Bootstrap> for kms_state::Command {
    fn from(old: Bootstrap) -> Self {
        Self::Bootstrap {
            deployment: old.deployment,
            region: old.region,
            incarnation: old.incarnation,
            directory: old.directory.into(),
            domain_keys: old.domain_keys,
            clock: old.clock,
            level: Level::FIRST,
            identity_key: old.identity_key,
        }
    }
}

impl<'de, const INNER: bool> Deserialize<'de> for Command<INNER> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_enum("Command", &[], CommandVisitor)
    }
}

struct CommandVisitor<const INNER: bool>;

impl<'de, const INNER: bool> de::Visitor<'de> for CommandVisitor<INNER> {
    type Value = Command<INNER>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a command of release 843016f")
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<Self::Value, A::Error> {
        use kms_state::Command as Current;
        let (index, fields) = access.variant::<u32>()?;
        Ok(Command(match index {
            BOOTSTRAP => fields.newtype_variant::<Bootstrap>()?.into(),
            ACCEPT_DIRECTORY => {
                let proposed: ProposedDirectory = fields.newtype_variant()?;
                Current::AcceptDirectory(Box::new(proposed.into()))
            }
            COMMIT_DIRECTORY => {
                let directory: Directory = fields.newtype_variant()?;
                Current::CommitDirectory(Box::new(directory.into()))
            }
            HEARD if !INNER => {
                let (positions, inner): (PeerPositions, Command<true>) =
                    fields.newtype_variant()?;
                let command = Box::new(inner.0);
                Current::WithPeerPositions { positions, command }
            }
            HEARD.. => return Err(de::Error::custom("release 843016f had no such command")),
            _ => Current::deserialize(EnumAccessDeserializer::new(Variant { index, fields }))?,
        }))
    }
}

/// An enum whose variant index has been read already.
struct Variant<V> {
    index: u32,
    fields: V,
}

impl<'de, V: VariantAccess<'de>> EnumAccess<'de> for Variant<V> {
    type Error = V::Error;
    type Variant = V;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, V), V::Error> {
        let index = IntoDeserializer::<V::Error>::into_deserializer(self.index);
        Ok((seed.deserialize(index)?, self.fields))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use kms_state::{Command as Current, State};

    const NOW: Timestamp = Timestamp::from_millis(1_000);
    /// Generation 7, four empty collections, and 2 forced changes.
    const OLD_DIRECTORY: (u64, [u64; 4], u32) = (7, [0; 4], 2);

    fn directory() -> kms_state::Directory {
        kms_state::Directory {
            generation: 7,
            forced: 2,
            ..Default::default()
        }
    }

    /// The record `M` of a voting Region, as release 843016f stored it.
    pub(crate) fn old_meta() -> Vec<u8> {
        let deployment = DeploymentId::from_random([1; 16]);
        let identity = (deployment, "us-east-1", Incarnation::from_random([2; 16]));
        let ballot = (3u64, "us-west-2");
        let next = (Some(ballot), Some((ballot, OLD_DIRECTORY)));
        let standing = (false, true, vec!["eu-west-1"], None::<Region>);
        let time = (NOW, RegionClock::Real);
        encode(&(identity, OLD_DIRECTORY, time, next, standing))
    }

    #[test]
    fn the_record_of_a_region_keeps_its_meaning() {
        let converted = convert_record(META_KEY, old_meta()).unwrap();
        let state = State::restore([(META_KEY.to_vec(), converted)]).unwrap();
        assert_eq!(state.directory(), Some(&directory()));
        assert_eq!(state.next_directory().unwrap().directory, directory());
        assert_eq!((state.region_time(), state.calendar_time()), (NOW, NOW));
        assert_eq!(state.level(), Level::FIRST);
        assert!(state.has_vote() && !state.is_survey_open());
        assert!(state.is_isolated_from(&"eu-west-1".parse().unwrap()));
    }

    #[test]
    fn a_proposal_keeps_its_index_and_time_whatever_its_outcome() {
        let old = encode(&(9u64, NOW, "no current outcome"));
        assert_eq!(convert_record(b"Kid", old.clone()).unwrap(), old);
        let converted = convert_record(b"Pid", old).unwrap();
        assert_eq!(converted, encode(&(9u64, NOW, Outcome::Applied)));
    }

    #[test]
    fn old_commands_are_converted_but_later_and_doubly_nested_ones_are_refused() {
        let read = |bytes: Vec<u8>| Some(encode(&decode::<Command<false>>(&bytes).ok()?.0));
        let tick = Current::Tick { now: NOW };
        assert_eq!(read(encode(&(1u32, NOW))), Some(encode(&tick)));

        let heard = (44u32, PeerPositions::new());
        let commit = (38u32, OLD_DIRECTORY);
        let expected = Current::WithPeerPositions {
            positions: PeerPositions::new(),
            command: Box::new(Current::CommitDirectory(directory().into())),
        };
        assert_eq!(read(encode(&(&heard, commit))), Some(encode(&expected)));
        assert_eq!(read(encode(&(&heard, &heard, &tick))), None);
        let later = Current::RaiseLevel { to: Level::FIRST };
        assert_eq!(read(encode(&later)), None);
    }
}
