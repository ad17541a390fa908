//! Grants with their indexes: what CreateGrant, ListGrants, ListRetirableGrants and authorization
//! ask for. Every part shares structure between versions; a clone is O(1).
//!
//! ```text
//! rows          (key, grant)                         the records; ListGrants in this order
//! per key       by_use   (digest of a use, grant)    authorization: who may do what, under which circumstances
//!               named    (digest of the terms)       CreateGrant: one grant for equal terms under one name
//! by_retiring   (digest of a principal, key, grant)  ListRetirableGrants
//! unswept       keys that are gone, of whose grants there are still records
//! ```
//!
//! A key that goes takes its grants with it in the same entry: its indexes go as one, and from then
//! on nothing finds them. Their records are swept away by this entry and the following ones,
//! [`SWEPT_PER_ENTRY`] at a time, so that no entry is long. A record without a key is therefore
//! always one that is being swept.
//!
//! `by_use` holds one row per operation of a grant. Its digest covers the grantee, the operation
//! and an *anchor*: a part of the constraints that every matching request shows. A request has few
//! possible anchors, so a decision is a few look-ups, however many grants the key or the grantee
//! has. Digests only find candidates: what is found is compared in full, so a collision costs time
//! and decides nothing. `apply` never asks this index, whose rows may differ between a node that
//! was restored and one that was not (the choice of an anchor looks at the rows that are there).

