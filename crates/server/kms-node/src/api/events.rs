//! CloudTrail's LookupEvents: the records of the caller's account, from all nodes of the Region.

use kms_audit::{
    Answer, Events, Filter, FoundEvent, Gap, Page, Position, Question, Term, TermKind,
    as_delivered_to,
};
use kms_engine::{group::Group, keyring::RegionKeyRing};
use kms_ops::iam::{IamError, Lookup, LookupAttribute, Params, Tree};
use kms_state::State;
use kms_types::{AccountId, NodeId, Timestamp};
use serde_json::Value;

use crate::audit::search::{is_restored, search_region};

/// Of every record: nothing here is about another kind of thing.
const RESOURCE_TYPE: &str = "AWS::KMS::Key";

/// Answers a call that was authorized.
pub(crate) async fn look_up(
    group: &Group,
    keyring: &RegionKeyRing,
    params: &Params,
    account: AccountId,
    now: Timestamp,
) -> Result<Tree, IamError> {
    let now_s = u32::try_from(now.as_millis() / 1000).unwrap_or(u32::MAX);
    let lookup = Lookup::read(params, account, now_s, keyring)?;
    let allows_partial = params
        .iter()
        .any(|it| it == ("MeridianAllowPartial", "true"));
    let (found, warnings) = match question(&lookup, account) {
        Some((filter, page)) => search(group, filter, page, allows_partial).await?,
        None => Default::default(),
    };
    let last = found.events.last().filter(|_| found.is_cut);
    let next = last.map(|last| {
        let Position { time_s, event_id } = &last.position;
        let last = format!("{time_s} {event_id}");
        Lookup::next_token(params, account, keyring, &last)
    });
    let account = account.to_string();
    let events = found.events.iter();
    let events = events
        .filter_map(|found| event(found, &account, &lookup))
        .collect();
    let mut members = vec![("Events", Tree::List(events))];
    members.extend(
        next.transpose()?
            .map(|next| ("NextToken", Tree::Text(next))),
    );
    if !warnings.is_empty() {
        members.push(("MeridianWarnings", Tree::List(warnings)));
    }
    Ok(Tree::Struct(members))
}

/// None where the answer is known to be empty.
fn question(lookup: &Lookup, account: AccountId) -> Option<(Filter, Page)> {
    let mut terms = vec![Term::new(TermKind::Account, account.to_string())];
    if let Some((attribute, value)) = &lookup.attribute {
        let kind = match attribute {
            LookupAttribute::ResourceType if value == RESOURCE_TYPE => None,
            LookupAttribute::ResourceType => return None,
            LookupAttribute::EventId => Some(TermKind::EventId),
            LookupAttribute::EventName => Some(TermKind::EventName),
            LookupAttribute::ReadOnly => Some(TermKind::ReadOnly),
            LookupAttribute::Username => Some(TermKind::Username),
            LookupAttribute::ResourceName => Some(TermKind::Resource),
            LookupAttribute::EventSource => Some(TermKind::EventSource),
            LookupAttribute::AccessKeyId => Some(TermKind::AccessKey),
        };
        terms.extend(kind.map(|kind| Term::new(kind, value)));
    }
    let filter = Filter {
        from_s: Some(lookup.from_s),
        until_s: lookup.until_s,
        terms,
        copied: None,
    };
    let before = lookup.after.as_ref().and_then(|last| {
        let (time_s, event_id) = last.split_once(' ')?;
        Some(Position {
            time_s: time_s.parse().ok()?,
            event_id: event_id.to_owned(),
        })
    });
    let limit = lookup.most;
    (!lookup.insights).then_some((filter, Page { limit, before }))
}

/// Returns one page and its warnings. Fails if the page may lack records, because AWS's clients
/// show no warnings, unless the caller has asked for a partial result.
async fn search(
    group: &Group,
    filter: Filter,
    page: Page,
    allows_partial: bool,
) -> Result<(Events, Vec<Tree>), IamError> {
    let from_s = filter.from_s;
    let limit = page.limit;
    let before_s = page.before.as_ref().map(|before| before.time_s);
    let until_s = filter.until_s.into_iter().chain(before_s).min();
    let found = search_region(group, &Question::Events(filter, page)).await;
    if !found.unseen.is_empty() && !allows_partial {
        return Err(IamError::Unavailable(
            "The audit records of a node in this Region are temporarily unavailable. Retry.",
        ));
    }
    let events = found.answers.into_iter().filter_map(Answer::into_events);
    let events = Events::joined(events, limit);
    // Anything older than a full page is the concern of the next one.
    let last = events.events.last().filter(|_| events.is_cut);
    let from_s = last.map(|last| last.position.time_s).or(from_s);
    let mut gaps = events.coverage.gaps.iter();
    if let Some(gap) = gaps.rfind(|gap| gap.overlaps(from_s, until_s)) {
        return Err(IamError::IncompleteRecords(describe_gap(gap)));
    }
    let copied = found.copied.into_iter();
    let warnings = copied.map(|(node, newest_s)| describe_copy(node, newest_s));
    let unseen = found.unseen.iter().map(|node| {
        Tree::Text(format!(
            "Node {node} did not respond, so its records were not searched."
        ))
    });
    let restore = describe_restore(&group.applied().state, from_s, events.is_cut);
    Ok((events, warnings.chain(unseen).chain(restore).collect()))
}

