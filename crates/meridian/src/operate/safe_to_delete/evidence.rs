//! Asks every node what its state and its audit log say about a key.

use kms_audit::{Filter, Page, Question, Term, TermKind, Use};
use kms_types::UsageOperation;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

use super::{
    SafeToDeleteArgs,
    rule::{KeyFacts, StateChanges},
};
use crate::{
    failure::Failure,
    operate::audit::{Asked, Found, Place, Unseen, describe_gap, seconds},
};

/// These are no use of a key, but callers that need it begin with them.
const PREPARATIONS: [&str; 2] = ["CreateGrant", "GetPublicKey"];
const ENABLING: [&str; 2] = ["EnableKey", "ImportKeyMaterial"];
const DISABLING: [&str; 2] = ["DisableKey", "ScheduleKeyDeletion"];

pub(super) struct Evidence {
    /// All retained requests for the key, and the nodes' states.
    pub(super) found: Found,
    pub(super) now_s: u32,
    /// The start of the period.
    pub(super) from_s: u32,
    /// The last successful use that is known.
    pub(super) last_used_s: Option<u32>,
    pub(super) last_attempt_s: Option<u32>,
    /// `None` if no Region has the key, or a node runs release 0.4.0.
    pub(super) key: Option<KeyFacts>,
    /// What could not be checked.
    pub(super) doubts: BTreeSet<String>,
}

/// Runs the queries, and remembers what any of them could not see.
struct Search<'a> {
    asked: Asked,
    args: &'a SafeToDeleteArgs,
    /// If a Region's time is a guess, the period may start as early as this.
    checked_from_s: u32,
    doubts: BTreeSet<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChangeRecord {
    aws_region: String,
    error_code: Option<String>,
    #[serde(default)]
    additional_event_data: serde_json::Value,
}

pub(super) async fn collect(args: &SafeToDeleteArgs) -> Result<Evidence, Failure> {
    let asked = Asked::of(&Place::everywhere(args.access.clone(), args.json)).await?;
    // By a faster clock, a recent use would look old.
    let now_s = asked.clocks.slowest_s();
    let period_s = seconds(args.unused_for.as_ms());
    let from_s = now_s.saturating_sub(period_s);
    let mut search = Search {
        checked_from_s: asked.clocks.slowest_known_s().saturating_sub(period_s),
        asked,
        args,
        doubts: BTreeSet::new(),
    };
    let retained_from_s = search.retained_from_s().await?;
    search.asked.about(&args.key).await?;
    let found = search.ask(&Question::Uses(Filter::default()), 0).await?;

    let holders = || found.keys.iter().filter(|(_, reply)| reply.is_there);
    let details: Option<Vec<_>> = holders().map(|(_, reply)| reply.details).collect();
    let details = details.unwrap_or_default();
    let is_disabled = !details.is_empty() && details.iter().all(|it| it.is_disabled);

    // Regions remember the last use of a key for longer than records are kept.
    let remembered = found.keys.iter().filter_map(|(_, it)| it.last_used_ms);
    let mut last_used_s = remembered.map(seconds).max();
    let mut last_attempt_s = last_used_s;
    if last_used_s < Some(from_s) {
        let [used_s, attempt_s] = search
            .recent_requests(&found.uses.uses, is_disabled)
            .await?;
        last_used_s = last_used_s.max(used_s);
        last_attempt_s = last_attempt_s.max(attempt_s);
    }
    let created = || details.iter().map(|it| seconds(it.created_ms));
    let mut key = None;
    if let Some((first_s, created_s)) = created().min().zip(created().max()) {
        let mut disabled_since_s = None;
        // A use that was lost before the period may still have left a ciphertext.
        let has_lost_records = found.unseen.iter().any(|it| search.counts(it, first_s));
        let mut gaps = found.uses.coverage.gaps.iter();
        let has_gaps = has_lost_records || gaps.any(|gap| gap.overlaps(Some(first_s), None));
        if is_disabled {
            // A loss within the period is a doubt of its own.
            let complete_from_s = retained_from_s.max(has_gaps.then(|| from_s.saturating_sub(1)));
            let changes = search.state_changes().await?;
            let unchanged = StateChanges::default();
            let of_regions = holders().map(|(region, _)| {
                let changes = changes.get(region).unwrap_or(&unchanged);
                changes.disabled_since_s(complete_from_s)
            });
            let of_regions: Option<Vec<_>> = of_regions.collect();
            disabled_since_s = of_regions.into_iter().flatten().max();
        }
        // The last use of a replica is forgotten with it.
        let uses = found.uses.uses.iter();
        let replicas: u64 = uses.filter_map(|it| it.done.get("ReplicateKey")).sum();
        let regions = BTreeSet::from_iter(holders().map(|(region, _)| region));
        let may_lack_replica = replicas >= regions.len() as u64
            || holders().any(|(_, reply)| reply.key.starts_with("mrk-"))
                && (has_gaps || retained_from_s > Some(first_s));
        key = Some(KeyFacts {
            created_s,
            last_attempt_s,
            may_have_been_used: last_used_s.is_some()
                || found.uses.uses.iter().any(is_crypto)
                || has_lost_records
                || may_lack_replica,
            has_grant: holders().any(|(_, reply)| reply.grants > 0),
            has_public_key: details.iter().any(|it| it.has_public_key),
            disabled_since_s,
        });
    }
    let mut doubts = search.doubts;
    if last_attempt_s.is_some_and(|last_s| (search.checked_from_s..from_s).contains(&last_s)) {
        doubts.insert("a Region cannot tell its time, so the last use may be recent".into());
    }
    if holders().next().is_none() {
        doubts.insert("no Region that was queried has this key".into());
    }
    Ok(Evidence {
        found,
        now_s,
        from_s,
        last_used_s,
        last_attempt_s,
        key,
        doubts,
    })
}