use imbl::{OrdMap, OrdSet};
use kms_types::{GrantId, GrantPrincipal, KeyArn, KeyId, KeyIdKind};
use sha2::{Digest, Sha256};
use std::{
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

use super::{
    State,
    table::{Record, StoredKey, StoredTable, Table},
};
use crate::{
    Change, ComparedContext, ContextConstraint, DecodeError, Grant, GrantTerms, GrantUse, encode,
    grant::{takes_context, takes_source},
};

type ShortDigest = [u8; 16];

#[derive(Debug, Clone, Default)]
pub(super) struct Grants {
    rows: Table<b'G', (KeyId, GrantId), Arc<Grant>>,
    per_key: OrdMap<KeyId, OfKey>,
    by_retiring: OrdSet<(ShortDigest, KeyId, GrantId)>,
    /// Keys that went, of whose grants there are still records.
    unswept: OrdSet<KeyId>,
}

/// The indexes of one key's grants.
#[derive(Debug, Clone, Default)]
struct OfKey {
    count: usize,
    by_use: OrdSet<(ShortDigest, GrantId)>,
    named: OrdMap<[u8; 32], GrantId>,
}

impl StoredKey for (KeyId, GrantId) {
    fn write(&self, bytes: &mut Vec<u8>) {
        let (key, grant) = self;
        key.write(bytes);
        bytes.extend_from_slice(grant.bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        const KEY_BYTES: usize = 17;
        let (key, grant) = bytes.split_at_checked(KEY_BYTES)?;
        Some((
            KeyId::read(key)?,
            GrantId::from_bytes(grant.try_into().ok()?),
        ))
    }
}

impl StoredTable for Grants {
    const BYTE: u8 = b'G';

    fn record_count(&self) -> usize {
        self.rows.record_count()
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        self.rows.records()
    }

    fn changes_since(&self, earlier: &Self) -> impl Iterator<Item = Change> {
        self.rows.changes_since(&earlier.rows)
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        let (_, grant) = self.rows.restore_row(key, value)?;
        self.index(&grant);
        Ok(())
    }
}

/// How many records of grants one entry sweeps away at most.
const SWEPT_PER_ENTRY: usize = 250;

/// Where a list goes on: after this grant, or at the beginning.
fn from_grant(key: KeyId, after: Option<GrantId>) -> std::ops::Bound<(KeyId, GrantId)> {
    after.map_or(Included((key, GrantId::FIRST)), |after| {
        Excluded((key, after))
    })
}

impl Grants {
    fn get(&self, key: &KeyId, id: &GrantId) -> Option<&Arc<Grant>> {
        self.rows
            .get(&(*key, *id))
            // Without indexes the key is gone, and its records wait to be swept away.
            .filter(|_| self.per_key.contains_key(key))
    }

    fn count(&self, key: &KeyId) -> usize {
        self.per_key.get(key).map_or(0, |indexes| indexes.count)
    }

    fn of_key(&self, key: KeyId, after: Option<GrantId>) -> impl Iterator<Item = &Arc<Grant>> + '_ {
        let rest = self.rows.range((from_grant(key, after), Unbounded));
        let lives = self.per_key.contains_key(&key);
        rest.take_while(move |((k, _), _)| lives && *k == key)
            .map(|(_, grant)| grant)
    }

    fn to_grantee<'a>(
        &'a self,
        key: KeyId,
        grantee: &'a str,
        after: Option<GrantId>,
    ) -> impl Iterator<Item = &'a Arc<Grant>> + 'a {
        self.found_by(key, digest_of(grantee), after)
            .filter(move |grant| grant.terms.grantee.as_str() == grantee)
    }

    fn retirable_by<'a>(
        &'a self,
        retiring: &'a str,
        after: Option<(KeyId, GrantId)>,
    ) -> impl Iterator<Item = &'a Arc<Grant>> + 'a {
        let digest = digest_of(retiring);
        let first = KeyId::from_parts(KeyIdKind::SingleRegion, [0; 16]);
        let from = match after {
            Some((key, grant)) => Excluded((digest, key, grant)),
            None => Included((digest, first, GrantId::FIRST)),
        };
        self.by_retiring
            .range((from, Unbounded))
            .take_while(move |(d, ..)| *d == digest)
            .filter_map(|(_, key, id)| self.get(key, id))
            .filter(move |grant| {
                grant
                    .terms
                    .retiring
                    .as_ref()
                    .is_some_and(|r| r.as_str() == retiring)
            })
    }

    fn allowing<'a>(
        &'a self,
        key: KeyId,
        grantee: &'a GrantPrincipal,
        asked: &'a GrantUse<'a>,
        may_look: impl Fn() -> bool + 'a,
    ) -> impl Iterator<Item = &'a Arc<Grant>> + 'a {
        // Most keys have no grant at all: nothing is digested for them.
        let digests = if self.count(&key) == 0 {
            Vec::new()
        } else {
            digests_of_use(grantee, asked)
        };
        digests
            .into_iter()
            .flat_map(move |digest| self.found_by(key, digest, None))
            .take_while(move |_| may_look())
            .filter(move |grant| {
                grant.terms.grantee.stable_id() == grantee.stable_id() && grant.terms.allow(asked)
            })
    }

    fn same(&self, key: KeyId, terms: &GrantTerms) -> Option<&Arc<Grant>> {
        let id = self
            .per_key
            .get(&key)?
            .named
            .get(&digest_of_terms(terms)?)?;
        self.get(&key, id).filter(|grant| grant.terms == *terms)
    }

    fn put(&mut self, grant: Grant) {
        let grant = Arc::new(grant);
        let old = self.rows.put((grant.key, grant.id), grant.clone());
        if let Some(old) = old {
            self.unindex(&old);
        }
        self.index(&grant);
    }

    fn remove(&mut self, key: &KeyId, id: &GrantId) {
        // What waits to be swept is not there any more for anybody else.
        if !self.per_key.contains_key(key) {
            return;
        }
        if let Some(grant) = self.rows.remove(&(*key, *id)) {
            self.unindex(&grant);
        }
    }

    fn index(&mut self, grant: &Grant) {
        let digests = self.digests_to_enter(grant);
        let indexes = self.per_key.entry(grant.key).or_default();
        for digest in digests {
            indexes.by_use.insert((digest, grant.id));
        }
        if let Some(digest) = digest_of_terms(&grant.terms) {
            indexes.named.insert(digest, grant.id);
        }
        indexes.count += 1;
        if let Some(retiring) = &grant.terms.retiring {
            let digest = digest_of(retiring.as_str());
            self.by_retiring.insert((digest, grant.key, grant.id));
        }
    }

    fn unindex(&mut self, grant: &Grant) {
        self.unindex_retiring(grant);
        let Some(indexes) = self.per_key.get_mut(&grant.key) else {
            return;
        };
        for digest in digests_to_clear(grant) {
            indexes.by_use.remove(&(digest, grant.id));
        }
        if let Some(digest) = digest_of_terms(&grant.terms)
            && indexes.named.get(&digest) == Some(&grant.id)
        {
            indexes.named.remove(&digest);
        }
        indexes.count = indexes.count.saturating_sub(1);
        if indexes.count == 0 {
            self.per_key.remove(&grant.key);
        }
    }

    fn unindex_retiring(&mut self, grant: &Grant) {
        if let Some(retiring) = &grant.terms.retiring {
            let digest = digest_of(retiring.as_str());
            self.by_retiring.remove(&(digest, grant.key, grant.id));
        }
    }

    /// The key is gone: nothing finds its grants any more, and [`Self::sweep`] takes their records
    /// away.
    pub(super) fn schedule_sweep(&mut self, key: &KeyId) {
        if self.per_key.remove(key).is_some() {
            self.unswept.insert(*key);
        }
    }

    /// After a restore: what belongs to no key was being swept.
    pub(super) fn schedule_sweep_without(&mut self, has_key: impl Fn(&KeyId) -> bool) {
        let keys = self.per_key.keys().copied();
        let gone: Vec<KeyId> = keys.filter(|key| !has_key(key)).collect();
        gone.iter().for_each(|key| self.schedule_sweep(key));
    }

    /// Removes what is left of the grants of a key that went.
    pub(super) fn sweep_key(&mut self, key: &KeyId) {
        if self.unswept.contains(key) {
            self.sweep_up_to(usize::MAX, key);
        }
    }

    /// Removes some of what keys that went left behind. A key may have 50,000 grants, and one entry
    /// must not hold up the ones behind it.
    fn sweep(&mut self) {
        let mut left = SWEPT_PER_ENTRY;
        while left > 0
            && let Some(key) = self.unswept.get_min().copied()
        {
            left -= self.sweep_up_to(left, &key);
        }
    }

    /// Removes up to `most` grants of one key, and says how many there were.
    fn sweep_up_to(&mut self, most: usize, key: &KeyId) -> usize {
        let rest = self.rows.range((from_grant(*key, None), Unbounded));
        let mut found: Vec<Arc<Grant>> = rest
            .take_while(|((k, _), _)| k == key)
            // One more than may go, to see whether any is left.
            .take(most.saturating_add(1))
            .map(|(_, grant)| grant.clone())
            .collect();
        if found.len() <= most {
            self.unswept.remove(key);
        }
        found.truncate(most);
        for grant in &found {
            self.rows.remove(&(grant.key, grant.id));
            self.unindex_retiring(grant);
        }
        found.len()
    }

    fn found_by(
        &self,
        key: KeyId,
        digest: ShortDigest,
        after: Option<GrantId>,
    ) -> impl Iterator<Item = &Arc<Grant>> + '_ {
        let from = match after {
            Some(after) => Excluded((digest, after)),
            None => Included((digest, GrantId::FIRST)),
        };
        let indexes = self.per_key.get(&key);
        let rows = indexes.map(|indexes| {
            indexes
                .by_use
                .range((from, Included((digest, GrantId::LAST))))
        });
        rows.into_iter()
            .flatten()
            .filter_map(move |(_, id)| self.get(&key, id))
    }

    /// One row to be listed by, and one per operation. A Subset constraint is anchored at the one
    /// of its pairs that fewest other grants are anchored at, so that a pair that they all share is
    /// not chosen.
    fn digests_to_enter(&self, grant: &Grant) -> Vec<ShortDigest> {
        let mut digests = vec![digest_of(grant.terms.grantee.as_str())];
        for &operation in &grant.terms.operations {
            let choices = anchors_of(&grant.terms, operation).into_iter();
            let choices =
                choices.map(|anchor| digest_of_use(&grant.terms.grantee, operation, &anchor));
            digests.extend(choices.min_by_key(|digest| self.crowd(grant.key, *digest)));
        }
        digests
    }

    /// How many rows a digest has, counted no further than it takes to avoid the crowded ones.
    fn crowd(&self, key: KeyId, digest: ShortDigest) -> usize {
        const ENOUGH: usize = 32;
        let rows = (
            Included((digest, GrantId::FIRST)),
            Included((digest, GrantId::LAST)),
        );
        self.per_key
            .get(&key)
            .map_or(0, |indexes| indexes.by_use.range(rows).take(ENOUGH).count())
    }
}

