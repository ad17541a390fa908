//! Predicts which recent callers of a Region fail without it, if their clients fail over correctly.
//!
//! A request counts if it would still succeed in that Region, but in no survivor.

use kms_types::{AccountId, GrantOperation, KeyArn, KeyId, Region};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Cause,
    account::{IamName, Identity},
    deployment::{Deployment, RegionModel},
    grouping::{Request, RequestGroups},
    judge::{
        Judge,
        draft::FailedCall,
        loss::Loss,
        verdict::{Doubt, Obstacle, Outcome},
    },
    mend::{Change, Plan, Step},
    traffic::{Call, Traffic, increase},
};

/// The result of replaying the requests of one Region.
#[derive(Debug, Default)]
pub struct CallerForecast {
    pub counts: RequestCounts,
    /// In an order in which they can be applied.
    pub fixes: Vec<CallerFix>,
    /// The steps of each [`WantedChange`], in their order.
    pub wanted: Vec<Vec<Step>>,
    /// The number of requests by reason, and then by caller. An unknown caller is empty.
    pub not_judged: BTreeMap<String, BTreeMap<String, u64>>,
    /// The token issuers that some survivor lacks.
    pub issuers: Vec<IssuerGap>,
}

/// The successful uses of keys, by their result.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct RequestCounts {
    pub survive: u64,
    pub fail: u64,
    pub not_judged: u64,
    /// They fail today already, so the loss changes nothing.
    pub no_longer_allowed: u64,
}

impl RequestCounts {
    pub fn unjudged_percent(&self) -> f64 {
        let all = [self.survive, self.fail, self.not_judged].map(|it| it as f64);
        100.0 * self.not_judged as f64 / all.iter().sum::<f64>().max(1.0)
    }
}

/// One step, and the requests that fail for lack of it.
#[derive(Debug)]
pub struct CallerFix {
    pub step: Step,
    /// The account in which the step is taken.
    pub account: String,
    /// The most frequent first.
    pub failures: Vec<CallerFailure>,
}

/// The requests of one caller that one obstacle stops.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct CallerFailure {
    /// The ARN of a role, user or root, or the name of a service.
    pub caller: String,
    pub operation: GrantOperation,
    pub key: KeyId,
    pub requests: u64,
    /// The survivor that comes closest to serving them.
    pub region: Region,
    pub cause: Cause,
    pub detail: String,
}

/// A token issuer of the lost Region that some survivors are not configured with.
#[derive(Debug)]
pub struct IssuerGap {
    pub issuer: String,
    pub missing_in: Vec<Region>,
    /// The recent requests by role, if no survivor has the issuer.
    pub failing: BTreeMap<String, u64>,
}

/// The roles whose sessions may differ from the role, by [`role_name`].
#[derive(Debug, Default)]
pub struct Sessions {
    restricted: BTreeSet<String>,
    tagged: BTreeSet<String>,
    /// The ARNs of those who have assumed each role.
    started_by: BTreeMap<String, BTreeSet<String>>,
}

impl Sessions {
    /// Takes the requests of every Region: a session is valid in all of them.
    pub fn started_by<'a>(requests: impl Iterator<Item = &'a Request>) -> Self {
        let mut sessions = Self::default();
        for request in requests {
            match request {
                Request::RestrictedSession { role } => sessions.restricted.insert(role_name(role)),
                Request::TaggedSession { role } => sessions.tagged.insert(role_name(role)),
                Request::ChainedSession { role, by } => sessions
                    .started_by
                    .entry(role_name(role))
                    .or_default()
                    .insert(by.clone()),
                _ => false,
            };
        }
        sessions
    }

    /// Returns those who have assumed the role, directly or through other roles.
    fn sources(&self, role: &str) -> BTreeSet<&str> {
        let mut sources = BTreeSet::new();
        let mut roles = vec![role.to_owned()];
        while let Some(role) = roles.pop() {
            for source in self.started_by.get(&role).into_iter().flatten() {
                roles.extend(sources.insert(source.as_str()).then(|| role_name(source)));
            }
        }
        sources
    }
}

/// A request, and its best result in the survivors so far.
struct Pending {
    calls: Vec<Call>,
    count: u64,
    /// One outcome for each call.
    best: Option<(Region, Vec<Outcome>)>,
}

