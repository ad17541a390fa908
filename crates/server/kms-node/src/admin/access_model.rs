//! Describes the Region's keys and identities as the API shows them, for `kms-failover`.

use kms_admin::{AdminError, admin_messages as pb};
use kms_failover::{
    account::{self, Identity},
    deployment::RegionModel,
};
use kms_state::{
    ContextConstraint, GrantTerms, IdentityRecord, Key, KeyAccess, State, iam::PolicyDocument,
};
use kms_types::{AccountId, CustomerKeyManager, GrantPrincipal, KeyState, Region};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use super::{Admin, Reply, aside};

/// A page ends with the entry that exceeds this, and no entry is larger, so that it fits a message.
const PAGE_BYTES: usize = 1_900_000;

enum Entry<'a> {
    Key(&'a Key),
    Identity(&'a IdentityRecord),
    Policy,
}

impl Admin {
    pub(super) async fn model_page(&self, from: String) -> Reply<pb::AccessModelReply> {
        let state = self.linearizable_state().await?;
        let region = self.config.region.clone();
        let issuers = self
            .config
            .oidc_issuers
            .iter()
            .map(|entry| entry.issuer.clone());
        let token_issuers = issuers.collect();
        let roots = self
            .config
            .credentials
            .iter()
            .map(|entry| entry.account.root_arn());
        let services = self.config.services.iter().map(|entry| entry.name.clone());
        let configured_callers = roots.chain(services).collect();
        let page = aside(move || {
            serde_json::to_vec(&RegionModel {
                token_issuers,
                configured_callers,
                ..page(&state, &region, &from)
            })
        });
        let page = page
            .await?
            .map_err(|error| AdminError::Internal(error.to_string()))?;
        Ok(pb::AccessModelReply { page })
    }
}

fn page(state: &State, region: &Region, from: &str) -> RegionModel {
    let mut model = RegionModel {
        time_ms: state.calendar_time().as_millis(),
        identity_sequence: state
            .identity_key()
            .map(|_| state.identity().position().sequence),
        ..RegionModel::default()
    };
    let mut bytes = 0;
    for (name, entry) in entries(state).split_off(from) {
        if bytes > PAGE_BYTES {
            model.next = Some(name);
            break;
        }
        bytes += name.len();
        match entry {
            Entry::Key(key) => bytes += add_key(&mut model, state, region, key),
            Entry::Identity(record) => {
                let identity = identity(state, record);
                bytes += size(&identity);
                model.identities.insert(name, identity);
            }
            Entry::Policy => {
                let document = kms_ops::managed_policy(&name, state).map(document);
                bytes += size(&document);
                model
                    .managed_policies
                    .extend(document.map(|document| (name, document)));
            }
        }
    }
    model
}

/// Returns everything by its ARN or id, so that a change between two pages hides nothing else.
fn entries(state: &State) -> BTreeMap<String, Entry<'_>> {
    let keys = state.keys().filter(|key| key.account != AccountId::SYSTEM);
    let mut entries = BTreeMap::from_iter(keys.map(|key| (key.id.to_string(), Entry::Key(key))));
    for stored in state.identity().all() {
        let (arn, attached, boundary) = match &stored.record {
            IdentityRecord::User(user) => (user.arn(), &user.attached_policies, &user.boundary),
            IdentityRecord::Role(role) => (role.arn(), &role.attached_policies, &role.boundary),
            IdentityRecord::Group(group) => (group.arn(), &group.attached_policies, &None),
            _ => continue,
        };
        entries.insert(arn, Entry::Identity(&stored.record));
        entries.extend(
            attached
                .iter()
                .chain(boundary)
                .map(|arn| (arn.clone(), Entry::Policy)),
        );
    }
    entries
}

