//! What every concern of the machine may use: the Region's state, the time, the other voters, and
//! the ways out. A concern keeps everything else to itself.

use kms_state::{Command, ControlRecord, Directory, Level, RegionRole, Register, State};
use kms_types::{Incarnation, KeyId, Region, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Write};
use std::sync::Arc;

use crate::{
    Alarm, Config, DirectoryResult, KeyResult, Message, Output, digest::DigestTree,
    pending::Pending, requests::Requests,
};

#[derive(Debug, Clone)]
pub(crate) struct Context {
    pub(crate) region: Region,
    pub(crate) config: Config,
    pub(crate) now: Timestamp,
    pub(crate) state: State,
    /// Of the committed records in `state`.
    pub(crate) digests: DigestTree,
    /// Every other voter.
    pub(crate) peers: BTreeMap<Region, Peer>,
    /// The generation of the directory that votes are counted in.
    generation: u64,
    /// No new proposals of the machine's own before this time.
    quiet_until: Timestamp,
    last_tag: u64,
    /// What each proposal in the own log was made for.
    pub(crate) pending: BTreeMap<u64, Pending>,
    requests: Requests,
    pub(crate) out: VecDeque<Output>,
}

/// Another voter.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) incarnation: Incarnation,
    /// When its last message came.
    pub(crate) last_heard: Option<Timestamp>,
    /// When this leader began to listen for it.
    known_since: Timestamp,
    /// The feature level in its last message.
    pub(crate) level: Option<Level>,
}

impl Context {
    pub(crate) fn new(region: Region, now: Timestamp, config: Config) -> Self {
        Self {
            region,
            config,
            now,
            state: State::new(),
            digests: DigestTree::default(),
            peers: BTreeMap::new(),
            generation: 0,
            quiet_until: now,
            last_tag: 0,
            pending: BTreeMap::new(),
            requests: Requests::default(),
            out: VecDeque::new(),
        }
    }

    /// Goes by the directory of the state. True when it is another one than before, so that what
    /// was said to this Region under the old one counts nothing any more.
    pub(crate) fn follow_directory(&mut self) -> bool {
        let Some(directory) = self
            .state
            .directory()
            .filter(|directory| directory.generation != self.generation)
        else {
            return false;
        };
        // A Region that was removed has nobody to talk to.
        let mut voters = if self.state.is_in_directory() {
            directory.voters.clone()
        } else {
            BTreeMap::new()
        };
        self.generation = directory.generation;
        voters.remove(&self.region);
        // A rebuilt Region is another peer: what is known of the one before is not true of it.
        self.peers.retain(|region, peer| {
            voters
                .get(region)
                .is_some_and(|voter| voter.incarnation == peer.incarnation)
        });
        for (region, voter) in voters {
            self.peers.entry(region).or_insert(Peer {
                incarnation: voter.incarnation,
                last_heard: None,
                known_since: self.now,
                level: None,
            });
        }
        true
    }

    /// Asks the driver to send a message; it may get lost.
    pub(crate) fn send(&mut self, to: &Region, message: Message) {
        self.out.push_back(Output::Send {
            to: to.clone(),
            message,
        });
    }

    /// Proposes a command in the own Region. What became of it goes where `pending` says.
    pub(crate) fn propose(&mut self, command: Command, pending: Pending) {
        self.last_tag += 1;
        let tag = self.last_tag;
        self.pending.insert(tag, pending);
        self.out.push_back(Output::Propose { tag, command });
    }

    /// True when the machine may make proposals of its own again.
    pub(crate) fn may_propose(&self) -> bool {
        self.now >= self.quiet_until
    }

    /// A Region without a leader fails proposals at once: do not spin.
    pub(crate) fn rest_from_proposals(&mut self) {
        self.quiet_until = self.now.plus_millis(self.config.resend_ms);
    }

    /// Shows something to the operators.
    pub(crate) fn alarm(&mut self, alarm: Alarm) {
        self.out.push_back(Output::Alarm(alarm));
    }

    /// Anything else that the driver is asked for.
    pub(crate) fn ask_driver(&mut self, output: Output) {
        self.out.push_back(output);
    }

