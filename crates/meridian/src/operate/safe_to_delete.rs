//! `meridian key safe-to-delete`: who would miss a key. Never says `safe` of what it could not see.

use clap::Args;
use kms_audit::{Filter, Question, Use};
use kms_os::{say, span::Span};
use kms_types::{Operation, UsageOperation};
use serde_json::{Value, json};
use std::collections::BTreeSet;

use super::audit::{
    Asked, Found, Place, Unseen, answer, describe_gap, escape_text, seconds, since,
};
use crate::{failure::Failure, operate::target::Target};

/// Flags of `key safe-to-delete`.
#[derive(Debug, Args)]
pub struct SafeToDeleteArgs {
    /// Key id, key ARN or alias.
    key: String,
    /// How long the key must have been unused.
    #[arg(long, value_name = "SPAN", default_value = "90d")]
    unused_for: Span,
    /// Accept that records of a removed or replaced node, or from before a restore, may be lost.
    /// Without this flag the verdict is `unknown` until that loss is older than --unused-for.
    #[arg(long)]
    ignore_former_nodes: bool,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// What can be said.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// Somebody used it lately.
    InUse,
    /// Nobody did, as far as everything is known.
    Safe,
    /// Something is not known.
    Unknown,
}

impl Verdict {
    fn name(self) -> &'static str {
        match self {
            Self::InUse => "in use",
            Self::Safe => "safe",
            Self::Unknown => "unknown",
        }
    }
}

/// Runs the command. It fails unless the key is safe to delete.
pub(super) async fn run(args: &SafeToDeleteArgs) -> Result<(), Failure> {
    let place = Place::everywhere(args.access.clone(), args.json);
    let mut asked = Asked::of(&place).await?;
    asked.about(&args.key).await?;
    let found = asked.ask(&Question::Uses(Filter::default()), 0).await?;
    // By a faster clock, a recent use would look old.
    let report = Report::of(
        &found,
        asked.clocks.slowest_s(),
        asked.clocks.slowest_known_s(),
        args,
    );
    answer(args.json, &report.as_json(&found), || report.print(&found));
    match report.verdict {
        Verdict::Safe => Ok(()),
        Verdict::InUse | Verdict::Unknown => Err(Failure::NotSafeToDelete(report.verdict.name())),
    }
}

struct Report {
    verdict: Verdict,
    /// Why nobody can know.
    doubts: Vec<String>,
    /// The last cryptographic use that any Region remembers, in seconds since 1970.
    last_s: Option<u32>,
    now_s: u32,
    unused_for: Span,
    aliases: BTreeSet<String>,
    grants: u64,
}

impl Report {
    fn of(found: &Found, now_s: u32, known_s: u32, args: &SafeToDeleteArgs) -> Self {
        let unused_for = args.unused_for;
        let earliest_s = now_s.saturating_sub(seconds(unused_for.as_ms()));
        // If `now_s` is a guess, the period may start as early as this.
        let checked_from_s = known_s.saturating_sub(seconds(unused_for.as_ms()));
        let of_records = found.uses.uses.iter().filter(|found| is_crypto(found));
        let of_records = of_records.map(|found| found.last_s).max();
        // Regions remember the last use of a key for longer than records are kept.
        let remembered = found.keys.iter().filter_map(|reply| reply.last_used_ms);
        let last_s = remembered.map(seconds).max().max(of_records);
        // A former node can only have lost records from about the time when its copy ends.
        let is_relevant = |unseen: &&Unseen| {
            let is_recent = unseen
                .copied_until_s
                .is_none_or(|until| until >= checked_from_s);
            !unseen.former || is_recent && !args.ignore_former_nodes
        };
        let mut doubts: Vec<String> = found
            .unseen
            .iter()
            .filter(is_relevant)
            .map(|unseen| match unseen.node {
                Some(node) if unseen.former => format!(
                    "the last records of node {node} of {} may be lost: {}; \
                     --ignore-former-nodes accepts that",
                    unseen.region, unseen.why
                ),
                Some(node) => format!(
                    "node {node} of {} could not be checked: {}",
                    unseen.region, unseen.why
                ),
                None if unseen.former => format!(
                    "{}: {}; --ignore-former-nodes accepts that",
                    unseen.region, unseen.why
                ),
                None => format!("{} could not be checked: {}", unseen.region, unseen.why),
            })
            .collect();
        let gaps = found.uses.coverage.gaps.iter();
        let gaps = gaps.filter(|gap| gap.overlaps(Some(checked_from_s), None));
        doubts.extend(gaps.map(describe_gap));
        let uncertain_s = checked_from_s..earliest_s;
        if last_s.is_some_and(|last| uncertain_s.contains(&last)) {
            doubts.push("a Region cannot tell its time, so the last use may be recent".to_owned());
        }
        let is_known = found.keys.iter().any(|reply| reply.is_there);
        if !is_known {
            doubts.push("no Region that was queried has this key".to_owned());
        }
        let verdict = match last_s.is_some_and(|last| last >= earliest_s) {
            true => Verdict::InUse,
            false if doubts.is_empty() => Verdict::Safe,
            false => Verdict::Unknown,
        };
        let replies = || found.keys.iter();
        let grants = replies().map(|reply| reply.grants).max();
        Self {
            verdict,
            doubts,
            last_s,
            now_s,
            unused_for,
            aliases: replies().flat_map(|reply| reply.aliases.clone()).collect(),
            grants: grants.unwrap_or_default(),
        }
    }

