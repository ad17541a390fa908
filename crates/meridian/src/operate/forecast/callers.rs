//! Adds to a forecast the recent callers that would fail.

use futures::future::join_all;
use kms_admin::{AdminClient, access_model};
use kms_failover::risk::{callers::CallerCheck, facts::DeploymentFacts};
use kms_failover::{
    callers::{self, Sessions},
    deployment::Deployment,
    grouping::Request,
};
use kms_os::span::Span;
use kms_types::{Region, Timestamp};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use super::Forecasts;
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

/// Replays the requests of each Region in `forecasts`. `nodes` has one of each Region that serves.
/// Also returns whether a request may have been left out.
pub(super) async fn replay(
    target: &Target,
    length: Span,
    facts: &DeploymentFacts,
    nodes: BTreeMap<Region, AdminClient>,
    forecasts: &mut Forecasts,
) -> (Period, bool) {
    let mut period = Period {
        words: match length.as_ms() {
            DAY_MS => "the last day".into(),
            _ => format!("the last {length}"),
        },
        seconds: length.as_ms() / 1_000,
        from: None,
        until: None,
    };
    let mut forecasts = Vec::from_iter(
        forecasts
            .iter_mut()
            .filter(|(lost, _)| facts.directory.is_data(lost)),
    );
    if forecasts.is_empty() {
        return (period, false);
    }
    let deployment = patiently(read_models(facts, nodes), "Reading keys and policies.").await;
    let tested = deployment
        .as_ref()
        .map(Deployment::tested)
        .unwrap_or_default();
    let is_too_large = serde_json::to_vec(&tested).is_ok_and(|json| json.len() > MAX_TESTED_BYTES);
    let opened = match deployment {
        Ok(_) if is_too_large => Err(format!(
            "the values in the conditions of policies and grants exceed {} MiB",
            MAX_TESTED_BYTES >> 20
        )),
        Ok(deployment) => match RequestReader::open(target, length, &tested).await {
            Ok(reader) => Ok((deployment, reader)),
            Err(error) => Err(format!(
                "the audit logs cannot be read: {}",
                error.explain()
            )),
        },
        Err(why) => Err(why),
    };
    let not_checked = |why: String| {
        Some(CallerCheck {
            gaps: vec![why],
            ..CallerCheck::default()
        })
    };
    let (deployment, mut reader) = match opened {
        Ok(opened) => opened,
        Err(why) => {
            forecasts
                .iter_mut()
                .for_each(|(_, forecast)| forecast.callers = not_checked(why.clone()));
            return (period, true);
        }
    };
    let (from_s, until_s) = reader.period_s();
    period.from = Some(date(from_s));
    period.until = Some(date(until_s));
    let mut starts = Vec::new();
    let mut session_gaps = BTreeSet::new();
    for region in deployment.0.keys() {
        let mut log = reader.read(region, Selection::Sessions).await;
        session_gaps.append(&mut log.gaps);
        starts.extend(log.groups.into_iter().map(|(request, _)| request));
    }
    if starts.contains(&Request::BeyondLimit) {
        session_gaps.insert("there are too many kinds of session; shorten --since".into());
    }
    let sessions = Sessions::started_by(starts.iter());
    let mut is_partial = false;
    for (lost, forecast) in forecasts {
        if !deployment.0.contains_key(lost) {
            is_partial = true;
            forecast.callers = not_checked(format!("{lost} does not respond"));
            continue;
        }
        let mut log = reader.read(lost, Selection::All).await;
        if log.groups.iter().any(|(request, _)| request.is_by_role()) {
            log.gaps.extend(session_gaps.iter().cloned());
        }
        let replayed = callers::forecast(&deployment, lost, &log.groups, &sessions);
        is_partial |= !log.gaps.is_empty() || replayed.counts.not_judged > 0;
        let check = CallerCheck {
            gaps: log.gaps.iter().cloned().collect(),
            log_begins: log.log_begins_s.map(date),
            ..CallerCheck::default()
        };
        forecast.add_callers(lost, replayed, &period.words, check);
    }
    (period, is_partial)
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
