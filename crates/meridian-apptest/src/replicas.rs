//! Checks that a caller can decrypt its ciphertexts in another Region: the key has a replica there,
//! with the same alias, and a policy or grant that allows the caller.

use kms_client::CallError;
use kms_types::KeyArn;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    keys::{Key, Keys, items},
    proxy::credentials::{Secrets, development_secret},
    trace::Call,
    weakness::{Observation, Weakness},
};

/// How many ciphertexts with different contexts are tried for one key, name and caller.
const MAX_SAMPLES: usize = 50;

/// Returns the weaknesses of the keys that `calls` have used successfully.
pub(crate) async fn check(
    keys: &Keys,
    secrets: &Secrets,
    calls: &[&Call],
) -> Result<Vec<Observation>, CallError> {
    let mut regions_of_data: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for call in calls
        .iter()
        .filter(|call| call.encrypts() && call.has_succeeded())
    {
        regions_of_data
            .entry(&call.plaintext)
            .or_default()
            .insert(&call.region);
    }
    // A program may encrypt each data key under keys of several Regions, as sops does.
    let has_own_copy = |call: &Call| {
        let regions = regions_of_data.get(&call.plaintext);
        call.plaintext.is_some() && regions.is_some_and(|regions| regions.len() > 1)
    };
    let mut groups: BTreeMap<_, BTreeMap<String, &Call>> = BTreeMap::new();
    for call in calls
        .iter()
        .filter(|call| call.uses_key() && !has_own_copy(call))
    {
        if let Some(arn) = &call.key {
            let samples = groups.entry((arn, call.alias(), &call.caller)).or_default();
            if samples.len() < MAX_SAMPLES {
                samples.entry(call.context.to_string()).or_insert(call);
            }
        }
    }
    let mut found: Vec<Observation> = Vec::new();
    for ((arn, ..), samples) in groups {
        let Some(key) = keys.describe(arn).await? else {
            continue;
        };
        for call in samples.into_values() {
            let problems = problems(keys, secrets, &key, call).await?;
            found.extend(problems.iter().map(|(weakness, happened)| Observation {
                weakness: *weakness,
                call: Some(call.clone()),
                happened: happened.clone(),
            }));
            if !problems.is_empty() {
                break;
            }
        }
    }
    Ok(found)
}

/// Returns nothing if one replica serves the call, and otherwise what each replica lacks.
async fn problems(
    keys: &Keys,
    secrets: &Secrets,
    key: &Key,
    call: &Call,
) -> Result<Vec<(Weakness, String)>, CallError> {
    let id = key.arn.key;
    if !key.is_multi_region() {
        let happened = format!("key {id} exists only in {}", key.arn.region);
        return Ok(vec![(Weakness::SingleRegionKey, happened)]);
    }
    let mut all = Vec::new();
    for replica in key.copies().iter().filter(|copy| **copy != key.arn) {
        let region = &replica.region;
        let before = all.len();
        if let Some(alias) = call.alias()
            && keys
                .find(replica, alias)
                .await?
                .is_none_or(|target| target.arn != *replica)
        {
            let happened = format!("{alias} does not name the replica in {region}");
            all.push((Weakness::AliasMissing, happened));
        }
        match decrypt(keys, secrets, replica, call).await?.as_deref() {
            // A caller that may only encrypt is denied at home too.
            Some("AccessDeniedException")
                if decrypt(keys, secrets, &key.arn, call).await?.is_none() =>
            {
                let lacks_grant =
                    grant_count(keys, replica).await? < grant_count(keys, &key.arn).await?;
                let weakness = if lacks_grant {
                    Weakness::GrantMissing
                } else {
                    Weakness::PolicyMissing
                };
                all.push((
                    weakness,
                    format!("the same caller is denied Decrypt in {region}"),
                ));
            }
            None | Some("AccessDeniedException") => {}
            Some(code) => all.push((
                Weakness::NoReplica,
                format!("Decrypt in {region} fails with {code}"),
            )),
        }
        if all.len() == before {
            return Ok(Vec::new());
        }
    }
    if all.is_empty() {
        all.push((Weakness::NoReplica, format!("key {id} has no replica")));
    }
    Ok(all)
}

/// Decrypts the call's ciphertext with `key`, as the call's caller. Returns the code of a refusal.
async fn decrypt(
    keys: &Keys,
    secrets: &Secrets,
    key: &KeyArn,
    call: &Call,
) -> Result<Option<String>, CallError> {
    // Signatures and MACs have no ciphertext.
    let Some(ciphertext) = &call.ciphertext else {
        return Ok(None);
    };
    let credentials = match secrets.get(&call.caller) {
        Some((secret, token)) => [call.caller.as_str(), secret, token],
        None => [call.caller.as_str(), development_secret(&call.caller), ""],
    };
    let input = json!({
        "KeyId": key.to_string(),
        "CiphertextBlob": ciphertext,
        "EncryptionContext": call.context,
        "EncryptionAlgorithm": call.algorithm,
    });
    match keys
        .client(&key.region, credentials)
        .call::<Value>("Decrypt", &input)
        .await
    {
        Ok(_) => Ok(None),
        Err(CallError::Refused { code, .. }) if is_about_key(&code) => Ok(Some(code)),
        Err(error) => Err(error),
    }
}

fn is_about_key(code: &str) -> bool {
    ["AccessDenied", "Disabled", "KMSInvalidState", "NotFound"]
        .iter()
        .any(|start| code.starts_with(start))
}

async fn grant_count(keys: &Keys, key: &KeyArn) -> Result<usize, CallError> {
    Ok(items(&keys.call_on(key, "ListGrants").await?, "Grants").len())
}
