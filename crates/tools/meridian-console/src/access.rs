//! Finds the audit record of a denial, and has `meridian authz explain` replay it.

use futures::future::try_join_all;
use kms_types::Region;
use serde::Deserialize;
use serde_json::Value;
use std::cmp::Reverse;

use crate::{
    caller::Caller,
    deployment::{Deployment, Refused},
    details,
    events::{self, ENOUGH, Event, Search},
    form::Form,
    policy_text::statement,
    program::{command_line, query},
    watch::Watch,
};

/// How many of a caller's newest denials are compared with a pasted message.
const MAX_COMPARED: usize = 500;

/// What the Access page shows.
pub(crate) struct Inquiry {
    /// What the pasted text says.
    pub(crate) denial: Option<Denial>,
    /// The different requests that got that message.
    pub(crate) matches: Vec<Event>,
    /// The id of the record that is replayed.
    pub(crate) event: Option<String>,
    /// The command, and its result.
    pub(crate) replay: Option<(String, Result<Explanation, Refused>)>,
    pub(crate) recent: Result<Search, Refused>,
}

/// The parts of AWS's message about a denial.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Denial {
    pub(crate) who: String,
    pub(crate) action: String,
    /// Messages that would tell which keys exist name none.
    pub(crate) resource: Option<String>,
}

/// The report of `authz explain`.
#[derive(Deserialize)]
pub(crate) struct Explanation {
    pub(crate) caller: String,
    pub(crate) action: String,
    pub(crate) resource: String,
    pub(crate) region: Region,
    pub(crate) allowed: bool,
    pub(crate) reason: String,
    pub(crate) assumptions: Vec<String>,
    pub(crate) differs_from_record: bool,
    pub(crate) key_policy_can_allow: bool,
    pub(crate) policies: Vec<PolicyTrace>,
}

#[derive(Deserialize)]
pub(crate) struct PolicyTrace {
    pub(crate) source: String,
    pub(crate) name: String,
    pub(crate) statements: Vec<StatementTrace>,
}

#[derive(Deserialize)]
pub(crate) struct StatementTrace {
    pub(crate) sid: Option<String>,
    pub(crate) effect: String,
    /// What keeps it from applying.
    pub(crate) missed: Option<String>,
    pub(crate) misses_condition: bool,
    /// The statement as it is written, if the console may read its policy.
    #[serde(skip)]
    pub(crate) text: Option<String>,
}

impl Denial {
    /// Finds the sentence of AWS in whatever a log has around it.
    fn read(text: &str) -> Option<Self> {
        // Terminals wrap lines, and some JSON writers escape slashes.
        let text = Vec::from_iter(text.split_whitespace())
            .join(" ")
            .replace("\\/", "/");
        let (before, after) = text.split_once(" is not authorized to perform: ")?;
        let word = |rest: &str| {
            let word = rest
                .split(|c: char| c.is_whitespace() || "\"';\\".contains(c))
                .next();
            word.map(|word| word.trim_end_matches(['.', ',']).to_owned())
        };
        let resource = after
            .split_once("on resource: ")
            .and_then(|(_, rest)| word(rest));
        Some(Self {
            who: word(before.rsplit_once("User: ")?.1)?,
            action: word(after)?,
            resource: resource.filter(|arn| arn.starts_with("arn:")),
        })
    }

    /// Returns the newest record of each different request that got this message.
    fn matches(&self, pasted: &str, events: &[Event]) -> Vec<Event> {
        let mut found: Vec<Event> = Vec::new();
        for event in events {
            if event
                .request_id
                .as_ref()
                .is_some_and(|id| pasted.contains(id))
            {
                return vec![event.clone()];
            }
            let denial = event
                .refusal
                .as_ref()
                .and_then(|(_, message)| Self::read(message));
            let is_repeat = |other: &Event| {
                (&other.region, &other.from, &other.parameters)
                    == (&event.region, &event.from, &event.parameters)
            };
            if denial.as_ref() == Some(self) && !found.iter().any(is_repeat) {
                found.push(event.clone());
            }
        }
        found
    }
}