/// What a replica lacks, whether or not anybody has called.
#[derive(Debug, Clone)]
pub struct WantedChange {
    pub key: KeyArn,
    pub cause: Cause,
    pub change: Change,
}

/// One entry of a plan.
enum Repair {
    /// With its number among the wanted changes.
    Wanted(usize, Obstacle),
    Call {
        recorded: Box<Call>,
        moved: Option<Box<Call>>,
        count: u64,
        obstacles: Vec<Obstacle>,
    },
}

/// Replays `requests` of `lost`, and plans their fixes together with the `wanted` ones.
pub fn forecast(
    deployment: &Deployment,
    lost: &Region,
    requests: &RequestGroups,
    sessions: &Sessions,
    wanted: &[WantedChange],
) -> CallerForecast {
    let mut forecast = CallerForecast {
        issuers: issuer_gaps(deployment, lost, requests),
        ..CallerForecast::default()
    };
    let mut pending = Vec::new();
    for (request, count) in requests {
        let count = *count;
        let (reason, caller) = match request {
            Request::Key { calls, user_id } => {
                let today = |call| as_of_today(deployment, call, user_id.as_deref());
                let describes = |call: &Call| call.operation == GrantOperation::DescribeKey;
                match calls.iter().map(today).collect() {
                    Some(calls) => pending.push(Pending {
                        calls,
                        count,
                        best: None,
                    }),
                    None if calls.iter().all(describes) => {}
                    None => increase(&mut forecast.counts.no_longer_allowed, count),
                }
                continue;
            }
            Request::Proxied { tenant } => ("the request came through the XKS proxy", &**tenant),
            Request::ByRootSession { root } => (
                "a session of the root user works only in its Region",
                &**root,
            ),
            Request::NotUnderstood => ("the record does not identify its key", ""),
            Request::BeyondLimit => ("there are too many kinds of request; shorten --since", ""),
            Request::Token { .. }
            | Request::RestrictedSession { .. }
            | Request::TaggedSession { .. }
            | Request::ChainedSession { .. } => continue,
        };
        forecast.skip(reason, caller, count);
    }
    pending.sort_unstable_by(|one, other| one.calls.cmp(&other.calls));
    for survivor in deployment.0.keys().filter(|region| *region != lost) {
        let loss = Loss::with_correct_clients(lost, survivor);
        replay(deployment, &loss, sessions, &mut pending);
    }
    let mut repairs: BTreeMap<(AccountId, Region), Vec<Repair>> = BTreeMap::new();
    for Pending { calls, count, best } in pending {
        let caller = calls.first().map_or("", |call| &call.principal).to_owned();
        let Some((survivor, outcomes)) = best else {
            forecast.skip("no data Region survives", &caller, count);
            continue;
        };
        match decisive(&outcomes) {
            Outcome::Survives => increase(&mut forecast.counts.survive, count),
            Outcome::FailedAlready => increase(&mut forecast.counts.no_longer_allowed, count),
            Outcome::OnlyDescribes => {}
            Outcome::NotJudged(doubt) => forecast.skip(&doubt.to_string(), &caller, count),
            Outcome::Stops { .. } => {
                increase(&mut forecast.counts.fail, count);
                for (call, outcome) in calls.into_iter().zip(outcomes) {
                    if let Outcome::Stops {
                        obstacles, moved, ..
                    } = outcome
                    {
                        let place = (call.key.account, survivor.clone());
                        let recorded = Box::new(call);
                        let repair = Repair::Call {
                            recorded,
                            moved,
                            count,
                            obstacles,
                        };
                        repairs.entry(place).or_default().push(repair);
                    }
                }
            }
        }
    }
    for (number, WantedChange { key, cause, change }) in wanted.iter().enumerate() {
        let obstacle = Obstacle::new(*cause, format!("{key} differs"), change.clone().into());
        let place = (key.account, key.region.clone());
        repairs
            .entry(place)
            .or_default()
            .push(Repair::Wanted(number, obstacle));
    }
    forecast.wanted.resize(wanted.len(), Vec::new());
    forecast.plan(deployment, lost, repairs);
    forecast
}

