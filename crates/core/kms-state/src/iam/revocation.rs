//! Turns a former home's lost change into one of the present home, if it can only take access away
//! and conflicts with no later change (rule 22). The present home judges both by its own records.

use kms_policy::{Policy, only_takes_away};
use kms_types::{AccountId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    AccessKey, AccessKeyOwner, AccessKeyStatus, Group, Identity, IdentityChange, IdentityKey,
    IdentityPart, IdentityRecord, ManagedPolicy, PolicyDocument, PolicyVersion, User,
    parts::{
        ATTACHED_POLICY, BOUNDARY, CLIENT_ID, DEFAULT_VERSION, INLINE_POLICY, PartName, STATUS,
        TRUST_POLICY,
    },
};
use crate::{TrustPolicy, decode};

/// The only AWS managed policy with a Deny. Their documents are in `kms-ops`, which tests this.
pub const AWS_DENY_ALL: &str = "arn:aws:iam::aws:policy/AWSDenyAll";
const AWS_POLICIES: &str = "arn:aws:iam::aws:policy/";
const MAX_POLICY_VERSIONS: usize = 5;
/// IAM's largest quota for the inline policies of one owner, which does not count white space.
const MAX_INLINE_CHARACTERS: usize = 10_240;

/// What a former home did to one part of a record, after its history and the present one forked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostChange {
    /// The part.
    pub part: IdentityPart,
    /// The first sequence number at which the histories differ.
    pub(crate) fork: u64,
    /// The digest of the part's value at the fork.
    pub(crate) replaced: Option<[u8; 32]>,
    /// The encoded value that the former home gave it.
    pub(crate) value: Option<Vec<u8>>,
}

/// What the present home knows of its own history since a fork.
pub(crate) struct SinceFork<'a> {
    pub(crate) fork: u64,
    /// The parts that are known to have been set.
    pub(crate) parts: BTreeSet<&'a IdentityPart>,
    /// Whether there are no others.
    pub(crate) is_complete: bool,
    /// The records before this page of repeats.
    pub(crate) records: &'a Identity,
}

impl IdentityPart {
    /// Deletions are repeated first, while no other repeat has touched their records.
    pub(crate) fn repeat_order(&self) -> (bool, &Self) {
        (!self.is_existence(), self)
    }
}

impl LostChange {
    /// Returns the change that repeats this in `home`.
    pub(crate) fn repeat(
        &self,
        home: &Identity,
        since: &SinceFork,
        now: Timestamp,
    ) -> Option<IdentityChange> {
        let key = self.part.record_in(home)?;
        let stored = home.stored(&key)?;
        let is_untouched = since.records.stored(&key)?.changed < since.fork;
        let later = since.parts.iter();
        let later = Vec::from_iter(later.filter(|it| it.subject == self.part.subject));
        require(self.part.digest_in(home) == self.replaced)?;
        require(
            later
                .iter()
                .all(|it| **it != &self.part && !it.is_existence()),
        )?;
        // A part may have been removed and put back unseen. An access key has its own test.
        require(is_untouched || since.is_complete || matches!(key, IdentityKey::AccessKey(_)))?;
        let mut draft = Draft {
            home,
            fork: since.fork,
            puts: BTreeMap::new(),
            deletes: Vec::new(),
        };
        let mut record = stored.record.clone();
        match (&self.part.name, &self.value) {
            (_, None) if self.part.is_existence() => {
                draft.delete(&record, later.is_empty())?;
            }
            (PartName::Membership { group_id, .. }, value) => {
                let (IdentityRecord::User(user), IdentityRecord::Group(group)) =
                    (&mut record, home.by_id(group_id)?)
                else {
                    return None;
                };
                let joins = value.is_some();
                require(group.account == user.account && group_takes_away(home, group, joins))?;
                draft.set_membership(user, group, joins)?;
                draft.puts.insert(key, record);
            }
            (PartName::Field(name), value) => {
                draft.set_field(&mut record, name, value.as_deref(), now)?;
                draft.puts.insert(key, record);
            }
        }
        Some(IdentityChange {
            guards: Vec::new(),
            puts: draft.puts.into_values().collect(),
            deletes: draft.deletes,
        })
    }
}

/// A change with the records that mirror it. Each step returns `None` to leave it unrepeated.
struct Draft<'a> {
    home: &'a Identity,
    fork: u64,
    puts: BTreeMap<IdentityKey, IdentityRecord>,
    deletes: Vec<IdentityKey>,
}

