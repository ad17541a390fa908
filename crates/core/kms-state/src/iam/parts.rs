//! Splits identity records into the parts that IAM's operations set independently, so that a lost
//! change of one part is not hidden by a later change of another (invariant B8).

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

use super::{Identity, IdentityKey, IdentityRecord, PolicyDocument};
use crate::encode;

/// The part that every record has until it is deleted.
pub(super) const EXISTENCE: &str = "deletion";
const NAME: &str = "name or path";
pub(super) const STATUS: &str = "status";
pub(super) const BOUNDARY: &str = "permissions boundary";
pub(super) const TRUST_POLICY: &str = "trust policy";
pub(super) const DEFAULT_VERSION: &str = "default version";
// A space and a name follow these.
pub(super) const INLINE_POLICY: &str = "inline policy";
pub(super) const ATTACHED_POLICY: &str = "attached policy";
pub(super) const CLIENT_ID: &str = "client id";

/// One part of a record, such as an inline policy of a user.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IdentityPart {
    pub(super) subject: PartSubject,
    pub(super) name: PartName,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum PartName {
    /// It is stored and shown to operators, so existing names must not change.
    Field(String),
    /// A user's membership of the group with this id. Where there is none, as when the group's
    /// creation was lost too, the name counts.
    Membership { group_id: String, name: String },
}

/// A unique id follows a rename, and tells a record from a later one with the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum PartSubject {
    UniqueId(String),
    Key(IdentityKey),
    /// A group whose creation was lost, so that it is yet to be created under this name.
    MissingGroup(IdentityKey),
}

impl PartSubject {
    fn of(record: &IdentityRecord) -> Self {
        let id = record.unique_id().map(str::to_owned);
        id.map_or_else(|| Self::Key(record.key()), Self::UniqueId)
    }

    fn find<'a>(&self, identity: &'a Identity) -> Option<&'a IdentityRecord> {
        match self {
            Self::UniqueId(id) => identity.by_id(id),
            Self::Key(key) | Self::MissingGroup(key) => identity.record(key),
        }
    }
}

impl IdentityPart {
    /// Returns the key that its record has in `identity`, or should have.
    pub fn record_in(&self, identity: &Identity) -> Option<IdentityKey> {
        match &self.subject {
            PartSubject::MissingGroup(key) => Some(key.clone()),
            subject => subject.find(identity).map(IdentityRecord::key),
        }
    }

    /// Returns `true` for the part that ends when its record is deleted.
    pub(crate) fn is_existence(&self) -> bool {
        matches!(&self.name, PartName::Field(name) if name == EXISTENCE)
    }

    /// Returns the SHA-256 of its value, or `None` if it is absent.
    pub(crate) fn digest_in(&self, identity: &Identity) -> Option<[u8; 32]> {
        Some(kms_crypto::sha256(&[&self.value_in(identity)?]))
    }

    /// For a membership of a group that `newer` lacks, returns that group's policies. Repeating the
    /// membership in an empty group would deny nothing.
    pub(crate) fn policies_of_missing_group(&self, own: &Identity, newer: &Identity) -> Vec<Self> {
        let PartName::Membership { group_id, .. } = &self.name else {
            return Vec::new();
        };
        let Some(group) = own
            .by_id(group_id)
            .filter(|_| newer.by_id(group_id).is_none())
        else {
            return Vec::new();
        };
        if self.value_in(own).is_none() || self.subject.find(newer).is_none() {
            return Vec::new();
        }
        let policies = fields_of(group).into_keys();
        let policies = policies.filter(|name| ![EXISTENCE, NAME].contains(&name.as_str()));
        let part = |name: String| Self {
            subject: PartSubject::MissingGroup(group.key()),
            name: PartName::Field(name),
        };
        policies.map(part).collect()
    }

    /// Returns `true` if it differs between the two, or only one of them has it.
    fn differs(&self, one: &Identity, other: &Identity) -> bool {
        self.value_in(one) != self.value_in(other)
    }

    pub(crate) fn value_in(&self, identity: &Identity) -> Option<Vec<u8>> {
        match (&self.name, self.subject.find(identity)?) {
            (PartName::Field(name), record) => fields_of(record).remove(name),
            (PartName::Membership { group_id, name }, IdentityRecord::User(user)) => {
                let name = group_name(identity, group_id, name);
                user.groups.contains(&name).then(Vec::new)
            }
            (PartName::Membership { .. }, _) => None,
        }
    }

    fn label(&self, identity: &Identity) -> String {
        match &self.name {
            PartName::Field(name) => name.clone(),
            PartName::Membership { group_id, name } => {
                format!("group {}", group_name(identity, group_id, name))
            }
        }
    }
}

impl Identity {
    /// Returns the version that this copy has of a record of another copy.
    pub(crate) fn version_of(&self, record: &IdentityRecord) -> Option<&IdentityRecord> {
        PartSubject::of(record).find(self)
    }

