//! Reads the settings that a key has in each of its Regions.

use futures::lock::Mutex;
use kms_client::KeyDescription;
pub(crate) use kms_client::RegionalKey;
use kms_os::error::explain;
use serde::Deserialize;
use serde_json::json;
use std::{cell::RefCell, collections::BTreeMap, iter, rc::Rc};

use crate::{Error, api::KmsApi};
use kms_failover::replicas::settings::{AliasTargets, KeySettings, ReplicaName};

pub(crate) struct MultiRegionKey {
    pub(crate) id: String,
    /// The primary key comes first.
    pub(crate) members: Vec<RegionalKey>,
    /// In the Region where it was looked up.
    pub(crate) is_pending_deletion: bool,
}

pub(crate) struct SettingsReader<'a> {
    api: &'a KmsApi,
    /// Failures are cached too, so that a Region that is down delays only the first key.
    aliases: RefCell<BTreeMap<String, Result<AliasTargets, String>>>,
    /// Held while a Region's aliases are listed, so that concurrent keys share one listing.
    listings: RefCell<BTreeMap<String, Rc<Mutex<()>>>>,
}

impl<'a> SettingsReader<'a> {
    pub(crate) fn new(api: &'a KmsApi) -> Self {
        Self {
            api,
            aliases: RefCell::default(),
            listings: RefCell::default(),
        }
    }

    /// Resolves a key id or an alias in `region`, or an ARN in its own Region.
    pub(crate) async fn find(
        &self,
        key: &str,
        region: Option<&str>,
    ) -> Result<MultiRegionKey, Error> {
        let of_arn = key
            .strip_prefix("arn:")
            .and_then(|rest| rest.split(':').nth(2));
        let metadata = self
            .describe(&self.api.region_or_default(of_arn.or(region))?, key)
            .await?
            .metadata;
        let regions = metadata.multi_region_configuration;
        let regions = regions.ok_or_else(|| Error::SingleRegion(key.to_owned()))?;
        Ok(MultiRegionKey {
            id: metadata.key_id,
            is_pending_deletion: metadata.key_state == "PendingDeletion",
            members: iter::once(regions.primary_key)
                .chain(regions.replica_keys)
                .collect(),
        })
    }

    pub(crate) async fn multi_region_key_ids(&self, region: &str) -> Result<Vec<String>, Error> {
        let keys: Vec<KeyEntry> = self.api.list(region, "ListKeys", None, "Keys").await?;
        let ids = keys.into_iter().map(|key| key.key_id);
        Ok(ids.filter(|id| id.starts_with("mrk-")).collect())
    }

    /// Returns the settings, or the reason why they cannot be read.
    pub(crate) async fn read(&self, key: &RegionalKey) -> Result<KeySettings, String> {
        let RegionalKey { arn, region } = key;
        let aliases = self.aliases(region).await?;
        let input = json!({"KeyId": arn, "PolicyName": "default"});
        let (described, policy, tags, grants) = futures::try_join!(
            self.describe(region, arn),
            self.api
                .read::<PolicyResponse>(region, "GetKeyPolicy", &input),
            self.api
                .list::<Tag>(region, "ListResourceTags", Some(arn), "Tags"),
            self.api.list(region, "ListGrants", Some(arn), "Grants"),
        )
        .map_err(|error| explain(&error))?;
        Ok(KeySettings {
            key: ReplicaName {
                arn: arn.clone(),
                region: region.clone(),
            },
            state: described.effective_state().to_owned(),
            policy: serde_json::from_str(&policy.policy)
                .map_err(|error| format!("the key policy is not valid JSON: {error}"))?,
            tags: tags
                .into_iter()
                .map(|tag| (tag.tag_key, tag.tag_value))
                .collect(),
            grants,
            aliases,
        })
    }

    /// Reads a Region's aliases again for the next key.
    pub(crate) fn forget_aliases(&self, region: &str) {
        self.aliases.borrow_mut().remove(region);
    }

    /// Lets later keys of a dry run see an alias as the real run would have left it.
    pub(crate) fn assume_alias(&self, region: &str, name: &str, key_id: Option<&str>) {
        if let Some(Ok(aliases)) = self.aliases.borrow_mut().get_mut(region) {
            match key_id {
                Some(key_id) => Rc::make_mut(aliases).insert(name.to_owned(), key_id.to_owned()),
                None => Rc::make_mut(aliases).remove(name),
            };
        }
    }

    async fn describe(&self, region: &str, key: &str) -> Result<KeyDescription, Error> {
        let input = json!({ "KeyId": key });
        self.api.read(region, "DescribeKey", &input).await
    }

    async fn aliases(&self, region: &str) -> Result<AliasTargets, String> {
        let listing = self
            .listings
            .borrow_mut()
            .entry(region.to_owned())
            .or_default()
            .clone();
        let _held = listing.lock().await;
        if let Some(cached) = self.aliases.borrow().get(region) {
            return cached.clone();
        }
        let listed = self.api.list(region, "ListAliases", None, "Aliases").await;
        let target = |alias: AliasEntry| Some((alias.alias_name, alias.target_key_id?));
        let result = listed
            .map(|aliases| Rc::new(aliases.into_iter().filter_map(target).collect()))
            .map_err(|error| explain(&error));
        self.aliases
            .borrow_mut()
            .insert(region.to_owned(), result.clone());
        result
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct PolicyResponse {
    policy: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KeyEntry {
    key_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AliasEntry {
    alias_name: String,
    target_key_id: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Tag {
    tag_key: String,
    tag_value: String,
}
