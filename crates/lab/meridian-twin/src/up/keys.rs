//! Keys with their ids, and material that is drawn here.

use kms_client::KeyMetadata;
use kms_failover::{account::Key, json::Lenient};
use kms_types::{KeyId, Region};
use meridian_local::seed::ID_TAG;
use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::{Builder, import, stand_ins, wait_for};
use crate::Error;

impl Builder<'_> {
    pub(super) async fn keys(&self) -> Result<(), Error> {
        for (region, regional) in &self.account.regions {
            regional
                .unreadable_keys
                .iter()
                .for_each(|id| self.differs(format!("{id}: it was not read in {region}")));
        }
        let ids: BTreeSet<&KeyId> = self
            .account
            .regions
            .values()
            .flat_map(|regional| regional.keys.keys())
            .collect();
        self.each("keys", Vec::from_iter(ids), async |id| self.key(**id).await)
            .await
    }

    /// One key in all its Regions.
    async fn key(&self, id: KeyId) -> Result<(), Error> {
        let regions = self.account.regions.iter();
        let mut members: Vec<(&Region, &Key)> = regions
            .filter_map(|(region, regional)| Some((region, regional.keys.get(&id)?)))
            .collect();
        members.sort_by_key(|(region, key)| key.primary.as_ref() != Some(region));
        let Some((&(home, primary), replicas)) = members.split_first() else {
            return Ok(());
        };
        let material = import::material_for(primary);
        self.create(home, id, primary, material.as_deref()).await?;
        for (region, replica) in replicas {
            self.replicate(home, region, id, replica).await?;
            self.import(region, id, material.as_deref()).await?;
        }
        for (region, key) in members.iter().rev() {
            self.complete(region, id, key).await?;
        }
        Ok(())
    }

    async fn create(
        &self,
        region: &Region,
        id: KeyId,
        key: &Key,
        material: Option<&[u8]>,
    ) -> Result<(), Error> {
        let origin = material.map_or("AWS_KMS", |_| "EXTERNAL");
        if origin != key.origin {
            self.differs(format!("{id}: its origin is {origin}, not {}", key.origin));
        }
        if let Some(primary) = key.primary.as_ref().filter(|primary| *primary != region) {
            self.differs(format!(
                "{id}: its primary is in {region}, because the primary in {primary} was not read"
            ));
        }
        let input = json!({
            "KeySpec": key.spec,
            "KeyUsage": key.usage,
            "Origin": origin,
            "Description": key.description,
            "MultiRegion": id.is_multi_region(),
            "Tags": [{ "TagKey": ID_TAG, "TagValue": id }],
        });
        self.kms(region, "CreateKey", input).await?;
        self.kms(
            region,
            "UntagResource",
            json!({ "KeyId": id, "TagKeys": [ID_TAG] }),
        )
        .await?;
        self.import(region, id, material).await
    }

    async fn replicate(
        &self,
        home: &Region,
        region: &Region,
        id: KeyId,
        key: &Key,
    ) -> Result<(), Error> {
        let input = json!({ "KeyId": id, "ReplicaRegion": region, "Description": key.description });
        self.kms(home, "ReplicateKey", input).await?;
        self.wait_for_state(region, id, &["Enabled", "PendingImport"])
            .await
    }

    pub(super) async fn wait_for_state(
        &self,
        region: &Region,
        id: KeyId,
        states: &[&str],
    ) -> Result<(), Error> {
        wait_for(format!("{id} in {region}"), async || {
            let described = self
                .kms(region, "DescribeKey", json!({ "KeyId": id }))
                .await;
            let key = described.ok().and_then(|key| KeyMetadata::parse(&key).ok());
            key.is_some_and(|key| states.contains(&key.key_state.as_str()))
        })
        .await
    }

    /// The policy comes last: it may shut out the root, which builds all this.
    async fn complete(&self, region: &Region, id: KeyId, key: &Key) -> Result<(), Error> {
        let aliases = self
            .account
            .regions
            .get(region)
            .into_iter()
            .flat_map(|regional| &regional.aliases);
        let mut calls = Vec::new();
        for (name, _) in aliases.filter(|(_, target)| **target == id) {
            calls.push((
                "CreateAlias",
                json!({ "AliasName": name, "TargetKeyId": id }),
            ));
        }
        if key.own_tags().next().is_some() {
            calls.push((
                "TagResource",
                json!({ "KeyId": id, "Tags": key.tag_list() }),
            ));
        }
        calls.extend(
            key.grants
                .iter()
                .map(|grant| ("CreateGrant", self.grant(id, grant))),
        );
        calls.extend(
            self.way_to_state(id, key)
                .map(|action| (action, json!({ "KeyId": id }))),
        );
        let policy = stand_ins::named_in(self.account, &key.policy);
        calls.push((
            "PutKeyPolicy",
            json!({ "KeyId": id, "Policy": policy, "BypassPolicyLockoutSafetyCheck": true }),
        ));
        for (action, input) in calls {
            self.or_difference(id, self.kms(region, action, input).await)?;
        }
        Ok(())
    }

    fn grant(&self, id: KeyId, terms: &Value) -> Value {
        let mut input = terms.clone();
        input.set("KeyId", id.to_string());
        for party in stand_ins::GRANT_PARTIES {
            let Some(name) = terms.optional(party) else {
                continue;
            };
            input.set(party, stand_ins::arn(self.account, &name));
            // AWS lists its services in a member in which no account may name them.
            if name.ends_with(".amazonaws.com") {
                input.unset(party);
                input.set(&party.replace("Principal", "ServicePrincipal"), name);
            }
        }
        input
    }

    fn way_to_state(&self, id: KeyId, key: &Key) -> Option<&'static str> {
        match key.state.as_str() {
            "Enabled" | "Updating" => None,
            "Disabled" => Some("DisableKey"),
            "PendingDeletion" | "PendingReplicaDeletion" => Some("ScheduleKeyDeletion"),
            "PendingImport" if import::material_for(key).is_some() => {
                Some("DeleteImportedKeyMaterial")
            }
            other => {
                self.differs(format!("{id}: it is Disabled, not {other}"));
                Some("DisableKey")
            }
        }
    }
}