    /// Returns the parts in which a `record` of `other` differs from this copy's version of it.
    pub(crate) fn parts_differing_from(
        &self,
        other: &Self,
        record: &IdentityRecord,
    ) -> Vec<IdentityPart> {
        let own = self.version_of(record);
        let theirs = fields_of(record);
        let ours = own.map(fields_of).unwrap_or_default();
        let fields = BTreeSet::from_iter(ours.keys().chain(theirs.keys())).into_iter();
        let fields = fields.filter(|name| ours.get(*name) != theirs.get(*name));
        let part = |name: PartName| IdentityPart {
            subject: PartSubject::of(record),
            name,
        };
        let memberships = [self.memberships(own), other.memberships(Some(record))].concat();
        let memberships = memberships.into_iter().map(part);
        fields
            .map(|name| part(PartName::Field(name.clone())))
            .chain(memberships.filter(|part| part.differs(self, other)))
            .collect()
    }

    /// Names the parts of each record, such as `inline policy kms, tag team`.
    pub fn describe_parts<'a>(
        &self,
        parts: impl IntoIterator<Item = &'a IdentityPart>,
    ) -> BTreeMap<IdentityKey, String> {
        let mut by_record: BTreeMap<IdentityKey, BTreeSet<String>> = BTreeMap::new();
        for part in parts {
            if let Some(key) = part.record_in(self) {
                by_record.entry(key).or_default().insert(part.label(self));
            }
        }
        let describe = |labels: BTreeSet<String>| match labels.contains(EXISTENCE) {
            true => EXISTENCE.to_owned(),
            false => Vec::from_iter(labels).join(", ").escape_debug().to_string(),
        };
        let records = by_record.into_iter();
        records
            .map(|(key, labels)| (key, describe(labels)))
            .collect()
    }

    fn memberships(&self, record: Option<&IdentityRecord>) -> Vec<PartName> {
        let Some(IdentityRecord::User(user)) = record else {
            return Vec::new();
        };
        let membership = |name: &String| PartName::Membership {
            group_id: self
                .group(user.account, name)
                .map(|group| group.id.clone())
                .unwrap_or_default(),
            name: name.clone(),
        };
        user.groups.iter().map(membership).collect()
    }
}

/// Returns the lower-case name that the group with this id has now, or else `name`.
fn group_name(identity: &Identity, id: &str, name: &str) -> String {
    match identity.by_id(id) {
        Some(IdentityRecord::Group(group)) => group.name.to_lowercase(),
        _ => name.to_owned(),
    }
}

/// The values of a record's parts, by name.
#[derive(Default)]
struct PartValues(BTreeMap<String, Vec<u8>>);

impl PartValues {
    fn add(&mut self, name: impl Into<String>, value: &impl Serialize) {
        self.0.insert(name.into(), encode(value));
    }

    fn add_map(&mut self, kind: &str, values: &BTreeMap<String, impl Serialize>) {
        for (name, value) in values {
            self.add(format!("{kind} {name}"), value);
        }
    }

    fn add_set(&mut self, kind: &str, members: &BTreeSet<String>) {
        for member in members {
            self.add(format!("{kind} {member}"), &());
        }
    }

    fn add_policies(&mut self, inline: &BTreeMap<String, PolicyDocument>, arns: &BTreeSet<String>) {
        self.add_map(INLINE_POLICY, inline);
        self.add_set(ATTACHED_POLICY, arns);
    }
}

/// Leaves out memberships, the fields that mirror other records, and those that decide no request.
fn fields_of(record: &IdentityRecord) -> BTreeMap<String, Vec<u8>> {
    let key = record.key();
    // Retired secrets have a comparison of their own.
    if key.of_retired_secrets().is_some() || key.is_epoch_marker() {
        return BTreeMap::new();
    }
    let mut parts = PartValues::default();
    parts.add(EXISTENCE, &());
    match record {
        IdentityRecord::User(user) => {
            parts.add(NAME, &user.arn());
            parts.add_policies(&user.inline_policies, &user.attached_policies);
            parts.add(BOUNDARY, &user.boundary);
            parts.add_map("tag", &user.tags);
        }
        IdentityRecord::Group(group) => {
            parts.add(NAME, &group.arn());
            parts.add_policies(&group.inline_policies, &group.attached_policies);
        }
        IdentityRecord::Role(role) => {
            parts.add(TRUST_POLICY, &role.trust_policy);
            parts.add("maximum session duration", &role.max_session_s);
            parts.add_policies(&role.inline_policies, &role.attached_policies);
            parts.add(BOUNDARY, &role.boundary);
            parts.add_map("tag", &role.tags);
        }
        IdentityRecord::Policy(policy) => {
            parts.add(DEFAULT_VERSION, &policy.document());
            parts.add_map("tag", &policy.tags);
        }
        IdentityRecord::AccessKey(key) => parts.add(STATUS, &key.status),
        IdentityRecord::OidcProvider(provider) => {
            parts.add_set(CLIENT_ID, &provider.client_ids);
            parts.add_map("tag", &provider.tags);
        }
        IdentityRecord::InstanceProfile(_) => {}
        IdentityRecord::RecoveryKey(key) => parts.add("replacement", key),
        // The home encrypts secrets again by itself.
        IdentityRecord::AccessKeySecret(_) => return BTreeMap::new(),
    }
    parts.0
}