impl State {
    /// The grant, if the key has it.
    pub fn grant(&self, key: &KeyId, id: &GrantId) -> Option<&Arc<Grant>> {
        self.tables.grants.get(key, id)
    }

    /// How many grants the key has.
    pub fn grant_count(&self, key: &KeyId) -> usize {
        self.tables.grants.count(key)
    }

    /// The key's grants after `after`, in id order.
    pub fn grants_of(
        &self,
        key: KeyId,
        after: Option<GrantId>,
    ) -> impl Iterator<Item = &Arc<Grant>> + '_ {
        self.tables.grants.of_key(key, after)
    }

    /// The key's grants that name this grantee, after `after`, in id order.
    pub fn grants_to<'a>(
        &'a self,
        key: KeyId,
        grantee: &'a str,
        after: Option<GrantId>,
    ) -> impl Iterator<Item = &'a Arc<Grant>> + 'a {
        self.tables.grants.to_grantee(key, grantee, after)
    }

    /// The grants on any key of this Region that name this retiring principal, after `after`, in
    /// order of key and id.
    pub fn grants_retirable_by<'a>(
        &'a self,
        retiring: &'a str,
        after: Option<(KeyId, GrantId)>,
    ) -> impl Iterator<Item = &'a Arc<Grant>> + 'a {
        self.tables.grants.retirable_by(retiring, after)
    }

    /// The key's grants to exactly this grantee that let the use through, found without looking at
    /// its other grants. For CreateGrant the caller still asks [`GrantTerms::may_pass_on`].
    ///
    /// `may_look` is asked before each grant that is looked at, whether it lets the use through or
    /// not, and ends the search.
    pub fn grants_allowing<'a>(
        &'a self,
        key: KeyId,
        grantee: &'a GrantPrincipal,
        asked: &'a GrantUse<'a>,
        may_look: impl Fn() -> bool + 'a,
    ) -> impl Iterator<Item = &'a Arc<Grant>> + 'a {
        self.tables.grants.allowing(key, grantee, asked, may_look)
    }

    /// The key's grant of these terms, when they carry a name and it exists.
    pub fn named_grant(&self, key: KeyId, terms: &GrantTerms) -> Option<&Arc<Grant>> {
        self.tables.grants.same(key, terms)
    }

    pub(crate) fn put_grant(&mut self, grant: Grant) {
        self.tables.grants.put(grant);
    }

    pub(crate) fn remove_grant(&mut self, key: &KeyId, id: &GrantId) {
        self.tables.grants.remove(key, id);
    }

    /// Takes away a part of what keys that went left behind.
    pub(crate) fn sweep(&mut self) {
        self.tables.grants.sweep();
    }
}

