//! Finds the keys and denials that one state of a Region has and another lacks.
//!
//! A difference alone does not say which side changed. So each one names a fact, which is looked up
//! in the digests of the state at which the two histories forked.

use kms_state::{
    ControlRecord, DeploymentFact, DeploymentOrder, IdentityKey, IdentityRecord, Key, Lifecycle,
    MaterialStatus, Notice, Register, RestrictionStage, State, StateTable, StopOrder, TheftId,
    encode,
    iam::{AccessKeyStatus, PolicyDocument, SecretFingerprint},
};
use kms_types::{KeyArn, KeyId, MaterialId};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
};

use crate::digests::{
    accounts_keys, active_materials, alias_digest, credentials, digest, grant_digest,
    has_changed_twice, identity_digest, is_member, lifecycle_digest, notice_digest, permissions,
    policy_digest, record_digest, retired_secrets, retirement_digest, retirements, stop_digest,
    tag_digest, undone_digest,
};

/// Something that only the other state has.
#[derive(Debug)]
pub(crate) enum Extra {
    /// One material of a key, or a key that has none.
    Key(KeyId, Option<MaterialId>),
    /// A replica of a key that the own history has in other Regions.
    Replica(KeyId),
    /// A key that the own history is going to destroy.
    DeletionCancelled(KeyId),
    Stop(StopOrder),
    Disabled(KeyId),
    GrantRemoved(KeyId, kms_types::GrantId),
    AccessKeyDeleted(String),
    AccessKeyInactive(String),
    /// An earlier secret of a configured access key.
    SecretRetired(String, SecretFingerprint),
    Theft(Box<DeploymentOrder>),
    /// The notice of one secret that was reported as stolen below feature level 8, with its name.
    Exposure(String, Notice),
    /// A denial that is never carried over.
    Other {
        item: String,
        what: String,
    },
}

#[derive(Debug)]
pub(crate) struct Difference {
    pub(crate) extra: Extra,
    fact: Fact,
    /// For a denial that can be lifted and imposed again, the other copy's key and revision.
    revision: Option<(KeyId, u64)>,
    /// Whether content alone proves that the own state never saw it.
    pub(crate) is_certain: bool,
}

/// The digest of a fact that the other state has, or lacks.
#[derive(Debug, Clone, Copy)]
enum Fact {
    Has(u64),
    Lacks(u64),
}

struct Comparison<'a> {
    own: &'a State,
    other: &'a State,
    registers: &'a BTreeMap<KeyId, Register>,
    found: Vec<Difference>,
}

impl Difference {
    /// Returns `true` if the other state lacks something, which it may also never have had.
    pub(crate) fn is_absence(&self) -> bool {
        matches!(self.fact, Fact::Lacks(_))
    }

    /// Returns `true` if the key has changed at least twice since the state with these digests,
    /// which is enough to lift the denial and to impose it again.
    pub(crate) fn may_be_repeated(&self, base: &BTreeSet<u64>) -> bool {
        self.revision
            .is_some_and(|(key, now)| has_changed_twice(key, now, base))
    }

    /// Returns `true` if the other history made this change after the state with these digests.
    pub(crate) fn is_after(&self, base: &BTreeSet<u64>) -> bool {
        match self.fact {
            Fact::Has(digest) => !base.contains(&digest),
            Fact::Lacks(digest) => base.contains(&digest),
        }
    }
}

/// Compares two states. `registers` has any records of the own history that are newer than `own`.
pub(crate) fn compare(
    own: &State,
    registers: &BTreeMap<KeyId, Register>,
    other: &State,
) -> Vec<Difference> {
    let mut comparison = Comparison {
        own,
        other,
        registers,
        found: Vec::new(),
    };
    for table in StateTable::ALL {
        comparison.table(*table);
    }
    comparison.found
}

