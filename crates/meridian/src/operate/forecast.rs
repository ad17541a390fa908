//! `meridian status --if-lost`, and the same forecast after commands that change it.

mod callers;
mod text;

use clap::{Args, ValueEnum};
use futures::future::join_all;
use kms_admin::{AdminClient, AdminError, OperatorError, access::Access};
use kms_client::AwsEnvironment;
use kms_failover::risk::{
    facts::DeploymentFacts,
    forecast::{Forecast, if_lost},
};
use kms_os::{
    error::explain,
    say, say_err,
    span::Span,
    table::escape_text,
    verdict::{Checks, Verdict},
};
use kms_procedures::{
    facts::{read, read_page},
    serving,
};
use kms_types::Region;
use meridian_drift::RegionEndpoints;
use serde_json::json;
use shell_words::quote;
use std::{collections::BTreeMap, time::Duration};

use super::target::{Target, api_bundle};
use crate::failure::Failure;

/// The command has done its work by then, and a runbook waits for it.
const OUTLOOK_LIMIT: Duration = Duration::from_secs(10);

type Forecasts = BTreeMap<Region, Forecast>;

#[derive(Debug, Args)]
pub(crate) struct ForecastArgs {
    /// Predict what fails if this Region is lost, or each Region in turn. Changes nothing.
    #[arg(long, value_name = "REGION", conflicts_with = "region")]
    pub(super) if_lost: Option<Option<Region>>,
    /// The KMS endpoint of one Region, or of all, for a printed `meridian key diff`; may be
    /// repeated [default: the leaders' API addresses].
    #[arg(long, value_name = "[REGION=]URL", requires = "if_lost")]
    #[arg(value_parser = kms_client::read_endpoint)]
    endpoint: Vec<(Option<String>, String)>,
    /// The profile of the AWS configuration for a printed `meridian key diff`.
    #[arg(long, value_name = "NAME", requires = "if_lost")]
    profile: Option<String>,
    /// Replay the requests that the audit log has from this period, such as 12h or 30d.
    #[arg(long, value_name = "SPAN", default_value = "1d", requires = "if_lost")]
    since: Span,
    /// Pass even if up to this percentage of a Region's requests cannot be judged.
    #[arg(
        long,
        value_name = "PERCENT",
        default_value = "0",
        requires = "if_lost"
    )]
    #[arg(value_parser = meridian_twin::percentage)]
    allow_unjudged: f64,
    /// Pass although these could not be checked, and so may fail.
    #[arg(long, value_name = "CHECK,...", value_delimiter = ',')]
    #[arg(ignore_case = true, requires = "if_lost")]
    allow_unchecked: Vec<OptionalCheck>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OptionalCheck {
    /// Replicas whose permissions could not be compared.
    Access,
    /// Requests that could not be read or judged.
    Callers,
}

