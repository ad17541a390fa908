//! The IAM records as a table of the state: persistent maps, so that a read view is O(1) to take,
//! and the indexes beside them.

use imbl::{OrdMap, Vector};
use kms_crypto::{RecoveryPublic, Sha256};
use kms_types::{AccountId, limits};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

use super::{
    AccessKey, AccessKeySecret, Group, IdentityChange, IdentityCopy, IdentityEntry, IdentityKey,
    IdentityRecord, ManagedPolicy, OidcProvider, Position, Role, User,
};
use crate::{
    Change, DecodeError, Refusal, decode, encode,
    state::{Record, StoredTable, changes_between},
};

/// A record and when it was last changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The sequence of the last change.
    pub changed: u64,
    /// The record.
    pub record: IdentityRecord,
}

/// All identity records of the deployment as this Region knows them. `clone` is O(1).
#[derive(Debug, Clone, Default)]
pub struct Identity {
    position: Position,
    records: OrdMap<IdentityKey, Arc<Stored>>,
    /// The newest entries by sequence, for the Regions that pull.
    tail: OrdMap<u64, Arc<IdentityEntry>>,
    /// The parts of a copy that is not complete yet.
    incoming: Vector<Arc<IdentityCopy>>,
    // Derived.
    by_id: OrdMap<String, IdentityKey>,
    digests: OrdMap<IdentityKey, [u8; 32]>,
}

/// The second byte of a stored key.
mod part {
    pub(super) const INCOMING: u8 = b'i';
    pub(super) const POSITION: u8 = b'p';
    pub(super) const RECORD: u8 = b'r';
    pub(super) const TAIL: u8 = b't';
}

impl Identity {
    /// How far this copy has come.
    pub fn position(&self) -> &Position {
        &self.position
    }

    /// A record with its last change.
    pub fn stored(&self, key: &IdentityKey) -> Option<&Arc<Stored>> {
        self.records.get(key)
    }

    /// The record, without its place in history.
    pub fn record(&self, key: &IdentityKey) -> Option<&IdentityRecord> {
        self.stored(key).map(|stored| &stored.record)
    }

    /// The record with this unique id.
    pub fn by_id(&self, id: &str) -> Option<&IdentityRecord> {
        self.record(self.by_id.get(id)?)
    }

    /// A user by name.
    pub fn user(&self, account: AccountId, name: &str) -> Option<&User> {
        match self.record(&IdentityKey::user(account, name)) {
            Some(IdentityRecord::User(user)) => Some(user),
            _ => None,
        }
    }

    /// A user by unique id.
    pub fn user_by_id(&self, id: &str) -> Option<&User> {
        match self.by_id(id) {
            Some(IdentityRecord::User(user)) => Some(user),
            _ => None,
        }
    }

    /// A group by name.
    pub fn group(&self, account: AccountId, name: &str) -> Option<&Group> {
        match self.record(&IdentityKey::group(account, name)) {
            Some(IdentityRecord::Group(group)) => Some(group),
            _ => None,
        }
    }

    /// A role by name.
    pub fn role(&self, account: AccountId, name: &str) -> Option<&Role> {
        match self.record(&IdentityKey::role(account, name)) {
            Some(IdentityRecord::Role(role)) => Some(role),
            _ => None,
        }
    }

    /// A role by unique id.
    pub fn role_by_id(&self, id: &str) -> Option<&Role> {
        match self.by_id(id) {
            Some(IdentityRecord::Role(role)) => Some(role),
            _ => None,
        }
    }

    /// A managed policy by its whole ARN: path and name must be those of the record.
    pub fn policy(&self, arn: &str) -> Option<&ManagedPolicy> {
        let (account, name) = policy_name(arn)?;
        match self.record(&IdentityKey::policy(account, name)) {
            Some(IdentityRecord::Policy(policy)) if policy.arn() == arn => Some(policy),
            _ => None,
        }
    }

    /// An OpenID Connect provider by its URL, without `https://`.
    pub fn oidc_provider(&self, account: AccountId, url: &str) -> Option<&OidcProvider> {
        match self.record(&IdentityKey::OidcProvider(account, url.to_owned())) {
            Some(IdentityRecord::OidcProvider(provider)) => Some(provider),
            _ => None,
        }
    }