/// Returns the number of bytes that it has added.
fn add_key(model: &mut RegionModel, state: &State, region: &Region, key: &Key) -> usize {
    let key_state = state.key_state(key, region);
    let is_stopped =
        key_state == KeyState::Enabled && state.key_access(key.id) == KeyAccess::Stopped;
    let shown = account::Key {
        description: String::new(),
        spec: key.spec.to_string(),
        usage: key.usage.to_string(),
        origin: key.origin.to_string(),
        state: if is_stopped {
            "Stopped".into()
        } else {
            key_state.to_string()
        },
        is_aws_managed: key.manager == CustomerKeyManager::Aws,
        primary: key
            .multi_region
            .as_ref()
            .map(|shared| shared.primary.clone()),
        policy: serde_json::from_str(&kms_ops::shown_key_policy(key, state)).unwrap_or_default(),
        tags: key.tags.clone(),
        grants: state
            .grants_of(key.id, None)
            .map(|found| grant(state, &found.terms))
            .collect(),
    };
    let regional = model.accounts.entry(key.account).or_default();
    let aliases = Vec::from_iter(
        state
            .aliases_of_key(key.id)
            .map(|alias| (alias.to_string(), key.id)),
    );
    let mut bytes = size(&aliases);
    regional.aliases.extend(aliases);
    match size(&shown) {
        key_bytes @ ..=PAGE_BYTES => {
            bytes += key_bytes;
            regional.keys.insert(key.id, shown);
        }
        _ => regional.unreadable_keys.push(key.id),
    }
    bytes
}

/// Returns the members that CreateGrant takes.
fn grant(state: &State, terms: &GrantTerms) -> Value {
    let party = |role: &str, principal: &GrantPrincipal| match principal {
        GrantPrincipal::Service(name) => (format!("{role}ServicePrincipal"), json!(name.as_str())),
        GrantPrincipal::Identity { arn, id } => {
            let current = id.as_ref().map(|id| state.arn_of_id(id).ok_or(id));
            let name = match current {
                Some(Err(deleted)) => deleted.clone(),
                // A session's grant has the id of its role.
                Some(Ok(current)) if !arn.as_str().starts_with("arn:aws:sts:") => current,
                Some(Ok(_)) | None => arn.to_string(),
            };
            (format!("{role}Principal"), json!(name))
        }
    };
    let context = terms
        .constraints
        .encryption_context
        .as_ref()
        .map(|constraint| {
            let kind = match constraint {
                ContextConstraint::Equals(_) => "EncryptionContextEquals",
                ContextConstraint::Subset(_) => "EncryptionContextSubset",
            };
            let pairs = constraint.pairs().pairs().iter();
            (
                kind,
                Value::from_iter(pairs.map(|(name, value)| (name.clone(), value.clone()))),
            )
        });
    let source = terms
        .constraints
        .source_arn
        .as_ref()
        .map(|arn| ("SourceArn", json!(arn)));
    let constraints = Vec::from_iter(context.into_iter().chain(source));
    let members = [
        Some(party("Grantee", &terms.grantee)),
        terms
            .retiring
            .as_ref()
            .map(|retiring| party("Retiring", retiring)),
        terms.name.as_ref().map(|name| ("Name".into(), json!(name))),
        Some(("Operations".into(), json!(terms.operations))),
        (!constraints.is_empty()).then(|| ("Constraints".into(), Value::from_iter(constraints))),
    ];
    members.into_iter().flatten().collect()
}

fn identity(state: &State, record: &IdentityRecord) -> Identity {
    let holder = |id: &str,
                  inline: &BTreeMap<String, PolicyDocument>,
                  attached: &BTreeSet<String>| Identity {
        unique_id: id.to_owned(),
        inline_policies: inline
            .iter()
            .map(|(name, policy)| (name.clone(), document(policy)))
            .collect(),
        attached_policies: attached.iter().cloned().collect(),
        ..Identity::default()
    };
    match record {
        IdentityRecord::User(user) => {
            let groups = user
                .groups
                .iter()
                .filter_map(|name| state.identity().group(user.account, name));
            Identity {
                boundary: user.boundary.clone(),
                groups: groups.map(|group| group.name.clone()).collect(),
                tags: user.tags.clone(),
                ..holder(&user.id, &user.inline_policies, &user.attached_policies)
            }
        }
        IdentityRecord::Role(role) => Identity {
            boundary: role.boundary.clone(),
            tags: role.tags.clone(),
            trust_policy: serde_json::from_str(role.trust_policy.document()).unwrap_or_default(),
            ..holder(&role.id, &role.inline_policies, &role.attached_policies)
        },
        IdentityRecord::Group(group) => {
            holder(&group.id, &group.inline_policies, &group.attached_policies)
        }
        _ => Identity::default(),
    }
}

fn document(policy: &PolicyDocument) -> Value {
    serde_json::from_str(policy.text()).unwrap_or_default()
}

fn size(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}