pub(super) async fn run(
    args: &ForecastArgs,
    target: &Target,
    access: &Access,
    as_json: bool,
) -> Result<(), Failure> {
    let (facts, nodes) = collect(access, None).await?;
    let voters = facts.directory.voters.keys();
    let named = args.if_lost.as_ref().and_then(Option::as_ref);
    let mut forecasts = forecast(
        &facts,
        voters
            .clone()
            .filter(|it| named.is_none_or(|named| named == *it)),
    );
    if forecasts.is_empty() {
        return Err(Failure::Description(format!(
            "--if-lost takes one of: {}",
            text::list(voters)
        )));
    }
    let diff = |lost: &Region| diff_command(args, access, &facts, lost);
    let replayed = callers::replay(target, args, &facts, nodes, &mut forecasts, diff).await;
    let callers::Replayed {
        period,
        mut lacking_callers,
        not_compared,
    } = replayed;
    let mut callers = forecasts.values().flat_map(|forecast| &forecast.callers);
    let unchecked = Vec::from_iter(unchecked(&facts));
    let failing = text::list(forecasts.iter().filter(|it| it.1.fails()).map(|it| it.0));
    let needs = |check| !args.allow_unchecked.contains(&check);
    lacking_callers.retain(|_| needs(OptionalCheck::Callers));
    let checks = Checks::default()
        .fail_if(
            !failing.is_empty(),
            format!("something fails with the loss of {failing}; check again after each fix"),
        )
        .skip_if(!unchecked.is_empty(), "not everything could be checked")
        .skip_if(
            not_compared.is_some() && needs(OptionalCheck::Access),
            "not all replicas were compared (--allow-unchecked access accepts that)",
        )
        .skip_if(
            !lacking_callers.is_empty(),
            "not all callers were checked (--allow-unchecked callers accepts that)",
        );
    let verdict = match checks.verdict() {
        Verdict::Failed => "fails",
        Verdict::Inconclusive => "unknown",
        Verdict::Passed => "survives",
    };
    let unchecked = Vec::from_iter(unchecked.into_iter().chain(not_compared.clone()));
    let answer = json!({
        "verdict": verdict,
        "if_lost": forecasts,
        "access_checked": not_compared.is_none(),
        "callers_checked": callers.all(|check| check.checked),
        "callers_period": period,
        "unchecked": unchecked,
    });
    say::answer(as_json, &answer, || {
        let regions = Vec::from_iter(facts.directory.voters.keys().map(Region::as_str));
        let printer = text::ForecastPrinter {
            regions: &regions,
            identity_home: facts.identity_home(),
            is_complete: unchecked.is_empty(),
            lacking_callers: &lacking_callers,
            period: &period.words,
        };
        for paragraph in printer.paragraphs(&forecasts) {
            say!("{paragraph}\n");
        }
        for what in &unchecked {
            say!("Could not check {}.", escape_text(what));
        }
    });
    Ok(checks.conclude()?)
}

/// Returns the command that shows how the replicas of a key differ from the one in `lost`.
fn diff_command(
    args: &ForecastArgs,
    access: &Access,
    facts: &DeploymentFacts,
    lost: &Region,
) -> String {
    let folder = access.folder().filter(|_| args.endpoint.is_empty());
    let bundle = folder.and_then(|it| api_bundle(it, &AwsEnvironment::of_process()));
    let mut words = Vec::from_iter(bundle.map(|it| format!("AWS_CA_BUNDLE={}", quote(&it))));
    words.push(format!("meridian key diff KEY --from {lost}"));
    for (region, own) in facts
        .regions
        .iter()
        .filter(|it| facts.directory.is_data(it.0))
    {
        let is_for = |name: &Option<String>| {
            name.iter()
                .all(|it| it.eq_ignore_ascii_case(region.as_str()))
        };
        let named = args.endpoint.iter().filter(|it| is_for(&it.0));
        let url = named
            .max_by_key(|it| it.0.is_some())
            .map_or(&own.api_url, |it| &it.1);
        words.extend((!url.is_empty()).then(|| format!("--endpoint {region}={}", quote(url))));
    }
    words.extend(
        args.profile
            .iter()
            .map(|it| format!("--profile {}", quote(it))),
    );
    words.join(" ") + " # then decide which Region is right"
}