impl CallerForecast {
    /// Plans all fixes together, so that the edits of one policy do not overwrite each other.
    fn plan(
        &mut self,
        deployment: &Deployment,
        lost: &Region,
        repairs: BTreeMap<(AccountId, Region), Vec<Repair>>,
    ) {
        let no_calls = Traffic::default();
        let losses = Vec::from_iter(repairs.keys().map(|(id, survivor)| {
            (
                deployment.account_with_everybody(*id, [lost, survivor]),
                Loss::with_correct_clients(lost, survivor),
            )
        }));
        let judges = Vec::from_iter(
            losses
                .iter()
                .map(|(account, loss)| Judge::new(account, &no_calls, loss).ok()),
        );
        let mut plans = Vec::new();
        let mut sources = Vec::new();
        for (judge, ((id, survivor), repairs)) in judges.iter().zip(repairs) {
            let Some(judge) = judge else { continue };
            let mut plan = Plan::new(judge);
            let own = repairs.into_iter().enumerate();
            let own = own.flat_map(|(number, it)| it.add_to(&mut plan, number, &survivor));
            sources.push((id, Vec::from_iter(own)));
            plans.push(plan);
        }
        Plan::share_policies(&mut plans);
        for (plan, (id, sources)) in plans.iter().zip(sources) {
            for step in plan.steps() {
                let account = step.other_account.clone().unwrap_or(id.to_string());
                // One step may remove two obstacles of the same call.
                let mut of_step = BTreeMap::new();
                for source in step
                    .obstacles
                    .iter()
                    .rev()
                    .filter_map(|at| sources.get(*at))
                {
                    match source {
                        ObstacleSource::Call(number, failure) => {
                            drop(of_step.insert(*number, failure.clone()))
                        }
                        ObstacleSource::Wanted(number) => {
                            let steps = self.wanted.get_mut(*number);
                            steps.into_iter().for_each(|it| it.push(step.clone()));
                        }
                    }
                }
                if !of_step.is_empty() {
                    let failures = merged(of_step.into_values());
                    self.fixes.push(CallerFix {
                        account,
                        step,
                        failures,
                    });
                }
            }
        }
        self.fixes.sort_by_key(|fix| fix.step.stage);
    }

    fn skip(&mut self, reason: &str, caller: &str, count: u64) {
        increase(&mut self.counts.not_judged, count);
        let callers = self.not_judged.entry(reason.to_owned()).or_default();
        increase(callers.entry(caller.to_owned()).or_default(), count);
    }
}

/// AssumeRole takes an ARN with or without the role's path, and in any case.
fn role_name(arn: &str) -> String {
    let IamName {
        account,
        kind,
        name,
        ..
    } = IamName::of(arn);
    format!("{account}:{kind}/{name}").to_lowercase()
}

/// Returns the call with its caller's present name and the key that it would reach now, or `None`
/// if either is gone.
fn as_of_today(deployment: &Deployment, call: &Call, user_id: Option<&str>) -> Option<Call> {
    use GrantOperation::{Decrypt, ReEncryptFrom, Verify, VerifyMac};
    let home = deployment.0.get(&call.key.region)?;
    let mut call = call.clone();
    if let Some(alias) = call.alias() {
        let target = home.alias_target(call.key.account, alias)?;
        let needs_old_key = matches!(call.operation, Decrypt | ReEncryptFrom | Verify | VerifyMac);
        if needs_old_key && target != call.key.key {
            return None;
        }
        call.key.key = target;
    }
    let identities = &deployment.newest_identities()?.identities;
    let is_caller = |identity: &Identity| user_id.is_none_or(|id| id == identity.unique_id);
    if is_iam_identity(&call) && !identities.get(&call.principal).is_some_and(is_caller) {
        let mut renamed = identities.iter().filter(|_| user_id.is_some());
        match renamed.find(|(_, identity)| is_caller(identity)) {
            Some((arn, _)) => call.principal = arn.clone(),
            // A service may call as a role that IAM does not list.
            None if call.via.is_some() && user_id.is_none() => {}
            None => return None,
        }
    }
    let has_key = home.accounts.get(&call.key.account)?.has_key(call.key.key);
    has_key.then_some(call)
}

fn is_iam_identity(call: &Call) -> bool {
    matches!(IamName::of(&call.principal).kind, "role" | "user")
}

