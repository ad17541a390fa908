//! Checks that a caller could use its keys in another Region: the key has a replica there, with the
//! same alias, and a policy or grant that allows the caller.

use kms_admin::operator::Operator;
use kms_client::CallError;
use kms_failover::Cause;
use kms_failover::outage::{Obstacle, ObstacleKind};
use kms_types::Region;
use meridian_local::{
    key_use::{CallerId, KeyUse},
    operator::LocalOperator,
};
use meridian_replicas::{Decryption, RegionAccess, ReplicaChecker};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    cluster::TestCluster,
    error::Error,
    keys::{Key, Keys},
    trace::Call,
    weakness::{Observation, Weakness},
};

/// How many ciphertexts with different contexts are tried for one key, name and caller.
const MAX_SAMPLES: usize = 50;

/// Which requests are sent to a replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Repeat {
    /// Decrypt, with the ciphertext of each call.
    Decryption,
    /// That, and each call itself.
    Everything,
}

pub(crate) struct Replicas<'a> {
    keys: &'a Keys,
    regions: BTreeMap<Region, RegionAccess>,
    checker: ReplicaChecker,
}

impl<'a> Replicas<'a> {
    pub(crate) fn new(keys: &'a Keys, cluster: &TestCluster) -> Result<Self, Error> {
        let regions = cluster.plan.data_regions().filter_map(|region| {
            let mut access = RegionAccess::of_node(&region.name, region.nodes.first()?)?;
            // The gateway also knows the placeholder credentials of emulators.
            access.endpoint = keys.0.clone();
            Some((region.name.clone(), access))
        });
        Ok(Self {
            keys,
            regions: regions.collect(),
            checker: ReplicaChecker::new(Operator::of_cluster(&cluster.dir)?),
        })
    }

    /// Returns the weaknesses of the keys that `calls` have used successfully.
    pub(crate) async fn check(
        &mut self,
        calls: &[&Call],
        repeat: Repeat,
    ) -> Result<Vec<Observation>, CallError> {
        let mut found: Vec<Observation> = Vec::new();
        for samples in samples(calls) {
            let Some(arn) = samples.first().and_then(|call| call.key.as_ref()) else {
                continue;
            };
            let Some(key) = self.keys.describe(arn).await? else {
                continue;
            };
            // One finding for each cause, with the first call that shows it.
            let mut causes = Vec::new();
            for call in samples {
                for problem in self.problems(&key, call, repeat).await? {
                    if !causes.contains(&(problem.weakness, problem.cause)) {
                        causes.push((problem.weakness, problem.cause));
                        found.push(problem);
                    }
                }
            }
        }
        Ok(found)
    }

    /// Returns nothing if one replica serves the call, and otherwise what each replica lacks.
    async fn problems(
        &mut self,
        key: &Key,
        call: &Call,
        repeat: Repeat,
    ) -> Result<Vec<Observation>, CallError> {
        let id = key.arn.key;
        if !key.is_multi_region() {
            let detail = format!("key {id} exists only in {}", key.arn.region);
            return Ok(vec![observation(
                call,
                Obstacle::new(Cause::SingleRegionKey, detail),
            )]);
        }
        let used = key_use(key, call);
        let mut all = Vec::new();
        for replica in key.copies().iter().filter(|copy| **copy != key.arn) {
            let found = self
                .problems_in(&replica.region, &used, call, repeat)
                .await?;
            if found.is_empty() {
                return Ok(found);
            }
            all.extend(found);
        }
        if all.is_empty() {
            all.push(observation(
                call,
                Obstacle::new(Cause::NoReplica, format!("key {id} has no replica")),
            ));
        }
        Ok(all)
    }