/// Only a warning, because an error would fail every default query for 90 days.
fn describe_restore(state: &State, from_s: Option<u32>, has_more: bool) -> Option<Tree> {
    let when = match state.running_since() {
        _ if !is_restored(state) => return None,
        Some(at) if from_s.map(u64::from) > Some(at.as_secs()) => return None,
        Some(at) => at.to_rfc3339(),
        // Below feature level 6 a restore has no date, so the last page gets the warning.
        None if has_more => return None,
        None => "that".to_owned(),
    };
    Some(Tree::Text(format!(
        "This Region was restored, and may lack records from before {when}."
    )))
}

fn describe_gap(gap: &Gap) -> String {
    let from = gap.from_s.map_or("the start of the log".to_owned(), date);
    let until = gap.until_s.map_or("now".to_owned(), date);
    format!(
        "Audit records from {from} to {until} are damaged or missing, so the result would be \
         incomplete. Choose a StartTime and an EndTime outside this span, or ask an operator to \
         restore the audit files; `meridian audit tail` shows the records that are left."
    )
}

/// A node that is gone may have written after its last copy, and held the only copies of earlier
/// nodes' logs. So this concerns every period.
fn describe_copy(node: NodeId, newest_s: u32) -> Tree {
    Tree::Text(format!(
        "Node {node} was removed or replaced. Its records are from a copy that ends at {}. Those \
         of nodes that left before it may be missing.",
        date(newest_s)
    ))
}

fn date(time_s: u32) -> String {
    Timestamp::from_millis(u64::from(time_s) * 1000).to_rfc3339()
}

/// The event as the API shows it to `account`; the record itself is one of its members.
fn event(found: &FoundEvent, account: &str, lookup: &Lookup) -> Option<Tree> {
    let stored: Value = serde_json::from_str(&found.record).ok()?;
    let (record, json, username) = match as_delivered_to(&stored, account) {
        Some(owners) => {
            let json = owners.to_string();
            (owners, json, None)
        }
        None => (stored, found.record.clone(), found.username()),
    };
    let text = |pointer: &str| record.pointer(pointer).and_then(Value::as_str);
    // The index finds a shared event by what either account sees of it.
    let is_match = match &lookup.attribute {
        Some((LookupAttribute::EventId, id)) => text("/eventID") == Some(id),
        Some((LookupAttribute::Username, _)) => username.is_some(),
        Some((LookupAttribute::AccessKeyId, _)) => text("/userIdentity/accessKeyId").is_some(),
        _ => true,
    };
    if !is_match {
        return None;
    }
    let resource = |resource: &Value| {
        let arn = resource.get("ARN")?.as_str()?;
        let kind = ("ResourceType", RESOURCE_TYPE.into());
        Some(Tree::Struct(vec![kind, ("ResourceName", arn.into())]))
    };
    let resources = record.get("resources").and_then(Value::as_array);
    let resources = resources.into_iter().flatten().filter_map(resource);
    let read_only = record.get("readOnly").and_then(Value::as_bool)?;
    let mut members = vec![
        ("EventId", text("/eventID")?.into()),
        ("EventName", text("/eventName")?.into()),
        ("ReadOnly", read_only.to_string().into()),
        ("EventTime", Tree::Number(found.position.time_s)),
        ("EventSource", text("/eventSource")?.into()),
        ("Resources", Tree::List(resources.collect())),
        ("CloudTrailEvent", json.into()),
    ];
    let optional = [
        ("AccessKeyId", text("/userIdentity/accessKeyId")),
        ("Username", username.as_deref()),
    ];
    members.extend(
        optional
            .into_iter()
            .filter_map(|(name, text)| Some((name, text?.into()))),
    );
    Some(Tree::Struct(members))
}