/// Whoever looks at a key does not use it.
pub(super) fn is_crypto(found: &Use) -> bool {
    let mut names = found.done.keys();
    names.any(|name| name.parse::<UsageOperation>().is_ok())
}

impl Search<'_> {
    async fn ask(&mut self, question: &Question, limit: usize) -> Result<Found, Failure> {
        let found = self.asked.ask(question, limit).await?;
        self.note_doubts(&found);
        Ok(found)
    }

    /// Returns the time before which retention may have deleted records, if it has deleted any.
    async fn retained_from_s(&mut self) -> Result<Option<u32>, Failure> {
        let page = Page {
            limit: 1,
            before: None,
        };
        let question = Question::Events(named(kms_audit::DELETED), page);
        Ok(self.ask(&question, 1).await?.latest_start_s)
    }

    /// Returns the last use and the last attempt in the period. `all` cannot tell them, because it
    /// has one time for all requests of a caller, such as DescribeKey.
    async fn recent_requests(
        &mut self,
        all: &[Use],
        is_disabled: bool,
    ) -> Result<[Option<u32>; 2], Failure> {
        let from_s = self.checked_from_s;
        let mut used_s = None;
        let mut attempt_s = None;
        let operations = UsageOperation::ALL.iter().map(|it| it.as_str());
        for name in operations.chain(PREPARATIONS) {
            let mut recent = all.iter().filter(|it| it.last_s >= from_s);
            if !recent.any(|it| it.done.contains_key(name) || !it.refused.is_empty()) {
                continue;
            }
            let mut filter = named(name);
            filter.from_s = Some(from_s);
            // A disabled key still gives out its public key, and that caller will miss it.
            let is_use = !PREPARATIONS.contains(&name);
            let counts_success = is_use || is_disabled && name == "GetPublicKey";
            if !counts_success {
                filter.terms.push(Term::new(TermKind::Refused, ""));
            }
            for found in self.ask(&Question::Uses(filter), 0).await?.uses.uses {
                attempt_s = attempt_s.max(Some(found.last_s));
                if is_use && found.refused.is_empty() {
                    used_s = used_s.max(Some(found.last_s));
                }
            }
        }
        Ok([used_s, attempt_s])
    }

    async fn state_changes(&mut self) -> Result<BTreeMap<String, StateChanges>, Failure> {
        let mut regions: BTreeMap<String, StateChanges> = BTreeMap::new();
        for name in ENABLING.into_iter().chain(DISABLING) {
            let found = self.asked.newest(&named(name), usize::MAX).await?;
            self.note_doubts(&found);
            for event in found.events.events {
                let record: ChangeRecord = serde_json::from_str(&event.record)
                    .map_err(|error| kms_admin::OperatorError::OtherAnswer(error.to_string()))?;
                let is_uncertain = record.additional_event_data.get("outcomeUnknown").is_some();
                if record.error_code.is_some() && !is_uncertain {
                    continue;
                }
                let changes = regions.entry(record.aws_region).or_default();
                // After an uncertain outcome, the key may have been enabled until a later record.
                match is_uncertain || ENABLING.contains(&name) {
                    true => changes.enabled_s.push(event.position.time_s),
                    false => changes.disabled_s.push(event.position.time_s),
                }
            }
        }
        Ok(regions)
    }

    fn counts(&self, log: &Unseen, from_s: u32) -> bool {
        log.may_lack_records_from(from_s) && !(log.former && self.args.ignore_former_nodes)
    }

    fn note_doubts(&mut self, found: &Found) {
        let from_s = self.checked_from_s;
        let logs = found.unseen.iter().filter(|log| self.counts(log, from_s));
        let mut doubts = Vec::from_iter(logs.map(describe_unseen));
        let gaps = found.uses.coverage.gaps.iter();
        let gaps = gaps.chain(&found.events.coverage.gaps);
        let gaps = gaps.filter(|gap| gap.overlaps(Some(from_s), None));
        doubts.extend(gaps.map(describe_gap));
        self.doubts.extend(doubts);
    }
}

fn named(event: &str) -> Filter {
    Filter {
        terms: vec![Term::new(TermKind::EventName, event)],
        ..Filter::default()
    }
}

fn describe_unseen(log: &Unseen) -> String {
    let Unseen { region, why, .. } = log;
    match log.node {
        Some(node) if log.former => format!(
            "the last records of node {node} of {region} may be lost: {why}; \
             --ignore-former-nodes accepts that"
        ),
        Some(node) => format!("node {node} of {region} could not be checked: {why}"),
        None if log.former => format!("{region}: {why}; --ignore-former-nodes accepts that"),
        None => format!("{region} could not be checked: {why}"),
    }
}