    async fn problems_in(
        &mut self,
        region: &Region,
        used: &KeyUse,
        call: &Call,
        repeat: Repeat,
    ) -> Result<Vec<Observation>, CallError> {
        let access = |region: &Region| {
            self.regions
                .get(region)
                .ok_or_else(|| CallError::no_region(&call.operation))
        };
        let home = access(&used.key.region)?;
        let replica = access(region)?;
        let callers = std::slice::from_ref(&used.caller);
        self.checker.read(home, Duration::MAX).await;
        let mut found = Vec::new();
        if used.ciphertext.is_some() {
            let mut obstacles = self
                .checker
                .check_ciphertext(replica, used, callers)
                .await?;
            // A caller that may only encrypt is denied at home too.
            if obstacles.iter().any(|obstacle| obstacle.kind.is_denial())
                && matches!(home.decrypt(used, callers).await?, Decryption::Refused(_))
            {
                obstacles.retain(|obstacle| !obstacle.kind.is_denial());
            }
            found.extend(
                obstacles
                    .into_iter()
                    .map(|obstacle| observation(call, obstacle)),
            );
        }
        if repeat == Repeat::Everything && call.operation != "Decrypt" {
            let obstacles = self.checker.check_request(replica, used, callers).await?;
            let is_comparable =
                !obstacles.is_empty() && home.serves(&used.request, callers).await?;
            for obstacle in obstacles
                .into_iter()
                .filter(|obstacle| is_comparable || !obstacle.kind.is_denial())
            {
                // Earlier releases tried only Decrypt, and so took this for a lack of failover.
                let was_unnoticed =
                    !obstacle.is_missing_key() && obstacle.kind != ObstacleKind::AliasMissing;
                let mut problem = observation(call, obstacle);
                problem
                    .formerly
                    .extend(was_unnoticed.then_some((Weakness::NoFailover, None)));
                found.push(problem);
            }
        }
        Ok(found)
    }
}

/// Returns calls with different contexts or operations, for each key, name and caller.
fn samples<'c>(calls: &[&'c Call]) -> Vec<Vec<&'c Call>> {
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
    let mut groups: BTreeMap<_, Vec<&Call>> = BTreeMap::new();
    for call in calls
        .iter()
        .filter(|call| call.uses_key() && !has_own_copy(call))
    {
        let samples = groups
            .entry((&call.key, call.alias(), &call.caller))
            .or_default();
        let alike = samples
            .iter()
            .filter(|known| known.operation == call.operation);
        if alike.clone().count() < MAX_SAMPLES
            && alike.clone().all(|known| known.context != call.context)
        {
            samples.push(call);
        }
    }
    groups.into_values().collect()
}

fn key_use(key: &Key, call: &Call) -> KeyUse {
    KeyUse {
        key: key.arn.clone(),
        alias: call.alias().map(str::to_owned),
        caller: CallerId {
            access_key_id: call.caller.clone(),
            session_token: call.session_token.clone(),
        },
        ciphertext: call.ciphertext.clone(),
        is_presented: !call.encrypts(),
        is_decrypted: call.operation == "Decrypt",
        context: call.context.clone(),
        algorithm: call.algorithm.clone(),
        key_name: call.key_name.clone(),
        request: call.repeatable.clone(),
        fingerprint: None,
    }
}

fn observation(call: &Call, obstacle: Obstacle) -> Observation {
    let weakness = match obstacle.kind {
        ObstacleKind::SingleRegionKey => Weakness::SingleRegionKey,
        ObstacleKind::NoReplica => Weakness::NoReplica,
        ObstacleKind::AliasMissing => Weakness::AliasMissing,
        ObstacleKind::GrantMissing => Weakness::GrantMissing,
        ObstacleKind::PolicyMissing => Weakness::PolicyMissing,
    };
    // Earlier releases chose between these two by the number of grants.
    let denials =
        [Weakness::GrantMissing, Weakness::PolicyMissing].map(|name| (name, Some(call.clone())));
    Observation {
        cause: obstacle.cause,
        formerly: denials
            .into_iter()
            .filter(|_| obstacle.kind.is_denial())
            .collect(),
        ..weakness.at(Some(call), obstacle.detail)
    }
}
