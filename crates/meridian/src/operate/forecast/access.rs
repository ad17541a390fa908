//! Adds to a forecast the aliases and permissions that replicas lack.

use futures::StreamExt;
use kms_admin::access::Access;
use kms_client::{AwsEnvironment, sweep::visit};
use kms_failover::Cause;
use kms_failover::risk::{
    facts::{DeploymentFacts, KeyCondition},
    forecast::{Forecast, Risk},
};
use kms_types::{AccountId, KeyArn, KeyId};
use meridian_drift::{AccessGap, ReplicaComparer, ReplicaGap};
use meridian_local::layout::Cluster;
use shell_words::quote;
use std::collections::{BTreeMap, BTreeSet};

use super::{ForecastArgs, Forecasts};
use crate::operate::{
    key_target::{api_bundle, local_root},
    target::Target,
};

/// A default profile is often one for AWS, so it is used only if the operator names it.
const CREDENTIAL_VARIABLES: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_PROFILE",
    "AWS_SHARED_CREDENTIALS_FILE",
];

/// What has not been compared.
#[derive(Default)]
pub(super) struct NotCompared {
    /// The owners of keys for which there are no credentials.
    pub(super) skipped: Vec<String>,
    pub(super) failed: Vec<String>,
}

/// How the API is reached. The printed commands must reach it in the same way.
struct ApiTarget<'a> {
    args: &'a ForecastArgs,
    facts: &'a DeploymentFacts,
    bundle: Option<String>,
}

pub(super) async fn compare(
    args: &ForecastArgs,
    deployment: &Target,
    access: &Access,
    facts: &DeploymentFacts,
    forecasts: &mut Forecasts,
) -> NotCompared {
    let keys = replicated_keys(facts, forecasts);
    if keys.is_empty() {
        return NotCompared::default();
    }
    let Some(environment) = environment(args, deployment) else {
        return NotCompared {
            skipped: vec!["replicas".into()],
            failed: Vec::new(),
        };
    };
    let folder = access.folder().filter(|_| args.endpoint.is_empty());
    let target = ApiTarget {
        args,
        facts,
        bundle: folder.and_then(|it| api_bundle(it, &environment)),
    };
    let endpoints = facts
        .regions
        .keys()
        .map(|it| (Some(it.to_string()), target.url(it.as_str()).to_owned()));
    let environment = environment.with(target.bundle.iter().map(|it| ("AWS_CA_BUNDLE", it)));
    let comparer = ReplicaComparer::new(endpoints.collect(), args.profile.clone(), environment);

    let read = comparer.reader();
    let mut reads = visit("Keys compared", &keys, async |(key, copies)| {
        (*key, read(copies).await)
    });
    let mut errors = BTreeMap::new();
    let mut readable = BTreeSet::new();
    while let Some(((account, key), settings)) = reads.next().await {
        readable.extend(settings.values().any(Result::is_ok).then_some(account));
        for (lost, forecast) in forecasts
            .iter_mut()
            .filter(|it| settings.contains_key(it.0.as_str()))
        {
            for gap in ReplicaComparer::gaps(&key.to_string(), lost.as_str(), &settings) {
                match gap {
                    Ok(gap) => target.add(forecast, key, lost.as_str(), &gap),
                    Err(why) => errors.extend([((account, key), why)]),
                }
            }
        }
    }
    // No credential can read the key policies of two accounts, but a timeout proves nothing.
    let samples = BTreeMap::from_iter(keys.values().flatten().map(|it| (it.account, it)));
    let mut skipped = Vec::new();
    for (account, key) in samples {
        if !readable.is_empty() && !readable.contains(&account) && comparer.is_denied(key).await {
            errors.retain(|(owner, _), _| *owner != account);
            skipped.push(format!("account {account}"));
        }
    }
    let example = errors.first_key_value().map(|((_, key), why)| {
        format!(
            "the aliases and permissions of {} keys, such as {key}: {why}",
            errors.len()
        )
    });
    NotCompared {
        skipped,
        failed: Vec::from_iter(example),
    }
}

