//! Resolves the keys and aliases that a call fault names.

use futures::future::join_all;
use kms_client::{CallFailure, KmsClient, Pager};
use kms_os::system;
use kms_types::AccountId;
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc, time::Duration};

use crate::{
    call_fault::{AliasTarget, CallFault, key_name},
    client::USER_AGENT,
    control,
    conventions::key_ids,
    credentials::{SECOND_ACCOUNT, SECRET_ACCESS_KEY},
    error::Error,
    layout::{Cluster, DataDir},
    report::RegionReport,
};

const MAX_ACCOUNTS: usize = 10;
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// What one account has in one Region.
#[derive(Default)]
struct Inventory {
    aliases: Vec<AliasTarget>,
    /// The selected keys and aliases that exist.
    found: Vec<String>,
}

/// Adds the cluster's aliases to a fault. Returns warnings about what may be missed.
///
/// A key that does not exist is no error, because the program under test may be about to create it.
pub async fn resolve_keys(dir: &DataDir, fault: &mut CallFault) -> Result<Vec<String>, Error> {
    let calls = &mut fault.calls;
    let mut warnings = Vec::new();
    if fault.share_ppm == 0 || fault.times == Some(0) || fault.for_ms == Some(0) {
        warnings
            .push("with a `share`, `times` or `for` of zero, no request is affected".to_owned());
    }
    for arn in calls.callers.iter().filter(|it| it.starts_with("arn:")) {
        warnings.push(format!(
            "`{arn}` matches no request: a caller is an access key id"
        ));
    }
    if calls.keys.is_empty() {
        return Ok(warnings);
    }
    let cluster = Cluster::open(dir)?;
    if cluster.serving.emulates {
        // Faults see a request after its words have been translated.
        for key in &mut calls.keys {
            *key = key_ids::translated(key).unwrap_or(key.clone());
        }
    }
    let first = cluster
        .twin_account()
        .unwrap_or(cluster.serving.first_account());
    let named = calls
        .keys
        .iter()
        .chain(&calls.callers)
        .flat_map(|it| it.split(':'));
    let named = named.filter(|part| part.parse::<AccountId>().is_ok());
    let mut accounts: BTreeSet<&str> = named.chain([first.as_str(), SECOND_ACCOUNT]).collect();
    // The number of an account is also the access key id of its root.
    let seen = control::calls(dir, 0).await?;
    for call in seen
        .iter()
        .rev()
        .filter(|it| it.caller.parse::<AccountId>().is_ok())
    {
        if accounts.len() < MAX_ACCOUNTS {
            accounts.insert(&call.caller);
        }
    }
    let report = control::report(dir).await?;
    let regions = report.regions.iter().filter(|it| it.endpoint.is_some());
    let places: Vec<_> = regions
        .flat_map(|region| accounts.iter().map(move |it| (region, *it)))
        .collect();
    let reads = places
        .iter()
        .map(|(region, account)| read(region, account, &calls.keys));
    let mut all = Inventory::default();
    for ((region, _), result) in places.iter().zip(join_all(reads).await) {
        match result {
            Ok(inventory) => {
                all.aliases.extend(inventory.aliases);
                all.found.extend(inventory.found);
            }
            Err(error) => warnings.push(format!(
                "cannot read the aliases of {} ({}); requests that use them may be missed",
                region.name, error.code
            )),
        }
    }
    warnings.dedup();
    for key in calls.keys.iter().filter(|key| !all.found.contains(key)) {
        warnings.push(format!(
            "`{key}` was not found; the fault applies once it exists"
        ));
    }
    calls.aliases = all.aliases;
    Ok(warnings)
}

/// Calls a node directly, so that no call fault is met or used up.
async fn read(
    region: &RegionReport,
    account: &str,
    keys: &[String],
) -> Result<Inventory, CallFailure> {
    let mut inventory = Inventory::default();
    let Some(node) = region.nodes.iter().max_by_key(|node| node.ready) else {
        return Ok(inventory);
    };
    let endpoint = format!("http://{}", node.api);
    let kms = KmsClient::new(
        &endpoint,
        &region.name,
        (account, SECRET_ACCESS_KEY),
        Arc::new(system::now),
    )
    .with_timeout(CALL_TIMEOUT)
    .with_user_agent(USER_AGENT);
    let mut pager = Pager::new("Aliases", json!({ "Limit": 100 }));
    while let Some(input) = pager.next_input() {
        pager.add(kms.call("ListAliases", input).await?);
    }
    let aliases = pager.entries.iter().filter_map(|entry| {
        Some(AliasTarget {
            region: region.name.clone(),
            alias: entry.get("AliasName")?.as_str()?.to_owned(),
            key: entry.get("TargetKeyId")?.as_str()?.to_owned(),
        })
    });
    inventory.aliases.extend(aliases);
    for key in keys {
        let name = key_name(key);
        // Describing the alias of an AWS managed key would create that key.
        let exists = match name.starts_with("alias/") {
            true => inventory.aliases.iter().any(|it| it.alias == name),
            false => {
                let described = kms.call("DescribeKey", json!({ "KeyId": name })).await;
                described
                    .err()
                    .is_none_or(|error| error.code == "AccessDeniedException")
            }
        };
        inventory.found.extend(exists.then(|| key.clone()));
    }
    Ok(inventory)
}
