//! CloudTrail's LookupEvents: the records of the caller's account, from all nodes of the Region.

use kms_audit::{Answer, Events, Filter, FoundEvent, Page, Position, Question, Term, TermKind};
use kms_ops::iam::{IamError, Lookup, LookupAttribute, Params, Tree};
use kms_types::{AccountId, Timestamp};
use serde_json::Value;

use crate::{group::Group, keyring::RegionKeyRing};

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
    let found = match question(&lookup, account) {
        Some(question) => search(group, &question, lookup.most).await?,
        None => Events::default(),
    };
    let last = found.events.last().filter(|_| found.is_cut);
    let next = last.map(|last| {
        let Position { time_s, event_id } = &last.position;
        let last = format!("{time_s} {event_id}");
        Lookup::next_token(params, account, keyring, &last)
    });
    let events = found.events.iter().filter_map(event).collect();
    let mut members = vec![("Events", Tree::List(events))];
    members.extend(
        next.transpose()?
            .map(|next| ("NextToken", Tree::Text(next))),
    );
    Ok(Tree::Struct(members))
}

/// None where the answer is known to be empty.
fn question(lookup: &Lookup, account: AccountId) -> Option<Question> {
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
    (!lookup.insights).then_some(Question::Events(filter, Page { limit, before }))
}

async fn search(group: &Group, question: &Question, most: usize) -> Result<Events, IamError> {
    let found = group.search_audit(question).await;
    // An answer that lacks the records of a node would look whole.
    if !found.unseen.is_empty() {
        return Err(IamError::Unavailable(
            "The records of a node of this Region cannot be read at present. Retry.",
        ));
    }
    let events = found.answers.into_iter().filter_map(Answer::into_events);
    Ok(Events::joined(events, most))
}

/// As the API has it; the record itself is one of its members.
fn event(found: &FoundEvent) -> Option<Tree> {
    let record: Value = serde_json::from_str(&found.record).ok()?;
    let text = |pointer: &str| record.pointer(pointer).and_then(Value::as_str);
    let username = found.username();
    let resource = |resource: &Value| {
        let arn = resource.get("ARN")?.as_str()?;
        let kind = ("ResourceType", RESOURCE_TYPE.into());
        Some(Tree::Struct(vec![kind, ("ResourceName", arn.into())]))
    };
    let resources = record.get("resources").and_then(Value::as_array);
    let resources = resources.into_iter().flatten().filter_map(resource);
    let read_only = record.get("readOnly").and_then(Value::as_bool)?;
    let mut members = vec![
        ("EventId", Tree::from(found.position.event_id.as_str())),
        ("EventName", text("/eventName")?.into()),
        ("ReadOnly", read_only.to_string().into()),
        ("EventTime", Tree::Number(found.position.time_s)),
        ("EventSource", text("/eventSource")?.into()),
        ("Resources", Tree::List(resources.collect())),
        ("CloudTrailEvent", found.record.as_str().into()),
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