/// Returns the credentials that the operator has chosen, or else a local cluster's own.
fn environment(args: &ForecastArgs, deployment: &Target) -> Option<AwsEnvironment> {
    let own = AwsEnvironment::of_process();
    let is_chosen = args.profile.is_some()
        || !args.endpoint.is_empty()
        || CREDENTIAL_VARIABLES.iter().any(|it| own.get(it).is_some());
    match deployment {
        _ if is_chosen => Some(own),
        Target::Local(dir) => {
            let dir = dir.data_dir().ok()?;
            let root = local_root(&dir, &Cluster::open(&dir).ok()?).ok()?;
            Some(root.with([("AWS_CA_BUNDLE", dir.api_ca().display().to_string())]))
        }
        Target::Operator(_) | Target::Node(..) => None,
    }
}

/// Returns the usable copies of the keys to which clients could fail over.
fn replicated_keys(
    facts: &DeploymentFacts,
    forecasts: &Forecasts,
) -> BTreeMap<(AccountId, KeyId), Vec<KeyArn>> {
    let mut keys: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (region, own) in facts
        .regions
        .iter()
        .filter(|it| !facts.unchecked.contains_key(it.0))
    {
        for (&key, copy) in own
            .keys
            .iter()
            .filter(|it| it.1.condition == KeyCondition::Usable)
        {
            keys.entry((copy.account, key)).or_default().push(KeyArn {
                region: region.clone(),
                account: copy.account,
                key,
            });
        }
    }
    keys.retain(|_, copies| {
        copies.len() > 1 && copies.iter().any(|it| forecasts.contains_key(&it.region))
    });
    keys
}

impl ApiTarget<'_> {
    fn url(&self, region: &str) -> &str {
        let named = self
            .args
            .endpoint
            .iter()
            .filter(|it| it.0.iter().all(|it| it.eq_ignore_ascii_case(region)));
        let named = named.max_by_key(|it| it.0.is_some()).map(|it| &it.1);
        let own = self.facts.regions.iter().find(|it| it.0.as_str() == region);
        named.or(own.map(|it| &it.1.api_url)).map_or("", |it| it)
    }

    fn add(&self, forecast: &mut Forecast, key: KeyId, from: &str, found: &ReplicaGap) {
        let to = found.region.as_str();
        let access = |what: &str| (Risk::AccessDiffers, format!("lacks {what}"));
        let tags = |what: &str| (Risk::TagsDiffer, format!("{what}, which policies may test"));
        let (kind, what) = match &found.gap {
            AccessGap::Alias(name) => access(name),
            AccessGap::AliasTarget(name) => access(&format!("{name}, which points to another key")),
            AccessGap::Grant => access("a grant"),
            AccessGap::Permission => access("permissions of the key policy"),
            AccessGap::Tag => tags("lacks a tag"),
            AccessGap::TagValue => tags("has another value for a tag"),
            AccessGap::ExtraTag => tags("has an additional tag"),
        };
        let mut words = Vec::from_iter(
            self.bundle
                .iter()
                .map(|it| format!("AWS_CA_BUNDLE={}", quote(it))),
        );
        words.push(match found.is_safe_to_sync {
            true => format!("meridian key sync KEY --from {from} --to {to}"),
            false => format!("meridian key diff KEY --from {from}"),
        });
        // `key diff` reads every Region of the key.
        let holders = self
            .facts
            .regions
            .iter()
            .filter(|it| it.1.keys.contains_key(&key));
        let regions = match found.is_safe_to_sync {
            true => vec![from, to],
            false => holders
                .map(|it| it.0.as_str())
                .filter(|it| !self.url(it).is_empty())
                .collect(),
        };
        words.extend(
            regions
                .iter()
                .map(|it| format!("--endpoint {it}={}", quote(self.url(it)))),
        );
        words.extend(
            self.args
                .profile
                .iter()
                .map(|it| format!("--profile {}", quote(it))),
        );
        if !found.is_safe_to_sync {
            words.push("# then decide which Region is right".into());
        } else if found.gap == AccessGap::Permission {
            words.push("# if the policy tests its Region, edit it instead".into());
        }
        let cause = match found.gap {
            AccessGap::Alias(_) | AccessGap::AliasTarget(_) => Cause::Alias,
            AccessGap::Grant => Cause::Grant,
            AccessGap::Permission | AccessGap::Tag | AccessGap::TagValue | AccessGap::ExtraTag => {
                Cause::KeyPolicy
            }
        };
        forecast.add_caused(
            kind,
            Some(cause),
            format!("the replica in {to} {what}"),
            words.join(" "),
            Some(key),
        );
    }
}