/// Describes who gains access if a key has its own policy, and not that of another copy.
pub(crate) fn policy_gain(own: (&State, &Key), other: (&State, &Key)) -> Option<String> {
    let [ours, theirs] = [own, other].map(|(state, key)| {
        (
            key.policy.document(),
            state.region().map_or("", |it| it.as_str()),
        )
    });
    // One text can decide differently in two Regions.
    if ours.0 == theirs.0
        && (ours.1 == theirs.1 || !ours.0.to_lowercase().contains("aws:requestedregion"))
    {
        return None;
    }
    let arn = KeyArn {
        region: own.0.region()?.clone(),
        account: own.1.account,
        key: own.1.id,
    };
    kms_failover::replicas::access::access_beyond(&arn.to_string(), ours, theirs)
}

impl<'a> Comparison<'a> {
    /// There is no `_` arm, so that a new table does not compile until it is classified.
    fn table(&mut self, table: StateTable) {
        use StateTable as T;
        match table {
            // Carried where that gives nobody access, and otherwise named.
            T::keys => {
                accounts_keys(self.other).for_each(|key| self.materials(key));
                accounts_keys(self.own).for_each(|key| self.key_denials(key));
                self.tags();
            }
            T::identity => {
                self.identities();
                self.retired_secrets();
            }
            T::stop_orders => self.stops(),
            T::deployment_orders => {
                self.thefts();
                self.retirements(&["authority"]);
            }
            // The notices that are not compared only silence an alarm, or are made anew, and
            // cautiously, for each theft that is carried.
            T::notices => self.exposures(),

            // Named.
            T::aliases => self.aliases(),
            T::successions => self.retirements(&["root key", "domain key"]),
            T::meta => self.operators_and_isolation(),
            T::profiles => self.credentials(),
            T::undone_identities => self.undone_identities(),
            // Named together with `undone_identities`.
            T::lost_parts | T::lost_revocations => {}
            // Named together with their keys.
            T::grants | T::registers | T::destroyed_ids | T::backing_keys => {}
            // Named through `successions`, which records every replacement.
            T::domain_keys => {}
            // Named by `State::restoration_effects`: every store must be connected again.
            T::key_stores => {}

            // Harmless: positions and proofs end with their incarnation.
            T::record_evidence
            | T::peer_positions
            | T::proven_directories
            | T::signed_positions
            | T::leaderships
            | T::histories
            | T::identity_proofs
            | T::identity_confirmations => {}
            // Harmless: these record what happened, and grant nothing.
            T::proposals
            | T::token_logins
            | T::usage
            | T::service_events
            | T::access_key_usage
            | T::takeovers
            | T::changed_parts
            | T::replaced_values
            | T::former_homes
            | T::alarms
            | T::clock_setbacks
            | T::peer_clock_offsets
            | T::audit_outbox => {}
            // Harmless: no membership is recovered, and the choice of a history has read these in
            // every source.
            T::seen_states | T::former_nodes | T::readmissions | T::node_secrets => {}
        }
    }

    fn add(&mut self, extra: Extra, fact: Fact, is_certain: bool) {
        self.found.push(Difference {
            extra,
            revision: None,
            fact,
            is_certain,
        });
    }

    fn name(&mut self, item: impl Display, what: impl Display, fact: Fact, is_certain: bool) {
        let item = item.to_string();
        let what = what.to_string();
        self.add(Extra::Other { item, what }, fact, is_certain);
    }

