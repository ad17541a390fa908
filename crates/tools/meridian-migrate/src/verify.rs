//! Checks that the current release can use what a state holds.

use kms_crypto::material_id;
use kms_rootkey::RootKeys;
use kms_state::{IdentityRecord, State, iam::PolicyDocument};
use kms_types::Region;
use std::collections::BTreeMap;

use crate::Error;

/// Decrypts every key material and compares it with its id. Returns the number of materials.
pub(crate) fn open_materials(
    region: &Region,
    state: &State,
    root_keys: Option<&RootKeys>,
) -> Result<u64, Error> {
    let mut domain_keys = BTreeMap::new();
    for wrapped in state.domain_keys() {
        let root = root_keys.and_then(|keys| keys.find(wrapped.recipient));
        let opened = root.and_then(|root| root.unwrap_domain_key(wrapped).ok());
        let opened = opened.ok_or_else(|| Error::WrongKey {
            region: region.clone(),
            what: "root key",
        })?;
        domain_keys.insert(wrapped.version, opened);
    }
    let mut count = 0;
    for key in state.keys() {
        for (id, wrapped) in &key.held {
            let domain = domain_keys.get(&wrapped.domain_version);
            let material = domain.and_then(|d| d.unwrap_key(&key.id, key.spec, id, wrapped).ok());
            if material.is_none_or(|material| material_id(&key.id, &material) != *id) {
                let region = region.clone();
                return Err(Error::Material {
                    region,
                    key: key.id,
                });
            }
            count += 1;
        }
    }
    Ok(count)
}

/// A stored policy that does not parse denies everything (invariant B3), even its own replacement.
pub(crate) fn parse_policies(region: &Region, state: &State) -> Result<(), Error> {
    // On a clone of the policy, so that the compiled forms do not pile up in the state.
    let key = (state.keys()).find(|key| key.policy.clone().compiled().is_none());
    let key = key.map(|key| format!("key `{}`", key.id));
    let mut identities = state.identity().all();
    match key.or_else(|| identities.find_map(|stored| with_invalid_policy(&stored.record))) {
        Some(holder) => Err(Error::Policy {
            region: region.clone(),
            holder,
        }),
        None => Ok(()),
    }
}

/// Returns the ARN of the record if one of its policies does not parse.
fn with_invalid_policy(record: &IdentityRecord) -> Option<String> {
    fn all_parse<'a>(documents: impl IntoIterator<Item = &'a PolicyDocument>) -> bool {
        let mut documents = documents.into_iter();
        documents.all(|document| document.compiled().is_some())
    }
    let (parses, arn) = match record {
        IdentityRecord::User(user) => (all_parse(user.inline_policies.values()), user.arn()),
        IdentityRecord::Group(group) => (all_parse(group.inline_policies.values()), group.arn()),
        IdentityRecord::Role(role) => (
            all_parse(role.inline_policies.values()) && role.trust_policy.compiled().is_some(),
            role.arn(),
        ),
        IdentityRecord::Policy(policy) => (all_parse(policy.document()), policy.arn()),
        _ => return None,
    };
    (!parses).then(|| format!("`{}`", arn.escape_debug()))
}
