//! Answers of `meridian audit` for people.

use kms_audit::{Coverage, FoundEvent, Gap, Use};
use kms_os::table::{
    Align::{Left, Right},
    Table, escape_text,
};
use kms_types::Timestamp;
use serde_json::Value;
use std::collections::BTreeMap;

use super::Unseen;

/// Prints one line. Any part of it may come from a record.
macro_rules! say {
    ($($text:tt)*) => { kms_os::say!("{}", escape_text(&format!($($text)*))) };
}

/// What is shown of a long list, in characters.
const MOST_CHARS: usize = 60;

pub(super) fn uses(uses: &[Use], is_about_key: bool, now_s: u32) {
    let named = |found: &Use| match is_about_key {
        true => short_caller(&found.caller),
        false => found.key.clone(),
    };
    let what = if is_about_key { "CALLER" } else { "KEY" };
    let has_several_keys = uses.chunk_by(|one, next| one.key == next.key).count() > 1;
    let mut table = Table::new("", &[Left, Left, Right, Right, Left]);
    table.row([what, "LAST", "CALLS", "REFUSED", "WHAT"]);
    for found in uses {
        let done: u64 = found.done.values().sum();
        let refused: u64 = found.refused.values().sum();
        table.row([
            named(found),
            ago(now_s.saturating_sub(found.last_s)),
            done.to_string(),
            refused.to_string(),
            counts(&found.done, &found.refused),
        ]);
        if is_about_key && has_several_keys {
            table.note(&format!("of {}", found.key));
        }
        for source in &found.sources {
            if source.ends_with(".amazonaws.com") && *source != found.caller {
                table.note(&format!("through {source}"));
            }
        }
        if !found.contexts.is_empty() {
            let contexts: Vec<&str> = found.contexts.iter().map(String::as_str).collect();
            table.note(&format!("with {}", contexts.join(", ")));
        }
    }
    kms_os::say!("{}", table.to_string().trim_end());
}

/// The most frequent first.
fn counts(done: &BTreeMap<String, u64>, refused: &BTreeMap<String, u64>) -> String {
    let mut all: Vec<(&String, &u64)> = done.iter().chain(refused).collect();
    all.sort_by(|one, other| other.1.cmp(one.1));
    let words: Vec<String> = all
        .into_iter()
        .map(|(name, count)| format!("{name} {count}"))
        .collect();
    clip(&words.join(", "))
}

fn clip(text: &str) -> String {
    match text.chars().count() > MOST_CHARS {
        true => text.chars().take(MOST_CHARS - 1).chain(['…']).collect(),
        false => text.to_owned(),
    }
}

pub(super) fn events<'a>(events: impl Iterator<Item = &'a FoundEvent>) {
    events.for_each(event);
}

/// One line: when, where, who, what, with which key, and why not.
pub(super) fn event(found: &FoundEvent) {
    let record: Value = serde_json::from_str(&found.record).unwrap_or_default();
    let text = |pointer: &str| record.pointer(pointer).and_then(Value::as_str);
    let key = text("/resources/0/ARN").or_else(|| text("/requestParameters/keyId"));
    let key = key.map(|key| key.rsplit("key/").next().unwrap_or(key));
    let refused = text("/errorCode").map(|code| match text("/errorMessage") {
        Some(message) => format!("  {code}: {message}"),
        None => format!("  {code}"),
    });
    say!(
        "{}  {:<14}  {:<24}  {:<28}  {}{}",
        date(found.position.time_s),
        text("/awsRegion").unwrap_or_default(),
        text("/eventName").unwrap_or_default(),
        short_caller(&found.caller()),
        key.unwrap_or("-"),
        refused.unwrap_or_default(),
    );
}

/// What an answer cannot know, and what it is made of.
pub(super) fn coverage(coverage: &Coverage, unseen: &[Unseen]) {
    for gap in gaps(coverage, unseen) {
        say!("{gap}");
    }
    match super::since(coverage) {
        Some(since) => say!("{} records, the oldest from {since}.", coverage.records),
        None if unseen.is_empty() => say!("There are no records."),
        None => {}
    }
}

/// What an answer cannot know, in sentences.
pub(super) fn gaps(coverage: &Coverage, unseen: &[Unseen]) -> Vec<String> {
    let of_unseen = unseen.iter().map(
        |Unseen {
             region,
             node,
             why,
             former,
             ..
         }| match node {
            Some(node) => format!("Not searched: the records of node {node} of {region} ({why})."),
            None if *former => format!("Possibly incomplete: the records of {region} ({why})."),
            None => format!("Not searched: the records of {region} ({why})."),
        },
    );
    let mut gaps: Vec<String> = of_unseen.collect();
    let named = "`meridian audit verify` names them";
    if let places @ 1.. = coverage.damaged_lines {
        gaps.push(format!("Records are damaged in {places} places: {named}."));
    }
    if let records @ 1.. = coverage.missing_records {
        gaps.push(format!(
            "{records} records are missing from their files: {named}."
        ));
    }
    gaps.extend(
        coverage
            .gaps
            .iter()
            .map(|gap| format!("Incomplete: {}.", describe_gap(gap))),
    );
    gaps
}

pub(in crate::operate) fn describe_gap(gap: &Gap) -> String {
    let from = gap.from_s.map_or("the start of the log".to_owned(), date);
    let until = gap.until_s.map_or("now".to_owned(), date);
    format!("records from {from} to {until} are damaged or missing")
}

/// `role/checkout` of `arn:aws:iam::111122223333:role/checkout`, with the account behind it.
fn short_caller(arn: &str) -> String {
    let parts: Vec<&str> = arn.splitn(6, ':').collect();
    match parts.as_slice() {
        ["arn", _, _, _, account, name] => format!("{name} ({account})"),
        _ => arn.to_owned(),
    }
}

pub(super) fn date(time_s: u32) -> String {
    Timestamp::from_millis(u64::from(time_s) * 1000).format("%Y-%m-%d %H:%M:%S")
}

/// `3 min ago`.
pub(in crate::operate) fn ago(seconds: u32) -> String {
    match seconds {
        0..60 => format!("{seconds} s ago"),
        60..3600 => format!("{} min ago", seconds / 60),
        3600..86_400 => format!("{} h ago", seconds / 3600),
        _ => format!("{} d ago", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_callers_are_short() {
        let told = [5, 119, 7200, 86_400 * 3].map(ago);
        assert_eq!(told, ["5 s ago", "1 min ago", "2 h ago", "3 d ago"]);
        let role = short_caller("arn:aws:iam::111122223333:role/checkout");
        assert_eq!(role, "role/checkout (111122223333)");
        assert_eq!(short_caller("s3.amazonaws.com"), "s3.amazonaws.com");
    }
}