/// Every row that a grant can have; those that it has not are no harm to remove.
fn digests_to_clear(grant: &Grant) -> Vec<ShortDigest> {
    let terms = &grant.terms;
    let uses = terms.operations.iter().flat_map(|operation| {
        let anchors = anchors_of(terms, *operation).into_iter();
        anchors.map(|anchor| digest_of_use(&terms.grantee, *operation, &anchor))
    });
    uses.chain([digest_of(terms.grantee.as_str())]).collect()
}

/// What a matching request shows of a grant's constraints.
struct Anchor {
    context: ContextAnchor,
    source_arn: Option<String>,
}

/// The part about the encryption context.
#[derive(Clone)]
enum ContextAnchor {
    /// Nothing is asked.
    Any,
    /// All pairs of the request.
    All(ComparedContext),
    /// One pair of the request.
    Pair(String, String),
}

/// The anchors that a grant can be entered under: any of them finds it.
fn anchors_of(terms: &GrantTerms, operation: kms_types::GrantOperation) -> Vec<Anchor> {
    let source_arn = terms
        .constraints
        .source_arn
        .clone()
        .filter(|_| takes_source(operation));
    // A new grant must repeat the pairs of the one it comes from, so CreateGrant is anchored like a
    // use of the key.
    let anchored = takes_context(operation) || operation == kms_types::GrantOperation::CreateGrant;
    let contexts = match terms
        .constraints
        .encryption_context
        .as_ref()
        .filter(|_| anchored)
    {
        None => vec![ContextAnchor::Any],
        Some(ContextConstraint::Equals(pairs)) => {
            vec![ContextAnchor::All(ComparedContext::of(pairs))]
        }
        Some(ContextConstraint::Subset(pairs)) if pairs.is_empty() => vec![ContextAnchor::Any],
        Some(ContextConstraint::Subset(pairs)) => pair_anchors(&ComparedContext::of(pairs)),
    };
    contexts
        .into_iter()
        .map(|context| Anchor {
            context,
            source_arn: source_arn.clone(),
        })
        .collect()
}