    /// Whether an OpenID Connect provider has this ARN.
    pub fn has_oidc_provider(&self, arn: &str) -> bool {
        let mut fields = arn.splitn(6, ':');
        let account = fields.nth(4).and_then(|account| account.parse().ok());
        let url = fields
            .next()
            .and_then(|resource| resource.strip_prefix("oidc-provider/"));
        let found = account
            .zip(url)
            .and_then(|(account, url)| self.oidc_provider(account, url));
        found.is_some_and(|provider| provider.arn() == arn)
    }

    /// An access key by its id.
    pub fn access_key(&self, id: &str) -> Option<&AccessKey> {
        match self.record(&IdentityKey::AccessKey(id.to_owned())) {
            Some(IdentityRecord::AccessKey(key)) => Some(key),
            _ => None,
        }
    }

    /// What checks the signatures of an access key.
    pub fn access_key_secret(&self, id: &str) -> Option<&AccessKeySecret> {
        match self.record(&IdentityKey::AccessKeySecret(id.to_owned())) {
            Some(IdentityRecord::AccessKeySecret(secret)) => Some(secret),
            _ => None,
        }
    }

    /// Returns the secrets of all access keys, including those of the configuration.
    pub fn access_key_secrets(&self) -> impl Iterator<Item = &AccessKeySecret> {
        let all = self
            .records
            .range(IdentityKey::AccessKeySecret(String::new())..);
        all.map_while(|(_, stored)| match &stored.record {
            IdentityRecord::AccessKeySecret(secret) => Some(&**secret),
            _ => None,
        })
    }

    /// The key that opens the secrets of access keys when their home is lost; none before an
    /// operator has made one.
    pub fn recovery_key(&self) -> Option<&RecoveryPublic> {
        match self.record(&IdentityKey::RecoveryKey) {
            Some(IdentityRecord::RecoveryKey(key)) => Some(key),
            _ => None,
        }
    }

    /// The records from `first` on that are of its kind and account, in order of their lower-case
    /// names.
    pub fn from(&self, first: &IdentityKey) -> impl Iterator<Item = &IdentityRecord> + '_ {
        let end = first.clone();
        self.records
            .range(first.clone()..)
            .take_while(move |(key, _)| same_kind(key, &end))
            .map(|(_, stored)| &stored.record)
    }

    /// How many records there are.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// True when nothing was ever written.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// The entries that follow `position`, oldest first; none when that position is not on this
    /// history, or too old.
    pub fn entries_after(
        &self,
        position: &Position,
    ) -> Option<impl Iterator<Item = &Arc<IdentityEntry>> + '_> {
        let next = position.sequence.saturating_add(1);
        // Another history may have as many changes: the epoch of the position tells them apart.
        let known = match self.tail.get(&next) {
            Some(entry) => entry.previous == *position,
            None => self.position == *position,
        };
        known.then(|| self.tail.range(next..).map(|(_, entry)| entry))
    }

    /// The whole copy that is being taken: its position, and the next part.
    pub fn incoming(&self) -> Option<(Position, u32)> {
        self.incoming
            .last()
            .map(|copy| (copy.position.clone(), copy.part.saturating_add(1)))
    }

    /// Counts the records in the parts of that copy.
    pub(crate) fn incoming_records(&self) -> usize {
        self.incoming.iter().map(|part| part.records.len()).sum()
    }

    /// Returns the positions of the retained changes, oldest first.
    pub(crate) fn retained_positions(&self) -> impl DoubleEndedIterator<Item = &Position> {
        self.tail.values().map(|entry| &entry.position)
    }

    /// Returns the SHA-256 of the records' own SHA-256 digests, so that a change encodes only the
    /// records that it touches.
    pub fn digest(&self) -> [u8; 32] {
        let mut hash = Sha256::default();
        self.digests.values().for_each(|digest| hash.update(digest));
        hash.finalize()
    }

    /// Returns the sequence number of the first change here that `other` is known to lack.
    pub(crate) fn fork_from(&self, other: &Self) -> Option<u64> {
        let markers = [(self, other), (other, self)].into_iter();
        let markers = markers.filter_map(|(one, other)| one.first_epoch_missing_in(other));
        let entries = other.tail.iter();
        let entries =
            entries.filter(|(at, entry)| self.tail.get(*at).is_some_and(|it| it != *entry));
        let forks = markers.map(|marker| marker.changed);
        let forks = forks.chain(entries.map(|(sequence, _)| *sequence));
        let fork = forks.chain(self.fork_by_records(other)).min();
        fork.filter(|fork| *fork <= self.position.sequence)
    }

    /// Below feature level 8, the fork shows only in the sequence numbers of a copy's records, and
    /// later changes of these hide it.
    fn fork_by_records(&self, other: &Self) -> Option<u64> {
        let replaced = other.all().filter(|stored| {
            let own = self.tail.get(&stored.changed);
            own.is_some_and(|own| !own.puts.contains(&stored.record))
        });
        let unseen = self.tail.iter().filter(|(sequence, entry)| {
            let is_older =
                |key: &IdentityKey| other.stored(key).is_some_and(|it| it.changed < **sequence);
            changed_keys(entry).iter().any(is_older)
        });
        replaced
            .map(|stored| stored.changed)
            .chain(unseen.map(|(sequence, _)| *sequence))
            .min()
    }

    /// Returns the records that the retained changes from `sequence` on have deleted.
    pub(crate) fn deletions_from(&self, sequence: u64) -> BTreeSet<&IdentityKey> {
        let entries = self.tail.range(sequence..);
        entries.flat_map(|(_, entry)| &entry.deletes).collect()
    }

    /// Returns the records that were changed or deleted here after the two histories forked, and
    /// that `other` has in another version. Nodes of 0.3.0 must get the same result.
    pub fn changes_missing_in(&self, other: &Self) -> Vec<IdentityKey> {
        let fork = self.fork_by_records(other);
        let lost = self.tail.range(fork.unwrap_or(u64::MAX)..);
        let missing = lost
            .flat_map(|(_, entry)| changed_keys(entry))
            .filter(|key| {
                // The home encrypts secrets again by itself.
                !matches!(key, IdentityKey::AccessKeySecret(_))
                    && other
                        .record(key)
                        .is_some_and(|it| Some(it) != self.record(key))
            });
        missing.collect()
    }

    /// Every record with its place, for a whole copy.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Stored>> {
        self.records.values()
    }
}

