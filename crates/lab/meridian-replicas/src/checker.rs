//! Repeats a request in a survivor, and has a refusal explained.

use kms_admin::{access_model, operator::Operator};
use kms_client::CallError;
use kms_failover::{
    Cause, RefusedRequest,
    deployment::Deployment,
    explain,
    outage::{Obstacle, ObstacleKind},
};
use kms_types::{KeyId, Region};
use meridian_local::key_use::{CallerId, KeyRequest, KeyUse, encrypts};
use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use crate::{
    RegionAccess,
    request::{Response, decryption, without_alias},
};

/// A runbook may change a survivor while its refusals are explained.
const MAX_SURVIVOR_AGE: Duration = Duration::from_secs(1);

/// Keeps each Region's keys and policies as they were last read, so that a refusal can be compared
/// with a Region that is lost by then.
pub struct ReplicaChecker {
    operator: Operator,
    deployment: Deployment,
    read_at: BTreeMap<Region, Instant>,
}

impl ReplicaChecker {
    /// Returns one that has read nothing yet.
    pub fn new(operator: Operator) -> Self {
        Self {
            operator,
            deployment: Deployment::default(),
            read_at: BTreeMap::new(),
        }
    }

    /// Reads a Region, unless that was done within `max_age`. Returns `false` if it cannot be read;
    /// refusals are then explained by what was read before, or only by their error codes.
    pub async fn read(&mut self, access: &RegionAccess, max_age: Duration) -> bool {
        if self
            .read_at
            .get(&access.region)
            .is_some_and(|at| at.elapsed() < max_age)
        {
            return true;
        }
        let Ok(mut node) = self.operator.connect(&access.admin_address).await else {
            return false;
        };
        let Ok(model) = access_model::read(&mut node).await else {
            return false;
        };
        self.deployment.0.insert(access.region.clone(), model);
        self.read_at.insert(access.region.clone(), Instant::now());
        true
    }

    fn has_key(&self, region: &Region, key: KeyId) -> bool {
        self.deployment
            .0
            .get(region)
            .is_some_and(|model| model.holds(key))
    }

    /// Returns what keeps `callers` from decrypting the use's ciphertext in `survivor`.
    pub async fn check_ciphertext(
        &mut self,
        survivor: &RegionAccess,
        used: &KeyUse,
        callers: &[CallerId],
    ) -> Result<Vec<Obstacle>, CallError> {
        self.check(survivor, used, &decryption(used), callers).await
    }

    /// Returns what keeps `callers` from repeating the use's own request in `survivor`.
    pub async fn check_request(
        &mut self,
        survivor: &RegionAccess,
        used: &KeyUse,
        callers: &[CallerId],
    ) -> Result<Vec<Obstacle>, CallError> {
        self.check(survivor, used, &used.request, callers).await
    }

    async fn check(
        &mut self,
        survivor: &RegionAccess,
        used: &KeyUse,
        request: &KeyRequest,
        callers: &[CallerId],
    ) -> Result<Vec<Obstacle>, CallError> {
        let home = &used.key.region;
        let id = used.key.key;
        let region = &survivor.region;
        if region != home && !id.is_multi_region() {
            let detail = format!("key {id} exists only in {home}");
            return Ok(vec![Obstacle::new(Cause::SingleRegionKey, detail)]);
        }
        let by_arn = without_alias(request, &used.key);
        let operation = request.operation.as_str();
        let mut found = match survivor.send(request, callers).await {
            // Another key would also sign or verify, but not with the same result.
            Ok(Response::Served { caller, .. })
                if by_arn.is_some() && operation != "Decrypt" && !encrypts(operation) =>
            {
                let mut found = self.explain(survivor, home, caller, request).await?;
                found.retain(|obstacle| obstacle.kind == ObstacleKind::AliasMissing);
                found
            }
            Ok(Response::Served { .. }) => Vec::new(),
            Ok(Response::Refused { code, caller }) => {
                let mut found = self.explain(survivor, home, caller, request).await?;
                found.extend(Obstacle::of_error(&code).filter(|_| found.is_empty()));
                for obstacle in &mut found {
                    if !obstacle.is_missing_key() && obstacle.cause != Some(Cause::Alias) {
                        obstacle.detail = format!(
                            "{operation} in {region} fails with {code}: {}",
                            obstacle.detail
                        );
                    }
                }
                found
            }
            // Without a replica it does not matter that the caller's session has ended.
            Err(error)
                if !error.is_retryable()
                    && self.read(survivor, MAX_SURVIVOR_AGE).await
                    && !self.has_key(region, id) =>
            {
                return Ok(vec![Obstacle::new(
                    Cause::NoReplica,
                    format!("key {id} has no replica in {region}"),
                )]);
            }
            Err(error) => return Err(error),
        };
        if let Some(by_arn) = by_arn.filter(|_| !found.is_empty())
            && survivor.serves(&by_arn, callers).await?
        {
            found
                .iter_mut()
                .for_each(|obstacle| obstacle.is_only_with_alias = true);
        }
        Ok(found)
    }

    /// Returns each cause for which `survivor` refuses a request that `lost` would serve.
    pub async fn explain(
        &mut self,
        survivor: &RegionAccess,
        lost: &Region,
        caller: &CallerId,
        request: &KeyRequest,
    ) -> Result<Vec<Obstacle>, CallError> {
        let caller = match survivor.caller_arn(caller).await {
            Err(error) if error.is_retryable() => return Err(error),
            arn => arn.ok().flatten(),
        };
        let is_read = self.read(survivor, MAX_SURVIVOR_AGE).await;
        let Some(caller) = caller.filter(|_| is_read) else {
            return Ok(Vec::new());
        };
        let refused = RefusedRequest {
            caller: &caller,
            operation: &request.operation,
            parameters: &request.parameters,
            ciphertext_key: request.ciphertext_key(),
        };
        let explained = explain(&self.deployment, lost, &survivor.region, &refused);
        let facts = explained
            .into_iter()
            .map(|obstacle| (obstacle.cause, obstacle.fact));
        Ok(distinct_obstacles(facts))
    }
}

/// Keeps the first fact of each cause.
fn distinct_obstacles(facts: impl IntoIterator<Item = (Cause, String)>) -> Vec<Obstacle> {
    let mut found: Vec<Obstacle> = Vec::new();
    for (cause, fact) in facts {
        // Whatever else a replica would lack is speculation until there is one.
        if !found
            .iter()
            .any(|known| known.cause == Some(cause) || known.is_missing_key())
        {
            let is_about_key = matches!(
                cause,
                Cause::SingleRegionKey | Cause::NoReplica | Cause::KeyState
            );
            let prefix = if is_about_key { "key " } else { "" };
            found.push(Obstacle::new(cause, format!("{prefix}{fact}")));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_is_reported_once_and_none_after_a_missing_key() {
        use Cause::{Alias, Grant, KeyState, NoReplica, SingleRegionKey};
        for (causes, expected) in [
            ([Grant, Alias, Grant], &["a", "b"][..]),
            ([KeyState, Grant, Alias], &["key a", "b", "c"]),
            ([Alias, NoReplica, Grant], &["a", "key b"]),
            ([SingleRegionKey, Alias, Grant], &["key a"]),
        ] {
            let found =
                distinct_obstacles(causes.into_iter().zip(["a", "b", "c"].map(String::from)));
            let details = Vec::from_iter(found.into_iter().map(|obstacle| obstacle.detail));
            assert_eq!(details, expected, "{causes:?}");
        }
    }
}