fn pair_anchors(context: &ComparedContext) -> Vec<ContextAnchor> {
    context
        .pairs()
        .iter()
        .map(|(name, value)| ContextAnchor::Pair(name.clone(), value.clone()))
        .collect()
}

/// Every digest under which a grant that allows this use can be found.
fn digests_of_use(grantee: &GrantPrincipal, asked: &GrantUse<'_>) -> Vec<ShortDigest> {
    let mut contexts = pair_anchors(asked.context);
    contexts.extend([
        ContextAnchor::Any,
        ContextAnchor::All(asked.context.clone()),
    ]);
    // A grant without a source constraint allows the use as well.
    let sources = [None, asked.source_arn.map(str::to_owned)];
    let sources = if asked.source_arn.is_some() {
        &sources[..]
    } else {
        &sources[..1]
    };
    let mut digests = Vec::with_capacity(contexts.len() * sources.len());
    for context in contexts {
        for source_arn in sources {
            let anchor = Anchor {
                context: context.clone(),
                source_arn: source_arn.clone(),
            };
            digests.push(digest_of_use(grantee, asked.operation, &anchor));
        }
    }
    digests.sort_unstable();
    digests.dedup();
    digests
}

fn digest_of_use(
    grantee: &GrantPrincipal,
    operation: kms_types::GrantOperation,
    anchor: &Anchor,
) -> ShortDigest {
    let (id, name) = grantee.stable_id();
    let mut fields = vec![id, name, operation.as_str()];
    // The first word keeps the kinds of anchors apart.
    match &anchor.context {
        ContextAnchor::Any => fields.push("any"),
        ContextAnchor::Pair(name, value) => fields.extend(["pair", name, value]),
        ContextAnchor::All(context) => {
            fields.push("all");
            fields.extend(
                context
                    .pairs()
                    .iter()
                    .flat_map(|(n, v)| [n.as_str(), v.as_str()]),
            );
        }
    }
    fields.extend(anchor.source_arn.as_deref());
    short_digest(&fields)
}

/// Lists ask for principals by name, whatever became of them.
fn digest_of(principal: &str) -> ShortDigest {
    short_digest(&[principal])
}

/// Every field behind its length, then cut: it finds candidates and decides nothing.
fn short_digest(fields: &[&str]) -> ShortDigest {
    let mut hash = Sha256::new();
    for field in fields {
        hash.update((field.len() as u64).to_be_bytes());
        hash.update(field);
    }
    let mut short = [0; 16];
    short
        .iter_mut()
        .zip(hash.finalize())
        .for_each(|(to, from)| *to = from);
    short
}

/// The id of a named grant on the key with this ARN: equal terms give it again, also after it was
/// revoked, as in AWS. Others have random ones.
pub fn named_grant_id(key: &KeyArn, terms: &GrantTerms) -> Option<GrantId> {
    let mut hash = Sha256::new_with_prefix("meridian grant id 1\0");
    hash.update(key.to_string());
    hash.update(digest_of_terms(terms)?);
    Some(GrantId::from_bytes(hash.finalize().into()))
}

/// Only a named grant is found again by its terms.
fn digest_of_terms(terms: &GrantTerms) -> Option<[u8; 32]> {
    terms
        .name
        .as_ref()
        .map(|_| Sha256::digest(encode(terms)).into())
}