fn changed_keys(entry: &IdentityEntry) -> Vec<IdentityKey> {
    let puts = entry.puts.iter().map(IdentityRecord::key);
    puts.chain(entry.deletes.iter().cloned()).collect()
}

fn policy_name(arn: &str) -> Option<(AccountId, &str)> {
    // arn:aws:iam::<account>:policy/<path>/<name>
    let mut fields = arn.splitn(6, ':');
    let account = fields.nth(4)?;
    let resource = fields.next()?;
    let name = resource.strip_prefix("policy/")?.rsplit('/').next()?;
    Some((account.parse().ok()?, name))
}

fn same_kind(key: &IdentityKey, first: &IdentityKey) -> bool {
    use IdentityKey::{AccessKey, AccessKeySecret, Group, OidcProvider, Policy, Role, User};
    match (key, first) {
        (User(a, _), User(b, _)) | (Group(a, _), Group(b, _)) | (Role(a, _), Role(b, _)) => a == b,
        (Policy(a, _), Policy(b, _)) | (OidcProvider(a, _), OidcProvider(b, _)) => a == b,
        (IdentityKey::InstanceProfile(a, _), IdentityKey::InstanceProfile(b, _)) => a == b,
        (AccessKey(_), AccessKey(_)) => true,
        (AccessKeySecret(_), AccessKeySecret(_)) => true,
        _ => false,
    }
}

// Writing.
impl Identity {
    /// A change by the home, in `epoch`. Refused when a guarded record moved meanwhile.
    pub(crate) fn change(
        &mut self,
        change: &IdentityChange,
        epoch: &kms_types::Epoch,
    ) -> Result<(), Refusal> {
        let moved = |guard: &&super::Guard| {
            self.records.get(&guard.key).map(|s| s.changed) != guard.changed
        };
        if change.guards.iter().any(|guard| moved(&guard)) || self.takes_an_id(change) {
            return Err(Refusal::IdentityMoved);
        }
        let previous = self.position.clone();
        let position = Position {
            epoch: Some(epoch.clone()),
            sequence: previous.sequence.saturating_add(1),
        };
        let puts = change.puts.clone();
        let deletes = change.deletes.clone();
        self.take(IdentityEntry {
            previous,
            position,
            puts,
            deletes,
        });
        Ok(())
    }