    fn as_json(&self, found: &Found) -> Value {
        json!({
            "verdict": self.verdict.name(),
            "last_used_s": self.last_s,
            "unknown": &self.doubts,
            "aliases": &self.aliases,
            "grants": self.grants,
            "uses": &found.uses.uses,
            "statement": statement(self.unused_for),
        })
    }

    fn print(&self, found: &Found) {
        let last = self.last_s.map(|last| {
            let ago = super::audit::ago(self.now_s.saturating_sub(last));
            format!("last used {ago}")
        });
        let last = last.unwrap_or_else(|| match self.verdict {
            Verdict::Unknown => "no use was found, but not everything could be checked".to_owned(),
            Verdict::Safe | Verdict::InUse => {
                "never used, according to the retained records".to_owned()
            }
        });
        say!("{}: {last}", self.verdict.name());
        for doubt in &self.doubts {
            say!("  {}", escape_text(doubt));
        }
        let users = found.uses.uses.iter().filter(|found| is_crypto(found));
        for found in users.take(10) {
            let ago = super::audit::ago(self.now_s.saturating_sub(found.last_s));
            let contexts: Vec<&str> = found.contexts.iter().map(String::as_str).collect();
            let with = match contexts.is_empty() {
                true => String::new(),
                false => format!(", with {}", contexts.join(", ")),
            };
            say!(
                "  {} {ago}{}",
                escape_text(&found.caller),
                escape_text(&with)
            );
        }
        if !self.aliases.is_empty() {
            let aliases: Vec<&str> = self.aliases.iter().map(String::as_str).collect();
            say!("  {} points to it", aliases.join(", "));
        }
        if self.grants > 0 {
            say!("  {} grants would be deleted with it", self.grants);
        }
        if let Some(since) = since(&found.uses.coverage) {
            say!("  records go back to {since}");
        }
        say!("To refuse the deletion of the key while it is in use, add this to its key policy:");
        say!(
            "{}",
            serde_json::to_string_pretty(&statement(self.unused_for)).unwrap_or_default()
        );
    }
}

/// Whoever looks at a key does not use it.
fn is_crypto(found: &Use) -> bool {
    let is_use = |name: &String| {
        let operation = name.parse::<Operation>().ok();
        operation.and_then(UsageOperation::of).is_some()
    };
    found.done.keys().any(is_use)
}

/// `kms:TrailingDaysWithoutKeyUsage` is a condition key of AWS.
fn statement(unused_for: Span) -> Value {
    let days = (unused_for.as_ms() / 86_400_000).max(1);
    json!({
        "Sid": "KeepWhatIsInUse",
        "Effect": "Deny",
        "Principal": "*",
        "Action": ["kms:ScheduleKeyDeletion", "kms:DisableKey"],
        "Resource": "*",
        "Condition": {
            "NumericLessThan": { "kms:TrailingDaysWithoutKeyUsage": days.to_string() }
        }
    })
}