    /// Begins an operator's command over `keys`; one without keys is reported at once.
    pub(crate) fn open_request(&mut self, request: u64, keys: &[KeyId]) {
        let done = self.requests.open(request, keys);
        self.out.extend(done);
    }

    /// What an operator's command did to one key; nothing when no operator asked for it.
    pub(crate) fn report_key(&mut self, request: Option<u64>, key: KeyId, result: KeyResult) {
        let done = request.and_then(|request| self.requests.finish(request, key, result));
        self.out.extend(done);
    }

    /// What became of an operator's change of the directory.
    pub(crate) fn report_directory(&mut self, request: Option<u64>, result: DirectoryResult) {
        let report = request.map(|request| Output::DirectoryReport { request, result });
        self.out.extend(report);
    }

    pub(crate) fn register(&self, key: &KeyId) -> Option<&Register> {
        self.state.register(key).map(Arc::as_ref)
    }

    pub(crate) fn committed(&self, key: &KeyId) -> Option<Arc<ControlRecord>> {
        self.state.committed(key).cloned()
    }

    /// The committed record of a key whose primary is this Region.
    pub(crate) fn committed_as_primary(&self, key: &KeyId) -> Option<Arc<ControlRecord>> {
        self.committed(key)
            .filter(|record| record.primary == self.region)
    }

    /// Every key that has a register.
    pub(crate) fn keys(&self) -> Vec<KeyId> {
        self.state.registers().map(|(key, _)| *key).collect()
    }

    pub(crate) fn others(&self) -> Vec<Region> {
        self.peers.keys().cloned().collect()
    }

    /// The other voters that are not among `answered`.
    pub(crate) fn others_without(&self, answered: impl Fn(&Region) -> bool) -> Vec<Region> {
        let silent = self.peers.keys().filter(|region| !answered(region));
        silent.cloned().collect()
    }

    /// True for a voter that has said something lately.
    pub(crate) fn is_heard(&self, region: &Region) -> bool {
        let last = self.peers.get(region).and_then(|peer| peer.last_heard);
        last.is_some_and(|last| self.now.millis_since(last) < self.config.silence_ms)
    }

    /// Unlike the negation of [`Self::is_heard`], this gives a voter time to reach a new leader.
    pub(crate) fn is_silent(&self, region: &Region) -> bool {
        self.peers.get(region).is_none_or(|peer| {
            let since = peer.last_heard.unwrap_or(peer.known_since);
            self.now.millis_since(since) >= self.config.silence_ms
        })
    }

    pub(crate) fn is_data(&self, region: &Region) -> bool {
        self.state.directory().is_some_and(|it| it.is_data(region))
    }

    pub(crate) fn is_majority<'a>(&self, regions: impl IntoIterator<Item = &'a Region>) -> bool {
        self.state
            .directory()
            .is_some_and(|directory| directory.is_majority(regions))
    }

    /// True for a Region that is not in the directory any more.
    pub(crate) fn has_left(&self, region: &Region) -> bool {
        let gone = |directory: &Directory| !directory.voters.contains_key(region);
        self.state.directory().is_some_and(gone)
    }

    /// False for a witness.
    pub(crate) fn holds_material(&self) -> bool {
        let voter = self
            .state
            .directory()
            .and_then(|directory| directory.voters.get(&self.region));
        voter.is_some_and(|voter| voter.role == RegionRole::Data)
    }

    /// How many voters come before this one by name: who waits in this order overtakes nobody.
    pub(crate) fn place(&self) -> u64 {
        let Some(directory) = self.state.directory() else {
            return 0;
        };
        let voters = directory.voters.keys();
        let before = voters.take_while(|region| **region != self.region).count();
        before as u64
    }

    /// What the next outputs depend on ([`crate::Machine::write_memory`]).
    pub(crate) fn write_memory(&self, out: &mut dyn Write) -> fmt::Result {
        let pending: Vec<&Pending> = self.pending.values().collect();
        write!(out, "{:?}{pending:?}{:?}", self.quiet_until, self.digests)?;
        write!(out, "{:?}{}{:?}", self.requests, self.generation, self.out)
    }
}