    /// True when a new record has the unique id of another that stays: drawn by chance, or a
    /// defect. Whoever decides again draws another.
    fn takes_an_id(&self, change: &IdentityChange) -> bool {
        change.puts.iter().any(|record| {
            let holder = record.unique_id().and_then(|id| self.by_id.get(id));
            holder.is_some_and(|key| *key != record.key() && !change.deletes.contains(key))
        })
    }

    /// The next entry of the home. One that came before is skipped; a gap or another history is
    /// refused.
    pub(crate) fn follow(&mut self, entry: &IdentityEntry) -> Result<(), Refusal> {
        if entry.position > self.position {
            if entry.previous != self.position {
                return Err(Refusal::IdentityGap);
            }
            self.take(entry.clone());
        }
        Ok(())
    }

    /// One part of a whole copy. Parts of an older copy than this one are refused; the first part
    /// of a newer copy begins afresh.
    pub(crate) fn replace(&mut self, copy: &IdentityCopy) -> Result<(), Refusal> {
        if copy.position <= self.position {
            return Err(Refusal::IdentityGap);
        }
        if copy.part == 0 {
            self.incoming.clear();
        }
        // In order and without gaps. A part that is missing is asked for again (`incoming`).
        let fits = self.incoming.last().is_none_or(|last| {
            last.position == copy.position
                && last.parts == copy.parts
                && last.part.checked_add(1) == Some(copy.part)
        });
        if !fits || (self.incoming.is_empty() && copy.part != 0) || copy.part >= copy.parts {
            return Err(Refusal::IdentityGap);
        }
        self.incoming.push_back(Arc::new(copy.clone()));
        if copy.part.checked_add(1) == Some(copy.parts) {
            self.install(copy.position.clone());
        }
        Ok(())
    }

    pub(crate) fn discard_incoming(&mut self) {
        self.incoming.clear();
    }

    fn install(&mut self, position: Position) {
        let parts = std::mem::take(&mut self.incoming);

        // What the copy does not list was deleted at the home.
        let old: Vec<IdentityKey> = self.records.keys().cloned().collect();
        for key in old {
            self.remove(&key);
        }
        for stored in parts.iter().flat_map(|part| &part.records) {
            self.put(stored.clone());
        }
        // The tail led to another position. Who pulls from here later takes a whole copy as well.
        self.tail.clear();
        self.position = position;
    }

    fn take(&mut self, entry: IdentityEntry) {
        let sequence = entry.position.sequence;
        // Removals first, so that a rename may free an index entry that the new record takes.
        for key in &entry.deletes {
            self.remove(key);
        }
        for record in &entry.puts {
            self.put(Stored {
                changed: sequence,
                record: record.clone(),
            });
        }
        self.position = entry.position.clone();
        self.tail.insert(sequence, Arc::new(entry));
        // A Region that is further behind takes a whole copy (docs/adr/0013).
        while self.tail.len() > limits::IDENTITY_TAIL {
            let Some((oldest, _)) = self.tail.get_min() else {
                break;
            };
            let oldest = *oldest;
            self.tail.remove(&oldest);
        }
    }

    fn put(&mut self, stored: Stored) {
        let key = stored.record.key();
        // A user that was made anew under an old name has another unique id (section 9.4).
        self.unindex(&key);
        if let Some(old) = self.records.get(&key) {
            stored.record.adopt_compiled(&old.record);
        }
        if let Some(id) = stored.record.unique_id() {
            self.by_id.insert(id.to_owned(), key.clone());
        }
        let mut hash = Sha256::default();
        hash.update(&encode(&stored));
        self.digests.insert(key.clone(), hash.finalize());
        self.records.insert(key, Arc::new(stored));
    }

    fn remove(&mut self, key: &IdentityKey) {
        self.unindex(key);
        self.digests.remove(key);
        self.records.remove(key);
    }

    fn unindex(&mut self, key: &IdentityKey) {
        let id = self
            .records
            .get(key)
            .and_then(|old| old.record.unique_id())
            .map(str::to_owned);
        if let Some(id) = id {
            self.by_id.remove(&id);
        }
    }
}

impl StoredTable for Identity {
    const BYTE: u8 = b'I';