/// Tries the unsettled requests in one survivor, and keeps each result that is the best so far.
fn replay(deployment: &Deployment, loss: &Loss, sessions: &Sessions, requests: &mut [Pending]) {
    let traffic = Traffic {
        calls: Vec::from_iter(
            requests
                .iter()
                .flat_map(|request| request.calls.iter().map(|call| (call.clone(), 1))),
        ),
        ..Traffic::default()
    };
    let calls = || traffic.calls.iter().map(|(call, _)| call);
    let owners = BTreeSet::from_iter(calls().map(|call| call.key.account));
    let accounts = Vec::from_iter(owners.into_iter().map(|id| {
        let own = calls().filter(|call| call.key.account == id);
        deployment.account(id, [&loss.region, &loss.to], own)
    }));
    let judges = BTreeMap::from_iter(
        accounts
            .iter()
            .filter_map(|account| Some((account.id, Judge::new(account, &traffic, loss).ok()?))),
    );
    let mut rest = calls();
    for request in requests {
        let calls = Vec::from_iter(rest.by_ref().take(request.calls.len()));
        let best = request
            .best
            .as_ref()
            .map(|(_, outcomes)| distance(decisive(outcomes)));
        if best == Some(SETTLED) {
            continue;
        }
        let outcomes =
            Vec::from_iter(
                calls
                    .into_iter()
                    .map(|call| match judges.get(&call.key.account) {
                        Some(judge) => outcome(deployment, loss, sessions, judge, call),
                        None => Outcome::NotJudged(Doubt::UnreadKey),
                    }),
            );
        if best.is_none_or(|best| distance(decisive(&outcomes)) < best) {
            request.best = Some((loss.to.clone(), outcomes));
        }
    }
}

/// Adds to the judge's result what only a deployment shows: its sessions and its configuration.
fn outcome<'a>(
    deployment: &'a Deployment,
    loss: &Loss,
    sessions: &Sessions,
    judge: &Judge<'a>,
    call: &'a Call,
) -> Outcome {
    let verdict = judge.verdict(call, 1);
    if matches!(verdict.outcome, Outcome::OnlyDescribes) {
        return verdict.outcome;
    }
    if !verdict.is_reproduced && judge.is_refused_at_home(call) {
        return Outcome::FailedAlready;
    }
    let role = role_name(&call.principal);
    if sessions.tagged.contains(&role)
        && let Some(name) = judge.session_condition(call)
    {
        return Outcome::NotJudged(Doubt::Condition(name));
    }
    let [Some(home), Some(survivor)] =
        [&loss.region, &loss.to].map(|region| deployment.0.get(region))
    else {
        return verdict.outcome;
    };
    let is_only_at_home = |name: &String| {
        home.configured_callers.contains(name) && !survivor.configured_callers.contains(name)
    };
    let newest = deployment.newest_identities().unwrap_or(home);
    let lags = || {
        let seen = |model: &'a RegionModel| {
            let identity = model.identities.get(&call.principal);
            (
                identity.map(|it| (&it.unique_id, &it.tags)),
                model.policies_of(&call.principal),
            )
        };
        survivor.identity_sequence < newest.identity_sequence && seen(survivor) != seen(newest)
    };
    let is_regional = |source: &str| {
        let trust = newest.identities.get(source).map(|it| &it.trust_policy);
        let mut policies = newest.policies_of(source).into_iter().chain(trust);
        policies.any(|it| loss.may_change_sessions(it))
    };
    match verdict.outcome {
        Outcome::Survives if survivor.identity_sequence.is_none() && is_iam_identity(call) => {
            let fact = format!(
                "{} lacks the identity key, so it rejects users and roles",
                loss.to
            );
            Outcome::Stops {
                error: "UnrecognizedClientException",
                obstacles: vec![Obstacle::unfixed(Cause::Unavailable, fact)],
                moved: None,
            }
        }
        Outcome::Survives
            if call
                .via
                .iter()
                .chain([&call.principal])
                .any(is_only_at_home) =>
        {
            Outcome::NotJudged(Doubt::NotConfigured(loss.to.clone()))
        }
        Outcome::Survives if sessions.restricted.contains(&role) => {
            Outcome::NotJudged(Doubt::SessionPolicy)
        }
        Outcome::Survives if lags() => Outcome::NotJudged(Doubt::IdentityLag(loss.to.clone())),
        Outcome::Survives if sessions.sources(&role).into_iter().any(is_regional) => {
            Outcome::NotJudged(Doubt::RegionalSession(loss.to.clone()))
        }
        outcome => outcome,
    }
}

