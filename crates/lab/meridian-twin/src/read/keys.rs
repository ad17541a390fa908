//! The keys of a Region with their policies, grants, tags and aliases.

use futures::StreamExt;
use kms_client::{KeyMetadata, sweep::visit};
use kms_failover::{
    account::{Key, Regional},
    json::Lenient,
};
use kms_types::{KeyId, Region};
use serde_json::{Value, json};
use std::collections::BTreeMap;

use super::{Reading, document, tags};
use crate::{
    Error,
    aws::{action::Action, or_refusal},
};

/// What CreateGrant takes of that which ListGrants gives.
const GRANT_TERMS: [&str; 7] = [
    "Name",
    "GranteePrincipal",
    "GranteeServicePrincipal",
    "RetiringPrincipal",
    "RetiringServicePrincipal",
    "Operations",
    "Constraints",
];

impl Reading<'_> {
    pub(super) async fn key_ids(&self, region: &Region) -> Result<Vec<KeyId>, Error> {
        let listed = self
            .aws
            .list(Action::ListKeys, region, json!({ "Limit": 1000 }))
            .await?;
        listed
            .at("Keys")
            .items()
            .iter()
            .map(|key| Ok(key.text("KeyId").parse()?))
            .collect()
    }

    pub(super) async fn keys(&self, region: &Region, ids: &[KeyId]) -> Result<Regional, Error> {
        let mut regional = Regional {
            aliases: self.aliases(region).await?,
            ..Regional::default()
        };
        let mut reads = visit(format!("Keys read in {region}"), ids, async |id| {
            (*id, self.key(region, *id).await)
        });
        while let Some((id, key)) = reads.next().await {
            match or_refusal(key)? {
                Ok(key) => drop(regional.keys.insert(id, key)),
                Err(_) => regional.unreadable_keys.push(id),
            }
        }
        if let Some(first) = regional.unreadable_keys.first() {
            let count = regional.unreadable_keys.len();
            self.gap(format!(
                "{count} of the keys in {region} could not be read, such as {first}."
            ));
        }
        Ok(regional)
    }

    async fn aliases(&self, region: &Region) -> Result<BTreeMap<String, KeyId>, Error> {
        let listed = self
            .aws
            .list(Action::ListAliases, region, json!({ "Limit": 100 }))
            .await?;
        // An alias of AWS has no key until its service first needs one.
        let target = |alias: &Value| {
            Some((
                alias.optional("AliasName")?,
                alias.text("TargetKeyId").parse().ok()?,
            ))
        };
        Ok(listed
            .at("Aliases")
            .items()
            .iter()
            .filter_map(target)
            .collect())
    }

    async fn key(&self, region: &Region, id: KeyId) -> Result<Key, Error> {
        let aws = self.aws;
        let key = json!({ "KeyId": id });
        let described = aws.ask(Action::DescribeKey, region, key.clone()).await?;
        let tagged = aws.list(Action::ListResourceTags, region, key).await?;
        let default = json!({ "KeyId": id, "PolicyName": "default" });
        let policy = aws.ask(Action::GetKeyPolicy, region, default).await?;
        let pages = json!({ "KeyId": id, "Limit": 100 });
        let grants = aws.list(Action::ListGrants, region, pages).await?;
        let metadata =
            KeyMetadata::parse(&described).map_err(|error| Error::Answer(error.to_string()))?;
        Ok(Key {
            primary: metadata.primary_region().and_then(|name| name.parse().ok()),
            // AWS sends all four. Where an emulator omits one, CreateKey's default applies.
            description: metadata.description.unwrap_or_default(),
            spec: metadata.key_spec.unwrap_or("SYMMETRIC_DEFAULT".into()),
            usage: metadata.key_usage.unwrap_or("ENCRYPT_DECRYPT".into()),
            origin: metadata.origin.unwrap_or("AWS_KMS".into()),
            state: metadata.key_state,
            is_aws_managed: metadata.key_manager.as_deref() == Some("AWS"),
            policy: document(policy.text("Policy"))?,
            tags: tags(tagged.at("Tags"), "TagKey", "TagValue"),
            grants: grants.at("Grants").items().iter().map(terms).collect(),
        })
    }
}

fn terms(grant: &Value) -> Value {
    let members = GRANT_TERMS
        .into_iter()
        .map(|name| (name, grant.at(name).clone()));
    members
        .filter(|(_, value)| !value.is_null() && value != "")
        .collect()
}