pub(crate) async fn inquire(watch: &Watch, asked: &Form) -> Inquiry {
    let deployment = watch.deployment.as_ref();
    let pasted = asked.get("said").unwrap_or_default();
    let denial = Denial::read(pasted);
    let recent = denials(deployment, denial.as_ref()).await;
    let known = denial.as_ref().zip(recent.as_ref().ok());
    let matches = known.map_or_else(Vec::new, |(denial, found)| {
        denial.matches(pasted, &found.events)
    });
    let event = match matches.as_slice() {
        [only] => Some(only.id.as_str()),
        _ => asked.get("event").filter(|id| !id.starts_with('-')),
    };
    let [who, what, key] = match denial.as_ref().filter(|_| matches.is_empty()) {
        Some(denial) => [
            Some(&*denial.who),
            Some(&*denial.action),
            denial.resource.as_deref(),
        ],
        None => ["who", "what", "key"].map(|name| asked.get(name)),
    };
    let mut replay = None;
    if event.is_some() || who.or(what).is_some() {
        let flags = [
            ("principal", who),
            ("action", what),
            ("key", key),
            ("in", asked.get("in")),
        ];
        let lines = asked.all("context").flat_map(str::lines);
        let conditions = lines
            .filter(|line| !line.is_empty())
            .map(|line| ("context", Some(line)));
        let flags = flags.into_iter().chain(conditions);
        let flags = flags.filter_map(|(name, value)| Some(format!("--{name}={}", value?)));
        let command = ["authz", "explain"].into_iter().chain(event);
        let words = Vec::from_iter(command.map(str::to_owned).chain(flags));
        let mut result = query(deployment, &words).await.map(|(report, _)| report);
        if let Ok(explanation) = &mut result {
            add_texts(&watch.caller, explanation).await;
        }
        replay = Some((command_line(deployment, &words), result));
    }
    let event = event.map(str::to_owned);
    Inquiry {
        denial,
        matches,
        event,
        replay,
        recent,
    }
}

/// Returns the newest denials of all Regions, or those of one caller.
async fn denials(deployment: &dyn Deployment, like: Option<&Denial>) -> Result<Search, Refused> {
    #[derive(Deserialize)]
    struct Report {
        events: Vec<Value>,
        complete: bool,
    }
    let limit = like.map_or(ENOUGH, |_| MAX_COMPARED);
    // KMS has the second code, and the other services have the first.
    let searches = ["AccessDenied", "AccessDeniedException"].map(async |code| {
        let mut words = ["audit", "denied", "--error", code]
            .map(str::to_owned)
            .to_vec();
        words.push(format!("--limit={limit}"));
        words.extend(like.map(|denial| format!("--by={}", denial.who)));
        query::<Report>(deployment, &words).await
    });
    let mut found = Search::default();
    for (report, gaps) in try_join_all(searches).await? {
        found.is_cut_off |= !report.complete || report.events.len() == limit;
        found
            .events
            .extend(report.events.iter().filter_map(events::read));
        found.warnings.extend(gaps.lines().map(str::to_owned));
    }
    found.events.sort_by_key(|event| Reverse(event.at_ms));
    Ok(found)
}

async fn add_texts(caller: &Caller, explanation: &mut Explanation) {
    let Explanation {
        region,
        resource,
        policies,
        ..
    } = explanation;
    for policy in policies {
        let document = match policy.source.as_str() {
            "resource" if resource.contains(":key/") => {
                details::policy(caller, region, resource).await
            }
            "identity" | "boundary" => caller.identity_policy(region, &policy.name).await,
            _ => continue,
        };
        for (index, trace) in policy.statements.iter_mut().enumerate() {
            trace.text = document
                .as_ref()
                .ok()
                .and_then(|text| statement(text, index));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_pasted_message_finds_each_different_request_that_got_it() {
        let message = |action: &str| {
            format!(
                "User: arn:aws:iam::1:user/a,b is not authorized to perform: {action} on resource: arn:k because"
            )
        };
        let records = [
            ("1", "kms:Sign", 1),
            ("2", "kms:Sign", 1),
            ("3", "kms:Verify", 1),
            ("4", "kms:Sign", 2),
        ];
        let events = records.map(|(id, action, tenant)| {
            let record = json!({
                "eventID": id, "requestID": format!("request-{id}"), "eventName": "Sign",
                "requestParameters": { "tenant": tenant },
                "errorCode": "AccessDenied", "errorMessage": message(action),
            });
            events::read(&record).unwrap()
        });
        let found = |pasted: String| {
            let matches = Denial::read(&pasted).unwrap().matches(&pasted, &events);
            Vec::from_iter(matches.into_iter().map(|event| event.id))
        };
        let logged = json!({ "msg": format!("User: 7 failed: {}\n", message("kms:Sign")) });
        assert_eq!(found(logged.to_string()), ["1", "4"]);
        assert_eq!(
            found(message("kms:Sign") + " (Request ID: request-2)"),
            ["2"]
        );
        assert_eq!(
            found(
                message("kms:Verify")
                    .replace(' ', "\n  ")
                    .replace('/', "\\/")
            ),
            ["3"]
        );
        assert!(found(message("kms:Decrypt")).is_empty());
        assert_eq!(
            Denial::read(&message("a")).unwrap().who,
            "arn:aws:iam::1:user/a,b"
        );
        assert!(Denial::read("connection refused").is_none());
    }
}