    fn record(&self, key: &KeyId) -> Option<&'a ControlRecord> {
        let newer = self.registers.get(key).and_then(|it| it.committed.as_ref());
        newer.or(self.own.committed(key)).map(|it| &**it)
    }

    fn materials(&mut self, theirs: &Key) {
        let key = theirs.id;
        let copy = self.own.key(&key);
        // Nobody has deleted a key that was given up: its material was lost.
        let record = self.record(&key).filter(|it| !it.is_given_up());
        let is_deleted = match key.is_multi_region() {
            true => record.is_some_and(ControlRecord::is_destroyed),
            false => copy.is_none() && self.own.is_taken(&key),
        };
        let is_evicted = self
            .other
            .committed(&key)
            .is_some_and(|it| !is_member(self.other, it));
        if is_deleted || is_evicted {
            return;
        }
        let elsewhere = record.filter(|it| !is_member(self.own, it));
        if elsewhere.is_some() {
            self.add(
                Extra::Replica(key),
                Fact::Has(digest("replica", key)),
                false,
            );
        } else if copy.is_none() && theirs.held.is_empty() {
            self.add(Extra::Key(key, None), Fact::Has(digest("key", key)), true);
        }
        for id in active_materials(theirs) {
            let is_known = copy.is_some_and(|it| {
                // Its owner has imported material, and may have deleted it here.
                it.held.contains_key(&id)
                    && it
                        .material(&id)
                        .is_none_or(|it| it.status == MaterialStatus::Active)
                    || it.is_external() && it.material(&id).is_some()
            });
            let is_elsewhere =
                elsewhere.is_some_and(|it| it.materials.iter().any(|it| it.id == id));
            if !is_known && !is_elsewhere {
                self.add(
                    Extra::Key(key, Some(id)),
                    Fact::Has(digest("material", id)),
                    true,
                );
            }
        }
    }

    fn key_denials(&mut self, ours: &Key) {
        let key = ours.id;
        let own_record = self.record(&key);
        if own_record.is_some_and(|it| !is_member(self.own, it)) {
            return;
        }
        if let Some(record) = self
            .other
            .committed(&key)
            .filter(|it| !is_member(self.other, it) && !it.is_given_up())
        {
            let is_newer = record.is_destroyed()
                || own_record.is_some_and(|it| it.version < record.version)
                    && self
                        .own
                        .region()
                        .is_some_and(|it| record.removed.contains_key(it));
            let fact = match record.is_destroyed() {
                true => Fact::Has(digest("destroyed", key)),
                false => Fact::Lacks(digest("replica", key)),
            };
            return self.name(key, "has no copy", fact, is_newer);
        }
        let Some(theirs) = self.other.key(&key) else {
            if !key.is_multi_region() && self.other.is_taken(&key) {
                self.name(key, "is deleted", Fact::Has(digest("destroyed", key)), true);
            }
            return;
        };
        // To undo a change that it had seen, the own history would need a further revision.
        let is_certain = theirs.revision >= ours.revision && theirs.created_at == ours.created_at;
        let is_ending =
            |it: &Key| !matches!(it.lifecycle, Lifecycle::Enabled | Lifecycle::Disabled);
        if is_ending(ours) && !is_ending(theirs) {
            self.add(
                Extra::DeletionCancelled(key),
                Fact::Lacks(digest("deletion", key)),
                is_certain,
            );
        }
        let earlier = self.found.len();
        if let Some(fact) = lifecycle_digest(theirs).filter(|_| !is_ending(ours)) {
            // Such a key cannot be used either, and is disabled if the deletion is cancelled.
            if is_ending(theirs) {
                self.name(key, "is pending deletion", Fact::Has(fact), is_certain);
            }
            if ours.lifecycle == Lifecycle::Enabled {
                self.add(Extra::Disabled(key), Fact::Has(fact), is_certain);
            }
        }
        if let Some(gain) = policy_gain((self.own, ours), (self.other, theirs)) {
            let what = format!("has a stricter policy ({gain})");
            self.name(key, what, Fact::Has(policy_digest(theirs)), is_certain);
        }
        for denial in self.found.iter_mut().skip(earlier) {
            denial.revision = Some((key, theirs.revision));
        }
        for id in active_materials(ours).filter(|_| ours.is_external()) {
            if theirs.material(&id).is_some() && !theirs.held.contains_key(&id) {
                let fact = Fact::Lacks(digest("material", id));
                self.name(key, "lacks its imported material", fact, is_certain);
            }
        }
        for grant in self.own.grants_of(key, None) {
            if self.other.grant(&key, &grant.id).is_none() {
                // Such a grant is older than the fork, so the other history has had it.
                let both_had_it = Some(grant.created_at)
                    < self
                        .own
                        .running_since()
                        .min(Some(self.other.calendar_time()));
                self.add(
                    Extra::GrantRemoved(key, grant.id),
                    Fact::Lacks(grant_digest(grant)),
                    both_had_it,
                );
            }
        }
    }

    fn identities(&mut self) {
        let own = self.own.identity();
        let other = self.other.identity();
        let unseen = BTreeSet::from_iter(other.changes_missing_in(own));
        for stored in own.all() {
            let Some(ours) = permissions(&stored.record) else {
                continue;
            };
            let key = ours.key();
            let is_certain = unseen.contains(&key);
            let deleted = Fact::Lacks(identity_digest(&key));
            match (other.record(&key).and_then(permissions), key) {
                (None, IdentityKey::AccessKey(id)) => {
                    self.add(Extra::AccessKeyDeleted(id), deleted, is_certain)
                }
                (None, key) => self.name(key, "is deleted", deleted, is_certain),
                (Some(theirs), key) if may_deny_more(&theirs, ours) => {
                    let fact = Fact::Has(record_digest(&theirs));
                    match key {
                        IdentityKey::AccessKey(id) => {
                            self.add(Extra::AccessKeyInactive(id), fact, is_certain)
                        }
                        key => self.name(key, "was changed, and may allow less", fact, is_certain),
                    }
                }
                _ => {}
            }
        }
    }

    fn retired_secrets(&mut self) {
        let Self { own, other, .. } = *self;
        for (id, secret) in retired_secrets(other) {
            if !own.identity().retired_secrets(&id).contains(&secret) {
                let fact = Fact::Has(retirement_digest(&secret));
                self.add(Extra::SecretRetired(id, secret), fact, true);
            }
        }
    }

    fn exposures(&mut self) {
        let Self { own, other, .. } = *self;
        for (name, notice) in other.exposure_notices() {
            if own.notice(name).is_none() {
                let fact = Fact::Has(notice_digest(name, notice));
                // The own history may have seen it, and replaced or acknowledged the secret.
                self.add(Extra::Exposure(name.clone(), notice.clone()), fact, false);
            }
        }
    }

    /// Closed thefts count too, and acknowledgements do not: the own history has the old secrets.
    fn thefts(&mut self) {
        let Self { own, other, .. } = *self;
        for (_, order) in other.deployment_orders() {
            if matches!(order.fact, DeploymentFact::Theft(_)) && !own.has_deployment_order(order) {
                let fact = Fact::Has(digest("theft", TheftId::of(&order.signed)));
                self.add(Extra::Theft(Box::new(order.clone())), fact, true);
            }
        }
    }

    fn retirements(&mut self, kinds: &[&str]) {
        let Self { own, other, .. } = *self;
        let known = BTreeSet::from_iter(retirements(own));
        for (kind, name) in retirements(other).filter(|it| !known.contains(it)) {
            if kinds.contains(&kind) {
                let fact = Fact::Has(digest("retirement", name));
                self.name(kind, "was replaced", fact, true);
            }
        }
    }

    fn aliases(&mut self) {
        let Self { own, other, .. } = *self;
        let is_used_by_iam = identities_mention(own, "alias");
        for ours in own.aliases() {
            let theirs = other.alias(ours.account, &ours.name);
            let is_used = |key: &Key| is_used_by_iam || mentions(key.policy.document(), "alias");
            if theirs.is_none_or(|theirs| theirs.target != ours.target)
                && own.key(&ours.target).is_some_and(|key| is_used(key))
            {
                let what = format!("lacks {}, by which a policy may allow access", ours.name);
                self.name(ours.target, what, Fact::Lacks(alias_digest(ours)), false);
            }
        }
    }

    fn tags(&mut self) {
        let Self { own, other, .. } = *self;
        let is_used_by_iam = identities_mention(own, "resourcetag");
        for ours in accounts_keys(own) {
            let is_used = || is_used_by_iam || mentions(ours.policy.document(), "resourcetag");
            let theirs = other.key(&ours.id);
            let Some(theirs) = theirs.filter(|theirs| theirs.tags != ours.tags && is_used()) else {
                continue;
            };
            // A policy may allow access by a tag, or deny it.
            let lacks =
                |key: &Key, (name, value): (&String, &String)| key.tags.get(name) != Some(value);
            let digest = |tag| tag_digest(ours.id, tag);
            let removed = ours.tags.iter().filter(|tag| lacks(theirs, *tag));
            let added = theirs.tags.iter().filter(|tag| lacks(ours, *tag));
            let facts = removed.map(digest).map(Fact::Lacks);
            for fact in facts.chain(added.map(digest).map(Fact::Has)) {
                self.name(
                    ours.id,
                    "has other tags, which a policy may test",
                    fact,
                    false,
                );
            }
        }
    }

    fn undone_identities(&mut self) {
        let Self { own, other, .. } = *self;
        let known = BTreeSet::from_iter(own.describe_undone_identities());
        let undone = other.describe_undone_identities().into_iter();
        for change in undone.filter(|change| !known.contains(change)) {
            let fact = Fact::Has(undone_digest(&change));
            self.name(change, "has a change that a promotion undid", fact, false);
        }
    }

    fn stops(&mut self) {
        let Self { own, other, .. } = *self;
        for (_, order) in other.stop_orders_after(0) {
            if order.stage != RestrictionStage::Lifted
                && own.stop_order(&order.restriction).is_none()
            {
                let fact = Fact::Has(stop_digest(order));
                match order.restriction.bound_ms() {
                    None => self.add(Extra::Stop(order.clone()), fact, true),
                    Some(ms) => self.name(
                        order.restriction.key,
                        format!("has a bound of {ms} ms"),
                        fact,
                        true,
                    ),
                }
            }
        }
    }

    fn operators_and_isolation(&mut self) {
        let Self { own, other, .. } = *self;
        for key in other
            .revoked_operators()
            .keys()
            .filter(|it| own.revoked_since(it).is_none())
        {
            self.name(
                format!("operator {key}"),
                "is revoked",
                Fact::Has(digest("revoked", key)),
                true,
            );
        }
        for region in other.isolated().filter(|it| !own.is_isolated_from(it)) {
            self.name(
                region,
                "is isolated",
                Fact::Has(digest("isolated", region)),
                false,
            );
        }
    }

    fn credentials(&mut self) {
        if let Some((ours, theirs)) = credentials(self.own).zip(credentials(self.other)) {
            for id in ours.difference(&theirs) {
                self.name(
                    id,
                    "is not configured",
                    Fact::Lacks(digest("credential", id)),
                    false,
                );
            }
        }
    }
}