/// Returns the result of a request from those of its calls, which one Region has to allow together.
fn decisive(outcomes: &[Outcome]) -> &Outcome {
    let failed = outcomes
        .iter()
        .find(|outcome| matches!(outcome, Outcome::FailedAlready));
    let worst = outcomes.iter().max_by_key(|outcome| distance(outcome));
    failed.or(worst).unwrap_or(&Outcome::OnlyDescribes)
}

const SETTLED: (u8, usize) = (0, 0);

/// Orders results by how far they are from success. A Region with a replica is the one that the
/// operator meant, however much is wrong there.
fn distance(outcome: &Outcome) -> (u8, usize) {
    match outcome {
        Outcome::Survives | Outcome::FailedAlready | Outcome::OnlyDescribes => SETTLED,
        Outcome::NotJudged(_) => (1, 0),
        Outcome::Stops { obstacles, .. } => {
            let lacks_key = obstacles
                .iter()
                .any(|obstacle| obstacle.cause == Cause::NoReplica);
            (2 + u8::from(lacks_key), obstacles.len())
        }
    }
}

/// What an obstacle in a plan stands for.
enum ObstacleSource {
    Wanted(usize),
    /// With the number of the call.
    Call(usize, CallerFailure),
}

impl Repair {
    fn add_to(self, plan: &mut Plan<'_>, number: usize, survivor: &Region) -> Vec<ObstacleSource> {
        match self {
            Self::Wanted(number, obstacle) => {
                plan.add(None, vec![obstacle]);
                vec![ObstacleSource::Wanted(number)]
            }
            Self::Call {
                recorded,
                moved,
                count,
                obstacles,
            } => {
                let failure = |obstacle: &Obstacle| CallerFailure {
                    caller: recorded.principal.clone(),
                    operation: recorded.operation,
                    key: recorded.key.key,
                    requests: count,
                    region: survivor.clone(),
                    cause: obstacle.cause,
                    detail: match &obstacle.summary {
                        Some(summary) => format!("{summary} ({})", obstacle.fact),
                        None => obstacle.fact.clone(),
                    },
                };
                let sources = obstacles
                    .iter()
                    .map(|it| ObstacleSource::Call(number, failure(it)));
                let sources = sources.collect();
                let call = FailedCall {
                    recorded: &recorded,
                    moved: moved.as_deref(),
                };
                plan.add(Some(call), obstacles);
                sources
            }
        }
    }
}

/// Returns one failure for each caller, operation and key, the most frequent first.
fn merged(all: impl Iterator<Item = CallerFailure>) -> Vec<CallerFailure> {
    let mut merged: BTreeMap<_, CallerFailure> = BTreeMap::new();
    for failure in all {
        let requests = failure.requests;
        merged
            .entry((failure.caller.clone(), failure.operation, failure.key))
            .and_modify(|known| increase(&mut known.requests, requests))
            .or_insert(failure);
    }
    let mut failures = Vec::from_iter(merged.into_values());
    failures.sort_by_key(|failure| std::cmp::Reverse(failure.requests));
    failures
}

/// A session is valid in every Region, so one survivor with the issuer is enough.
fn issuer_gaps(deployment: &Deployment, lost: &Region, requests: &RequestGroups) -> Vec<IssuerGap> {
    let survivors = Vec::from_iter(deployment.0.iter().filter(|(region, _)| *region != lost));
    let issuers = deployment
        .0
        .get(lost)
        .into_iter()
        .flat_map(|model| &model.token_issuers);
    let gaps = issuers.filter_map(|issuer| {
        let lacking = survivors
            .iter()
            .filter(|(_, model)| !model.token_issuers.contains(issuer));
        let missing_in = Vec::from_iter(lacking.map(|(region, _)| (*region).clone()));
        let name = issuer.trim_start_matches("https://").trim_end_matches('/');
        let mut failing = BTreeMap::new();
        for (request, count) in requests
            .iter()
            .filter(|_| missing_in.len() == survivors.len())
        {
            if let Request::Token { provider, role } = request
                && provider
                    .split_once(":oidc-provider/")
                    .is_some_and(|(_, own)| own.trim_end_matches('/') == name)
            {
                increase(failing.entry(role.clone()).or_default(), *count);
            }
        }
        (!missing_in.is_empty()).then(|| IssuerGap {
            issuer: issuer.clone(),
            missing_in,
            failing,
        })
    });
    gaps.collect()
}