impl Draft<'_> {
    fn edit(&mut self, key: IdentityKey) -> Option<&mut IdentityRecord> {
        let stored = self.home.record(&key)?;
        Some(self.puts.entry(key).or_insert_with(|| stored.clone()))
    }

    /// A key that was created or activated since the fork is meant to work.
    fn may_revoke(&self, key: &AccessKey) -> bool {
        let stored = self.home.stored(&IdentityKey::AccessKey(key.id.clone()));
        key.status == AccessKeyStatus::Inactive || stored.is_some_and(|it| it.changed < self.fork)
    }

    fn delete(&mut self, record: &IdentityRecord, is_unchanged: bool) -> Option<()> {
        match record {
            IdentityRecord::AccessKey(key) => {
                if let AccessKeyOwner::User(id) = &key.owner
                    && let IdentityRecord::User(user) = self.edit(self.home.by_id(id)?.key())?
                {
                    user.access_keys.remove(&key.id);
                }
                return self.delete_access_key(key);
            }
            _ if !is_unchanged => return None,
            IdentityRecord::User(user) => {
                for id in &user.access_keys {
                    self.delete_access_key(self.home.access_key(id)?)?;
                }
                for name in &user.groups {
                    let group = self.home.group(user.account, name)?;
                    self.set_membership(&mut user.clone(), group, false)?;
                }
                self.release_policies(user.account, &user.attached_policies, &user.boundary)?;
            }
            IdentityRecord::Role(role) => {
                self.release_policies(role.account, &role.attached_policies, &role.boundary)?;
            }
            IdentityRecord::OidcProvider(_) | IdentityRecord::InstanceProfile(_) => {}
            // These may hold a Deny.
            IdentityRecord::Group(_) | IdentityRecord::Policy(_) => return None,
            IdentityRecord::AccessKeySecret(_) | IdentityRecord::RecoveryKey(_) => return None,
        }
        self.deletes.push(record.key());
        Some(())
    }

    fn delete_access_key(&mut self, key: &AccessKey) -> Option<()> {
        let places = [IdentityKey::AccessKey, IdentityKey::AccessKeySecret];
        self.deletes.extend(places.map(|it| it(key.id.clone())));
        require(self.may_revoke(key))
    }

    fn release_policies(
        &mut self,
        account: AccountId,
        attached: &BTreeSet<String>,
        boundary: &Option<String>,
    ) -> Option<()> {
        for arn in attached {
            self.count(account, arn, |it| &mut it.attachments, -1)?;
        }
        (boundary.iter())
            .try_for_each(|arn| self.count(account, arn, |it| &mut it.boundary_uses, -1))
    }

    fn count(
        &mut self,
        account: AccountId,
        arn: &str,
        counter: fn(&mut ManagedPolicy) -> &mut u32,
        step: i32,
    ) -> Option<()> {
        if !arn.starts_with(AWS_POLICIES) {
            let policy = self.home.policy(arn).filter(|it| it.account == account)?;
            if let IdentityRecord::Policy(policy) =
                self.edit(IdentityKey::policy(account, &policy.name))?
            {
                let uses = counter(policy);
                *uses = uses.saturating_add_signed(step);
            }
        }
        Some(())
    }

    fn set_membership(&mut self, user: &mut User, group: &Group, is_member: bool) -> Option<()> {
        let key = IdentityKey::group(group.account, &group.name);
        if let IdentityRecord::Group(group) = self.edit(key)? {
            set_member(&mut group.members, user.name.to_lowercase(), is_member);
        }
        require(set_member(
            &mut user.groups,
            group.name.to_lowercase(),
            is_member,
        ))
    }

    fn set_field(
        &mut self,
        record: &mut IdentityRecord,
        name: &str,
        value: Option<&[u8]>,
        now: Timestamp,
    ) -> Option<()> {
        let (account, inline, attached, boundary) = match record {
            IdentityRecord::AccessKey(key) if name == STATUS => {
                require(self.may_revoke(key))?;
                key.status = decode(value?).ok()?;
                return require(key.status == AccessKeyStatus::Inactive);
            }
            IdentityRecord::OidcProvider(provider) if value.is_none() => {
                return require(provider.client_ids.remove(named(name, CLIENT_ID)?));
            }
            IdentityRecord::Policy(policy) if name == DEFAULT_VERSION => {
                let document: Option<PolicyDocument> = decode(value?).ok()?;
                return set_default_version(policy, document?, now);
            }
            IdentityRecord::Role(role) if name == TRUST_POLICY => {
                let new: TrustPolicy = decode(value?).ok()?;
                let old = role.trust_policy.compiled();
                require(only_takes_away(Some(old?), Some(new.compiled()?)))?;
                role.trust_policy = new;
                return Some(());
            }
            IdentityRecord::User(it) => {
                let boundary = Some(&mut it.boundary);
                (
                    it.account,
                    &mut it.inline_policies,
                    &mut it.attached_policies,
                    boundary,
                )
            }
            IdentityRecord::Role(it) => {
                let boundary = Some(&mut it.boundary);
                (
                    it.account,
                    &mut it.inline_policies,
                    &mut it.attached_policies,
                    boundary,
                )
            }
            IdentityRecord::Group(it) => (
                it.account,
                &mut it.inline_policies,
                &mut it.attached_policies,
                None,
            ),
            _ => return None,
        };
        if let Some(name) = named(name, INLINE_POLICY) {
            let new: Option<PolicyDocument> = value.map(decode).transpose().ok()?;
            require(document_takes_away(inline.get(name), new.as_ref()))?;
            match new {
                Some(new) => inline.insert(name.to_owned(), new),
                None => inline.remove(name),
            };
            let characters = inline.values().flat_map(|it| it.text().chars());
            require(characters.filter(|it| !it.is_whitespace()).count() <= MAX_INLINE_CHARACTERS)
        } else if let Some(arn) = named(name, ATTACHED_POLICY) {
            let attaches = value.is_some();
            require(attachment_takes_away(self.home, arn, attaches))?;
            require(set_member(attached, arn.to_owned(), attaches))?;
            self.count(
                account,
                arn,
                |it| &mut it.attachments,
                if attaches { 1 } else { -1 },
            )
        } else {
            // Replacing a boundary may widen it.
            let boundary = boundary.filter(|it| name == BOUNDARY && it.is_none())?;
            *boundary = decode(value?).ok()?;
            self.count(account, boundary.as_deref()?, |it| &mut it.boundary_uses, 1)
        }
    }
}

