//! `meridian key safe-to-delete`: who would miss a key. Never says `safe` of what it could not see.

mod evidence;
mod rule;

use clap::Args;
use kms_os::{
    say,
    span::Span,
    verdict::{Checks, Verdict},
};
use kms_types::Timestamp;
use serde_json::{Value, json};
use std::collections::BTreeSet;

use self::{
    evidence::{Evidence, is_crypto},
    rule::{DeletionVerdict, judge},
};
use super::audit::{ago, answer, escape_text, since};
use crate::{failure::Failure, operate::target::Target};

/// Flags of `key safe-to-delete`.
#[derive(Debug, Args)]
pub struct SafeToDeleteArgs {
    /// Key id, key ARN or alias.
    key: String,
    /// How long the key must have been unused, or disabled.
    #[arg(long, value_name = "SPAN", default_value = "90d")]
    unused_for: Span,
    /// Call any idle key safe, and accept the loss of data that is still encrypted under it.
    #[arg(long)]
    accept_idle: bool,
    /// Accept that records of a removed or replaced node, or from before a restore, may be lost.
    #[arg(long)]
    ignore_former_nodes: bool,
    #[command(flatten)]
    access: Target,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command. It fails unless the key is safe to delete.
pub(super) async fn run(args: &SafeToDeleteArgs) -> Result<(), Failure> {
    let evidence = evidence::collect(args).await?;
    let report = Report::of(&evidence, args);
    answer(args.json, &report.as_json(), || report.print());
    Ok(report.checks.conclude()?)
}

struct Report<'a> {
    evidence: &'a Evidence,
    checks: Checks,
    /// Why nobody can know, and what to do.
    doubts: Vec<String>,
    ask_again_at: Option<String>,
    unused_for: Span,
    aliases: BTreeSet<&'a str>,
    grants: u64,
}

impl<'a> Report<'a> {
    fn of(evidence: &'a Evidence, args: &SafeToDeleteArgs) -> Self {
        let period = args.unused_for;
        let was_attempted = evidence.last_attempt_s >= Some(evidence.from_s);
        let verdict = match &evidence.key {
            Some(key) if !args.accept_idle => Some(judge(key, evidence.from_s)),
            _ if was_attempted => Some(DeletionVerdict::InUse),
            _ => args.accept_idle.then_some(DeletionVerdict::Safe),
        };
        let period_after = |start_s: u32| {
            let start_ms = (u64::from(start_s) + 1) * 1_000;
            Timestamp::from_millis(start_ms.saturating_add(period.as_ms())).to_rfc3339()
        };
        let replies = || evidence.found.keys.iter().map(|(_, reply)| reply);
        let mut doubts = Vec::from_iter(evidence.doubts.iter().cloned());
        let mut ask_again_at = None;
        match verdict {
            Some(DeletionVerdict::Safe | DeletionVerdict::InUse) => {}
            Some(DeletionVerdict::TooRecent { since_s }) => {
                let at = ask_again_at.insert(period_after(since_s));
                doubts.push(format!(
                    "it was created or disabled in the last {period}, or the retained records are \
                     newer than that: disable it if it is enabled, and ask again at {at}"
                ));
            }
            Some(DeletionVerdict::NeedsDisabling) => {
                let at = ask_again_at.insert(period_after(evidence.now_s));
                doubts.push(format!(
                    "it is idle, but ciphertexts, a grant or its public key may still need it: \
                     disable it in every Region now, and ask again at {at}"
                ));
            }
            None if replies().any(|reply| reply.is_there) => doubts
                .push("a node cannot report the key's age and state until it is upgraded".into()),
            None => {}
        }
        let checks = Checks::default()
            .fail_if(verdict == Some(DeletionVerdict::InUse), "the key is in use")
            .skip_if(
                verdict != Some(DeletionVerdict::Safe) || !doubts.is_empty(),
                "the key is not known to be safe to delete",
            );
        let aliases = replies().flat_map(|reply| &reply.aliases);
        Self {
            evidence,
            checks,
            doubts,
            ask_again_at,
            unused_for: period,
            aliases: aliases.map(String::as_str).collect(),
            grants: replies()
                .map(|reply| reply.grants)
                .max()
                .unwrap_or_default(),
        }
    }

    fn verdict(&self) -> &'static str {
        match self.checks.verdict() {
            Verdict::Passed => "safe",
            Verdict::Inconclusive => "unknown",
            Verdict::Failed => "in use",
        }
    }

    fn as_json(&self) -> Value {
        json!({
            "verdict": self.verdict(),
            "last_used_s": self.evidence.last_used_s,
            "unknown": &self.doubts,
            "ask_again_at": &self.ask_again_at,
            "aliases": &self.aliases,
            "grants": self.grants,
            "uses": &self.evidence.found.uses.uses,
            "statement": statement(self.unused_for),
        })
    }

    fn print(&self) {
        let Evidence {
            found,
            now_s,
            last_used_s,
            last_attempt_s,
            ..
        } = self.evidence;
        let ago = |time_s: u32| ago(now_s.saturating_sub(time_s));
        match last_used_s {
            Some(last_s) => say!("{}: last used {}", self.verdict(), ago(*last_s)),
            None => say!("{}: no use was found", self.verdict()),
        }
        if let Some(attempt_s) = last_attempt_s.filter(|_| last_attempt_s > last_used_s) {
            say!("  somebody tried to use it {}", ago(attempt_s));
        }
        for doubt in &self.doubts {
            say!("  {}", escape_text(doubt));
        }
        let users = found.uses.uses.iter();
        let users = users.filter(|found| is_crypto(found) || !found.refused.is_empty());
        for found in users.take(10) {
            let contexts: Vec<&str> = found.contexts.iter().map(String::as_str).collect();
            let with = match contexts.is_empty() {
                true => String::new(),
                false => format!(", with {}", contexts.join(", ")),
            };
            say!(
                "  {} {}{}",
                escape_text(&found.caller),
                ago(found.last_s),
                escape_text(&with)
            );
        }
        if !self.aliases.is_empty() {
            let aliases = Vec::from_iter(self.aliases.iter().copied());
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