    fn record_count(&self) -> usize {
        let position = usize::from(self.position != Position::default());
        position + self.records.len() + self.tail.len() + self.incoming.len()
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        let incoming = self
            .incoming
            .iter()
            .map(|part| (incoming_key(part.part), encode(&**part)));
        let written = self.position != Position::default();
        let position =
            written.then(|| (vec![Identity::BYTE, part::POSITION], encode(&self.position)));
        let mut records: Vec<Record> = self
            .records
            .iter()
            .map(|(key, stored)| (record_key(key), encode(&**stored)))
            .collect();
        // Kinds have another order in the stored form than in memory.
        records.sort_unstable();
        let tail = self
            .tail
            .iter()
            .map(|(sequence, entry)| (tail_key(*sequence), encode(&**entry)));
        // In the order of their second byte.
        incoming.chain(position).chain(records).chain(tail)
    }

    fn changes_since(&self, earlier: &Self) -> impl Iterator<Item = Change> {
        // Few, and only while a copy is taken.
        let by_part = |copies: &Vector<Arc<IdentityCopy>>| -> OrdMap<u32, Arc<IdentityCopy>> {
            copies
                .iter()
                .map(|copy| (copy.part, copy.clone()))
                .collect()
        };
        let before = by_part(&earlier.incoming);
        let now = by_part(&self.incoming);
        let incoming: Vec<Change> =
            changes_between(&before, &now, |part| incoming_key(*part)).collect();
        let has_moved = self.position != earlier.position;
        let position = has_moved.then(|| Change {
            key: vec![Identity::BYTE, part::POSITION],
            value: Some(encode(&self.position)),
        });
        let records = changes_between(&earlier.records, &self.records, record_key);
        let tail = changes_between(&earlier.tail, &self.tail, |sequence| tail_key(*sequence));
        incoming
            .into_iter()
            .chain(position)
            .chain(records)
            .chain(tail)
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        match key.get(1).copied().unwrap_or_default() {
            // Records come back in any order, parts are taken in theirs.
            part::INCOMING => {
                let copy: IdentityCopy = decode(value)?;
                let at = self
                    .incoming
                    .iter()
                    .position(|other| other.part > copy.part);
                self.incoming
                    .insert(at.unwrap_or(self.incoming.len()), Arc::new(copy));
            }
            part::POSITION => self.position = decode(value)?,
            part::RECORD => {
                let stored: Stored = decode(value)?;
                let place = stored.record.key();
                if record_key(&place) != key {
                    return Err(DecodeError::KeyMismatch);
                }
                self.put(stored);
            }
            part::TAIL => {
                let entry: IdentityEntry = decode(value)?;
                self.tail.insert(entry.position.sequence, Arc::new(entry));
            }
            other => return Err(DecodeError::UnknownTable(other)),
        }
        Ok(())
    }
}

fn record_key(key: &IdentityKey) -> Vec<u8> {
    let (kind, account, name) = match key {
        IdentityKey::User(account, name) => (b'u', account.to_string(), name),
        IdentityKey::Group(account, name) => (b'g', account.to_string(), name),
        IdentityKey::Role(account, name) => (b'r', account.to_string(), name),
        IdentityKey::Policy(account, name) => (b'p', account.to_string(), name),
        IdentityKey::OidcProvider(account, url) => (b'o', account.to_string(), url),
        IdentityKey::InstanceProfile(account, name) => (b'i', account.to_string(), name),
        IdentityKey::AccessKey(id) => (b'k', String::new(), id),
        IdentityKey::AccessKeySecret(id) => (b's', String::new(), id),
        IdentityKey::RecoveryKey => return vec![Identity::BYTE, part::RECORD, b'y'],
    };
    let mut bytes = vec![Identity::BYTE, part::RECORD, kind];
    bytes.extend_from_slice(account.as_bytes());
    bytes.extend_from_slice(name.as_bytes());
    bytes
}

fn tail_key(sequence: u64) -> Vec<u8> {
    let mut bytes = vec![Identity::BYTE, part::TAIL];
    bytes.extend_from_slice(&sequence.to_be_bytes());
    bytes
}

fn incoming_key(part: u32) -> Vec<u8> {
    let mut bytes = vec![Identity::BYTE, part::INCOMING];
    bytes.extend_from_slice(&part.to_be_bytes());
    bytes
}
