//! Creates a key with its replicas and its alias. The job is checked before its first step, and
//! says what it has done if a later one fails.

use kms_types::{AliasName, Region};
use serde_json::{Value, json};
use std::time::Duration;

use crate::{
    caller::{Caller, Refusal, key_metadata},
    form::Form,
    watch::Now,
};

/// A new replica takes a moment to arrive in its Region.
const REPLICA_POLL: Duration = Duration::from_millis(250);
const MAX_REPLICA_POLLS: usize = 40;

/// Returns the id of the new key, or what went wrong.
pub(crate) async fn create(
    caller: &Caller,
    now: &Now,
    primary: &Region,
    form: &Form,
) -> Result<String, String> {
    let ticked: Result<Vec<Region>, _> = form.all("Replica").map(str::parse).collect();
    let ticked = ticked.map_err(|error| error.to_string())?;
    let replicas = Vec::from_iter(ticked.iter().filter(|region| *region != primary));
    let regions = [&[primary], replicas.as_slice()].concat();
    let alias = form
        .get("Alias")
        .map(|name| format!("alias/{}", name.strip_prefix("alias/").unwrap_or(name)));
    let checked = check(caller, now, &regions, alias.as_deref()).await;
    checked.map_err(|why| format!("No key was created: {why}"))?;

    let (usage, spec) = form
        .get("Kind")
        .and_then(|kind| kind.split_once(' '))
        .unzip();
    let description = form.all("Description").next().unwrap_or_default();
    let input = json!({
        "KeyUsage": usage, "KeySpec": spec, "MultiRegion": !ticked.is_empty(),
        "Description": description,
    });
    let created = caller
        .kms(primary, "CreateKey", input)
        .await
        .and_then(key_metadata);
    let id = created.map_err(|refusal| refusal.outcome())?.key_id;
    let mut done = vec![format!("created the key {id} in {primary}")];
    let mut finish = |step: String, result: Result<Value, Refusal>| {
        let report = |it: Refusal| {
            format!(
                "Done: {}.\nNot {step}, nor any later step: {}",
                done.join("; "),
                it.outcome()
            )
        };
        result.map_err(report)?;
        done.push(step);
        Ok::<_, String>(())
    };
    for region in replicas {
        let input =
            json!({ "KeyId": id, "ReplicaRegion": region.as_str(), "Description": description });
        finish(
            format!("replicated to {region}"),
            caller.kms(primary, "ReplicateKey", input).await,
        )?;
    }
    if let Some(alias) = &alias {
        for region in regions {
            finish(
                format!("named {alias} in {region}"),
                name(caller, region, &id, alias).await,
            )?;
        }
    }
    Ok(id)
}

async fn check(
    caller: &Caller,
    now: &Now,
    regions: &[&Region],
    alias: Option<&str>,
) -> Result<(), String> {
    if let Some(region) = regions
        .iter()
        .find(|region| now.lost.contains_key(**region))
    {
        return Err(format!("{region} is unavailable"));
    }
    if regions.len() > 1
        && let Some(obstacle) = regions.iter().find_map(|it| now.view.shared_obstacle(it))
    {
        return Err(obstacle.trim_end_matches('.').to_owned());
    }
    let Some(alias) = alias else { return Ok(()) };
    if alias
        .parse::<AliasName>()
        .map_err(|error| error.to_string())?
        .is_reserved()
    {
        return Err("aliases that begin with `aws/` are reserved".into());
    }
    for region in regions {
        match caller
            .kms(region, "DescribeKey", json!({ "KeyId": alias }))
            .await
        {
            Err(refusal) if refusal.code == "NotFoundException" => {}
            Err(refusal) => {
                return Err(format!(
                    "{alias} could not be checked in {region}: {refusal}"
                ));
            }
            Ok(_) => return Err(format!("{alias} exists in {region}")),
        }
    }
    Ok(())
}

/// Names a key in a Region that may not have it yet.
pub(crate) async fn name(
    caller: &Caller,
    region: &Region,
    key: &str,
    alias: &str,
) -> Result<Value, Refusal> {
    for _ in 0..MAX_REPLICA_POLLS {
        let described = caller
            .kms(region, "DescribeKey", json!({ "KeyId": key }))
            .await;
        match described.and_then(key_metadata) {
            Ok(metadata) if metadata.key_state == "Creating" => {}
            Err(refusal) if refusal.code == "NotFoundException" => {}
            _ => break,
        }
        tokio::time::sleep(REPLICA_POLL).await;
    }
    let input = json!({ "AliasName": alias, "TargetKeyId": key });
    caller.kms(region, "CreateAlias", input).await
}
