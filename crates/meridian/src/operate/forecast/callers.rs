//! Adds to a forecast what replicas lack, the recent callers that would fail, and the fixes.

use futures::future::join_all;
use kms_admin::{AdminClient, access_model};
use kms_failover::risk::{
    callers::CallerCheck,
    facts::{DeploymentFacts, KeyCondition},
};
use kms_failover::{
    callers::{self, Sessions},
    deployment::Deployment,
    grouping::Request,
    tested::Tested,
    traffic::Call,
};
use kms_os::span::Span;
use kms_types::{GrantOperation, Region, Timestamp};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use super::{ForecastArgs, Forecasts};
use crate::operate::{
    audit::{RequestReader, Selection},
    patience::patiently,
    target::Target,
};

const DAY_MS: u64 = 86_400_000;
/// Each query carries them, and must fit into one message.
const MAX_TESTED_BYTES: usize = 3 << 20;

/// The time whose requests are replayed.
#[derive(Serialize)]
pub(super) struct Period {
    /// For example "the last day".
    #[serde(skip)]
    pub(super) words: String,
    seconds: u64,
    from: Option<String>,
    until: Option<String>,
}

/// What the replay has covered.
pub(super) struct Replayed {
    pub(super) period: Period,
    /// The Regions of which more requests may have been left out than the operator accepts.
    pub(super) lacking_callers: Vec<Region>,
    /// The replicas that could not be compared.
    pub(super) not_compared: Option<String>,
}

/// Completes each of `forecasts`. `nodes` has one of each Region that serves, and `diff_command`
/// gives the fix for a difference that only a person can judge.
pub(super) async fn replay(
    target: &Target,
    args: &ForecastArgs,
    facts: &DeploymentFacts,
    nodes: BTreeMap<Region, AdminClient>,
    forecasts: &mut Forecasts,
    diff_command: impl Fn(&Region) -> String,
) -> Replayed {
    let length = args.since;
    let mut result = Replayed {
        period: Period {
            words: match length.as_ms() {
                DAY_MS => "the last day".into(),
                _ => format!("the last {length}"),
            },
            seconds: length.as_ms() / 1_000,
            from: None,
            until: None,
        },
        lacking_callers: Vec::new(),
        not_compared: None,
    };
    let forecasts = forecasts.iter_mut();
    let forecasts = Vec::from_iter(forecasts.filter(|(lost, _)| facts.directory.is_data(lost)));
    if forecasts.is_empty() {
        return result;
    }
    let deployment = patiently(read_models(facts, nodes), "Reading keys and policies.").await;
    let tested = deployment
        .as_ref()
        .map(Deployment::tested)
        .unwrap_or_default();
    let mut reader = match &deployment {
        Ok(_) => open_logs(target, length, &tested).await,
        Err(why) => Err(why.clone()),
    };
    let mut starts = Vec::new();
    let mut session_gaps = BTreeSet::new();
    if let (Ok(deployment), Ok(reader)) = (&deployment, &mut reader) {
        let (from_s, until_s) = reader.period_s();
        result.period.from = Some(date(from_s));
        result.period.until = Some(date(until_s));
        for region in deployment.0.keys() {
            let mut log = reader.read(region, Selection::Sessions).await;
            session_gaps.append(&mut log.gaps);
            starts.extend(log.groups.into_iter().map(|(request, _)| request));
        }
    }
    if starts.contains(&Request::BeyondLimit) {
        session_gaps.insert("there are too many kinds of session; shorten --since".into());
    }
    let sessions = Sessions::started_by(starts.iter());
    let mut not_compared = BTreeMap::new();
    for (lost, forecast) in forecasts {
        let mut check = CallerCheck::default();
        let deployment = match &deployment {
            Ok(deployment) if deployment.0.contains_key(lost) => deployment,
            other => {
                let silence = format!("{lost} does not respond");
                check
                    .gaps
                    .push(other.as_ref().err().cloned().unwrap_or(silence));
                forecast.callers = Some(check);
                result.lacking_callers.push(lost.clone());
                continue;
            }
        };
        not_compared.extend(forecast.add_replica_gaps(deployment, lost, &diff_command(lost)));
        let mut requests = Vec::new();
        match &mut reader {
            Ok(reader) => {
                let mut log = reader.read(lost, Selection::All).await;
                if log.groups.iter().any(|(request, _)| request.is_by_role()) {
                    log.gaps.extend(session_gaps.iter().cloned());
                }
                check.gaps = log.gaps.into_iter().collect();
                check.log_begins = log.log_begins_s.map(date);
                requests = log.groups;
                requests.retain(|(request, _)| !describes_retired_key(request, facts));
            }
            Err(why) => check.gaps.push(why.clone()),
        }
        let replayed =
            callers::forecast(deployment, lost, &requests, &sessions, &forecast.wanted());
        if !check.gaps.is_empty() || replayed.counts.unjudged_percent() > args.allow_unjudged {
            result.lacking_callers.push(lost.clone());
        }
        forecast.add_callers(lost, replayed, &result.period.words, check);
    }
    let example = not_compared.first_key_value().map(|(key, why)| {
        format!(
            "the aliases and permissions of {} keys, such as {key}: {why}",
            not_compared.len()
        )
    });
    result.not_compared = example.or(deployment
        .err()
        .map(|why| format!("aliases and permissions: {why}")));
    result
}

/// DescribeKey still succeeds on a key that is pending deletion, but no caller can depend on it.
fn describes_retired_key(request: &Request, facts: &DeploymentFacts) -> bool {
    let is_retired = |call: &Call| {
        let region = facts.regions.get(&call.key.region);
        let key = region.and_then(|region| region.keys.get(&call.key.key));
        call.operation == GrantOperation::DescribeKey
            // An alias may name another key by now.
            && call.key_id.as_ref().is_none_or(|id| !id.contains("alias/"))
            && key.is_some_and(|key| key.condition == KeyCondition::PendingDeletion)
    };
    matches!(request, Request::Key { calls, .. } if calls.iter().all(is_retired))
}

async fn open_logs<'a>(
    target: &Target,
    length: Span,
    tested: &'a Tested,
) -> Result<RequestReader<'a>, String> {
    if serde_json::to_vec(tested).is_ok_and(|json| json.len() > MAX_TESTED_BYTES) {
        let limit_mib = MAX_TESTED_BYTES >> 20;
        return Err(format!(
            "the values in the conditions of policies and grants exceed {limit_mib} MiB"
        ));
    }
    let opened = RequestReader::open(target, length, tested).await;
    opened.map_err(|error| format!("the audit logs cannot be read: {}", error.explain()))
}

/// Fails unless every data Region that serves has reported: any of them may be the one that works.
async fn read_models(
    facts: &DeploymentFacts,
    mut nodes: BTreeMap<Region, AdminClient>,
) -> Result<Deployment, String> {
    let regions = facts
        .regions
        .keys()
        .filter(|region| facts.directory.is_data(region));
    let reads = regions.map(|region| {
        let node = nodes.remove(region);
        async move {
            let mut node = node.ok_or_else(|| format!("no node of {region} can be reached"))?;
            let model = access_model::read(&mut node).await;
            let model = model
                .map_err(|error| format!("the policies of {region} cannot be read: {error}"))?;
            Ok((region.clone(), model))
        }
    });
    join_all(reads)
        .await
        .into_iter()
        .collect::<Result<_, String>>()
        .map(Deployment)
}

fn date(time_s: u32) -> String {
    Timestamp::from_millis(u64::from(time_s) * 1_000).to_rfc3339()
}
