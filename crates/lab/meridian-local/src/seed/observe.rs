//! Reads what the cluster has of a seed's aliases and keys. It changes nothing.

use base64::{Engine, engine::general_purpose::STANDARD};
use kms_client::{KeyMetadata, KmsClient, Pager};
use kms_crypto::KeyMaterial;
use kms_types::KeyUsage;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    entries::{SeedEntry, match_keys},
    observed::{AliasTarget, Observation, ObservedCluster, ObservedKey, has_description},
    record::SeedRecord,
    seeder::{Seeder, concurrently, failed},
};
use crate::error::Error;

impl Seeder<'_> {
    /// Also matches the entries with their keys, because that needs the aliases.
    pub(super) async fn observe<'a>(
        &self,
        entries: &mut [SeedEntry<'a>],
        records: &'a [SeedRecord],
    ) -> Result<ObservedCluster, Error> {
        let mut observed = ObservedCluster::default();
        observed.regions.extend(
            self.cluster
                .data_regions()
                .map(|region| region.name.clone()),
        );
        let regions =
            BTreeSet::from_iter(entries.iter().flat_map(|entry| entry.new.regions.clone()));
        for region in regions {
            let aliases = aliases(&self.client(&region)).await;
            let aliases = unless_transient(aliases, &format!("alias/* in {region}"))?;
            observed.aliases.insert(region, aliases);
        }
        match_keys(entries, records, &observed);
        let keys = Vec::from_iter(entries.iter().map(|entry| async move {
            unless_transient(
                key(&self.client(&entry.region), entry).await,
                &entry.new.entry,
            )
        }));
        observed.keys = concurrently(keys).await?;
        Ok(observed)
    }
}

fn unless_transient<T>(result: Observation<T>, name: &str) -> Result<Observation<T>, Error> {
    match result {
        Err(error) if crate::client::is_transient(&error) => Err(failed(name, error)),
        result => Ok(result),
    }
}

async fn aliases(kms: &KmsClient) -> Observation<BTreeMap<String, AliasTarget>> {
    let aliases = list(kms, "ListAliases", "Aliases", json!({ "Limit": 100 })).await?;
    let target = |alias: &Value| {
        let id = alias.get("TargetKeyId")?.as_str()?.to_owned();
        let is_updated = alias.get("LastUpdatedDate") != alias.get("CreationDate");
        Some((
            alias.get("AliasName")?.as_str()?.to_owned(),
            AliasTarget { id, is_updated },
        ))
    };
    Ok(aliases.iter().filter_map(target).collect())
}

async fn key(kms: &KmsClient, entry: &SeedEntry<'_>) -> Observation<Option<ObservedKey>> {
    let key = entry.key;
    let id = &entry.new.id;
    if id.is_empty() {
        return Ok(None);
    }
    let metadata = match kms.describe_key(id).await {
        Err(error) if error.code == "NotFoundException" => return Ok(None),
        described => described?,
    };
    let has_material = match &key.material {
        Some(text) if !entry.has_recorded_value("material") => {
            has_material(kms, text, &metadata).await?
        }
        _ => true,
    };
    let other_setting = other_setting(kms, entry, &metadata).await?;
    Ok(Some(ObservedKey {
        metadata,
        has_material,
        other_setting,
    }))
}

async fn other_setting(
    kms: &KmsClient,
    entry: &SeedEntry<'_>,
    found: &KeyMetadata,
) -> Observation<Option<&'static str>> {
    let key = entry.key;
    let input = json!({ "KeyId": found.key_id });
    let is_described = key.description.is_some() && has_description(found);
    if is_described && !entry.has_recorded("description") && key.description != found.description {
        return Ok(Some("description"));
    }
    if let Some(text) = &key.policy
        && !entry.has_recorded_value("policy")
    {
        let shown = kms.call("GetKeyPolicy", input.clone()).await?;
        let parse = |text: &str| serde_json::from_str::<Value>(text).ok();
        if parse(text) != shown.get("Policy").and_then(Value::as_str).and_then(parse) {
            return Ok(Some("policy"));
        }
    }
    if key.tags.is_empty() || entry.has_recorded_value("tags") {
        return Ok(None);
    }
    let tags = list(kms, "ListResourceTags", "Tags", input).await?;
    Ok(key
        .tag_list()
        .any(|it| !tags.contains(&it))
        .then_some("tags"))
}

/// Material cannot be read, so this compares a public key, a MAC or a material id.
async fn has_material(kms: &KmsClient, text: &str, key: &KeyMetadata) -> Observation<bool> {
    let id = &key.key_id;
    // CreateKey takes base64, which may be wrapped, or PEM.
    let bytes = STANDARD.decode(String::from_iter(text.split_whitespace()));
    let bytes = bytes.unwrap_or_else(|_| text.into());
    let spec = key.key_spec.as_ref().and_then(|spec| spec.parse().ok());
    let material = spec.and_then(|spec| KeyMaterial::import_any_format(spec, &bytes).ok());
    let (Some(material), Ok(key_id)) = (material, id.parse()) else {
        return Ok(false);
    };
    let is = |value: Option<&Value>, bytes: Vec<u8>| value == Some(&json!(STANDARD.encode(bytes)));
    if key.key_state == "PendingImport" && key.current_key_material_id.is_none() {
        // ImportKeyMaterial refuses any material but that of an earlier import.
        Ok(true)
    } else if let Ok(Some(public)) = material.public_key() {
        let response = kms.call("GetPublicKey", json!({ "KeyId": id })).await?;
        Ok(is(response.get("PublicKey"), public))
    } else if let [algorithm] = material.spec().mac_algorithms(KeyUsage::GenerateVerifyMac) {
        let message = STANDARD.encode(id);
        let input = json!({ "KeyId": id, "MacAlgorithm": algorithm.as_str(), "Message": message });
        let response = kms.call("GenerateMac", input).await?;
        let mac = kms_crypto::mac::generate(&material, *algorithm, id.as_bytes());
        Ok(mac.is_ok_and(|mac| is(response.get("Mac"), mac)))
    } else {
        // The key may have been rotated since.
        let input = json!({ "KeyId": id, "IncludeKeyMaterial": "ALL_KEY_MATERIAL" });
        let all = list(kms, "ListKeyRotations", "Rotations", input).await?;
        let own = json!(kms_crypto::material_id(&key_id, &material).to_string());
        Ok(all
            .iter()
            .any(|listed| listed.get("KeyMaterialId") == Some(&own)))
    }
}

async fn list(
    kms: &KmsClient,
    action: &str,
    member: &str,
    input: Value,
) -> Observation<Vec<Value>> {
    let mut pager = Pager::new(member, input);
    while let Some(input) = pager.next_input() {
        pager.add(kms.call(action, input).await?);
    }
    Ok(pager.entries)
}