/// Returns `true` if a policy may use a condition key that contains the lowercase `word`.
fn mentions(policy: &str, word: &str) -> bool {
    // A JSON escape could spell the word.
    policy.to_lowercase().contains(word) || policy.contains("\\u")
}

fn identities_mention(state: &State, word: &str) -> bool {
    let records = state.identity().all();
    let mut policies = records.filter_map(|stored| permissions(&stored.record));
    policies.any(|record| mentions(&String::from_utf8_lossy(&encode(&record)), word))
}

/// Returns `false` if `theirs` is `ours`, or only adds permissions to it.
fn may_deny_more(theirs: &IdentityRecord, mut ours: IdentityRecord) -> bool {
    use IdentityRecord::{AccessKey, Group, Role, User};
    let add = |ours: &mut BTreeMap<_, _>, theirs: &BTreeMap<String, PolicyDocument>| {
        // A JSON escape could spell the word.
        let may_deny = |text: &str| text.contains("Deny") || text.contains("\\u");
        for (name, policy) in theirs.iter().filter(|it| !may_deny(it.1.text())) {
            ours.entry(name.clone()).or_insert(policy.clone());
        }
    };
    match (&mut ours, theirs) {
        (User(ours), User(theirs)) => add(&mut ours.inline_policies, &theirs.inline_policies),
        (Group(ours), Group(theirs)) => add(&mut ours.inline_policies, &theirs.inline_policies),
        (Role(ours), Role(theirs)) => add(&mut ours.inline_policies, &theirs.inline_policies),
        (_, AccessKey(theirs)) if theirs.status == AccessKeyStatus::Active => return false,
        _ => {}
    }
    ours != *theirs
}