fn set_default_version(
    policy: &mut ManagedPolicy,
    document: PolicyDocument,
    now: Timestamp,
) -> Option<()> {
    require(document_takes_away(policy.document(), Some(&document)))?;
    let mut versions = policy.versions.iter();
    let known = versions.find_map(|(number, it)| (it.document == document).then_some(*number));
    policy.default_version = known.unwrap_or(policy.next_version);
    policy.updated_at = now;
    if known.is_none() {
        let version = PolicyVersion {
            document,
            created_at: now,
        };
        policy.versions.insert(policy.next_version, version);
        policy.next_version = policy.next_version.saturating_add(1);
    }
    require(policy.versions.len() <= MAX_POLICY_VERSIONS)
}

fn document_takes_away(old: Option<&PolicyDocument>, new: Option<&PolicyDocument>) -> bool {
    fn compiled(document: Option<&PolicyDocument>) -> Option<Option<&Policy>> {
        document.map_or(Some(None), |it| Some(Some(&**it.compiled()?)))
    }
    let both = compiled(old).zip(compiled(new));
    both.is_some_and(|(old, new)| only_takes_away(old, new))
}

/// Judges a principal's gain or loss of a whole policy.
fn whole_takes_away(document: &PolicyDocument, is_gained: bool) -> bool {
    match is_gained {
        true => document_takes_away(None, Some(document)),
        false => document_takes_away(Some(document), None),
    }
}

fn attachment_takes_away(home: &Identity, arn: &str, is_gained: bool) -> bool {
    if arn.starts_with(AWS_POLICIES) {
        return is_gained == (arn == AWS_DENY_ALL);
    }
    let document = home.policy(arn).and_then(ManagedPolicy::document);
    document.is_some_and(|it| whole_takes_away(it, is_gained))
}

fn group_takes_away(home: &Identity, group: &Group, is_gained: bool) -> bool {
    let mut inline = group.inline_policies.values();
    let mut attached = group.attached_policies.iter();
    inline.all(|it| whole_takes_away(it, is_gained))
        && attached.all(|arn| attachment_takes_away(home, arn, is_gained))
}

/// Returns the `x` of a part that is called `<kind> x`.
fn named<'a>(part: &'a str, kind: &str) -> Option<&'a str> {
    part.strip_prefix(kind)?.strip_prefix(' ')
}

/// Returns `true` if that changes the set.
fn set_member(set: &mut BTreeSet<String>, member: String, is_member: bool) -> bool {
    match is_member {
        true => set.insert(member),
        false => set.remove(&member),
    }
}

fn require(holds: bool) -> Option<()> {
    holds.then_some(())
}