/// The change that an outlook follows. A Region that it names is not contacted.
#[derive(Clone, Copy)]
pub(super) enum After<'a> {
    Promotion { lost: &'a Region },
    Removal(&'a Region),
    OtherChange,
}

/// Prints the risks that remain after a change. They go to standard error, because scripts search
/// the command's output for key ids.
pub(super) async fn print_outlook(access: Access, after: After<'_>) {
    let lost = match after {
        After::Promotion { lost } | After::Removal(lost) => Some(lost),
        After::OtherChange => None,
    };
    let access = lost.into_iter().fold(access, Access::without);
    let facts = match tokio::time::timeout(OUTLOOK_LIMIT, collect(&access, lost)).await {
        Ok(found) => found
            .map(|(facts, _)| facts)
            .map_err(|error| explain(&error)),
        Err(_) => Err("it takes too long".into()),
    };
    let facts = match facts {
        Ok(facts) => facts,
        Err(why) => return say_err!("Could not check the next loss: {}.", escape_text(&why)),
    };
    let next = forecast(&facts, facts.regions.keys());
    let unchecked = facts.unchecked.iter().filter(|it| Some(it.0) != lost);
    let lines = match after {
        After::Promotion { lost } => text::after_promotion(lost, &if_lost(&facts, lost), &next),
        After::Removal(_) | After::OtherChange => text::next_losses(&next),
    };
    lines.iter().for_each(|line| say_err!("{line}"));
    unchecked.for_each(|(region, why)| say_err!("Could not check {region}, {}.", escape_text(why)));
    say_err!(
        "`meridian status --if-lost` has the details of each loss, with callers, permissions and backups."
    );
}

/// Returns the KMS endpoint of one node in each data Region.
pub(super) async fn api_urls(access: &Access) -> Result<RegionEndpoints, OperatorError> {
    let mut regions = serving::regions(access).await?;
    regions.retain(|_, it| !it.is_witness);
    let urls = regions.into_iter().map(async |(region, mut serving)| {
        let url = match serving.nodes.first_mut() {
            Some(node) => read_page(node, None)
                .await
                .map_err(|error| format!("{error}; use --endpoint instead of --operator")),
            None => Err("none of its nodes serves; see `meridian status`".into()),
        };
        (region.to_string(), url.map(|facts| facts.api_url))
    });
    Ok(join_all(urls).await.into_iter().collect())
}

fn forecast<'a>(facts: &DeploymentFacts, lost: impl Iterator<Item = &'a Region>) -> Forecasts {
    lost.map(|it| (it.clone(), if_lost(facts, it))).collect()
}

fn unchecked(facts: &DeploymentFacts) -> impl Iterator<Item = String> {
    facts
        .unchecked
        .iter()
        .map(|(region, why)| format!("{region}, {why}"))
}

/// Also returns a node of each Region that serves.
async fn collect(
    access: &Access,
    lost: Option<&Region>,
) -> Result<(DeploymentFacts, BTreeMap<Region, AdminClient>), OperatorError> {
    let regions = serving::regions(access).await?;
    let reads = regions
        .iter()
        .flat_map(|(region, it)| Some((region, it.nodes.first()?.clone())));
    let nodes = reads
        .clone()
        .map(|(region, node)| (region.clone(), node))
        .collect();
    let mut reports = BTreeMap::new();
    let mut errors = BTreeMap::new();
    for (region, result) in
        join_all(reads.map(async |(region, node)| (region, read(node).await))).await
    {
        match result {
            Ok(facts) => reports.extend([(region.clone(), facts)]),
            Err(error) => errors.extend([(region, error)]),
        }
    }
    if reports.is_empty() {
        let error = errors.into_values().next();
        return Err(error
            .unwrap_or(AdminError::Unavailable("no Region serves".into()))
            .into());
    }
    let mut facts = DeploymentFacts::new(reports);
    for (region, serving) in &regions {
        let why = match errors.get(region) {
            _ if facts.regions.contains_key(region) => continue,
            Some(error) => error.to_string(),
            None if !serving.is_known && Some(region) != lost => "its addresses are unknown".into(),
            None => {
                let why = match Some(region) == lost {
                    true => "which was not contacted, and counts as lost",
                    false => "which is down or unreachable, and counts as lost",
                };
                facts.unchecked.insert(region.clone(), why.into());
                continue;
            }
        };
        facts.regions.insert(region.clone(), facts.inferred(region));
        facts
            .unchecked
            .insert(region.clone(), format!("which is assumed to work: {why}"));
    }
    Ok((facts, nodes))
}
