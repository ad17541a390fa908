//! `meridian audit verify`: holds audit logs against what other Regions remember of them. Reads
//! files alone, so that it can run where nobody of the deployment gets.

use clap::Args;
use kms_audit::{LogText, LostLogChange, Problem, Verdict};
use kms_os::{say, verdict::Checks};
use serde_json::{Value, json};
use std::{collections::BTreeMap, ops::Range, path::PathBuf, thread, time::Duration};

use super::{
    escape_text,
    logs::{Log, LogName, Logs, Memories, unreadable},
    lost_log::{self, LostTail},
    signers::{Keys, Signers},
};
use crate::failure::Failure;

/// Most problems of one log that are printed.
const MOST_SHOWN: usize = 100;
/// Other Regions remember a record within a second.
const UNTIL_REMEMBERED: Duration = Duration::from_secs(3);

/// Flags of `audit verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    logs: Logs,
    /// Also verify the signatures on the hashes, with the public keys from `meridian audit keys`.
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Accept that this log is missing, for example after a disk failure; may be repeated.
    #[arg(long, value_name = "REGION-NODE-ID")]
    lost: Vec<LogName>,
    /// Accept records that have no stored hashes, and so are not verified: the newest in a copy of
    /// a busy log, and those that are older than the other Regions' retention.
    #[arg(long)]
    accept_unverified: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// All that was found.
#[derive(Default)]
struct Report {
    judged: Vec<Judged>,
    /// Where there are records that no other Region remembers.
    not_remembered: Vec<PathBuf>,
    /// Remembered, and neither read nor expected.
    unseen: Vec<LogName>,
    /// Remembered, and not where they should be.
    missing: Vec<LogName>,
    /// Where a node should have a log, which is neither there nor remembered.
    absent: Vec<PathBuf>,
    /// A log of `not_remembered` has records, or files that cannot be read.
    has_unchecked_records: bool,
}

/// A log that somebody remembers, and what it is worth.
struct Judged {
    name: LogName,
    directory: PathBuf,
    text: LogText,
    deleted_until: u64,
    /// The records that have stored hashes.
    covered: Range<u64>,
    lost_log_changes: Vec<LostLogChange>,
    verdict: Verdict,
    signers: Option<Signers>,
    /// Present for an imported log.
    lost_tail: Option<LostTail>,
}

pub(super) fn run(args: &VerifyArgs) -> Result<(), Failure> {
    let mut report = Report::of(args)?;
    let mut is_behind = false;
    // The newest records of a node may not have reached another Region yet.
    let has_new_records = report.judged.iter().any(|log| log.verdict.not_covered > 0);
    let awaits_hashes = has_new_records && !args.accept_unverified;
    if awaits_hashes || args.logs.are_all() && report.has_unchecked_records {
        thread::sleep(UNTIL_REMEMBERED);
        let earlier = std::mem::replace(&mut report, Report::of(args)?);
        is_behind = earlier.judged.iter().any(|before| {
            let mut logs = report.judged.iter();
            logs.any(|log| log.name == before.name && log.covered.end < before.end())
        });
    }
    say::answer(args.json, &report.as_json(), || report.print());
    let logs = || report.judged.iter();
    // No node has two logs.
    let is_planted = |log: &Judged| report.not_remembered.contains(&log.directory);
    // In a whole cluster, a node without records has nothing to check.
    let lacks_hashes = match args.logs.are_all() {
        true => report.has_unchecked_records || !report.absent.is_empty() || logs().len() == 0,
        false => !report.not_remembered.is_empty(),
    };
    let has_old_records = logs().any(|log| log.verdict.forgotten > 0);
    let is_changed = logs().any(|log| !sentences(log).is_empty() || is_planted(log));
    let checks = Checks::default()
        .fail_if(
            is_changed || !report.missing.is_empty(),
            "the audit records do not match their stored hashes",
        )
        .skip_if(
            lacks_hashes,
            "no other Region stores hashes of some audit records, so they could not be verified",
        )
        .skip_if(
            (is_behind || has_old_records) && !args.accept_unverified,
            "no other Region stores hashes of the newest or oldest records; --accept-unverified \
             accepts that",
        );
    Ok(checks.conclude()?)
}

impl Judged {
    fn end(&self) -> u64 {
        self.covered.end + self.verdict.not_covered
    }
}

impl Report {
    fn of(args: &VerifyArgs) -> Result<Self, Failure> {
        let keys = args.keys.as_deref().map(Keys::read).transpose()?;
        // Before the logs, which only grow: a log that begins meanwhile is not missing.
        let memories = args.logs.memories()?;
        let mut report = Self::default();
        for log in args.logs.logs()? {
            match judge(&log, &memories, keys.as_ref(), &[])? {
                Some(judged) => report.judged.push(judged),
                None => {
                    let text = LogText::read(&log.directory, log.node, |_| ());
                    let (text, ()) = text.map_err(unreadable(&log.directory))?;
                    report.has_unchecked_records |= text.lines > 0 || !text.unreadable.is_empty();
                    report.not_remembered.push(log.directory);
                }
            }
        }
        report.judge_imports(&memories, keys.as_ref())?;
        let read = || report.judged.iter().map(|log| &log.name);
        // Whoever deletes a whole log gets a new one with the next start.
        let is_expected = |name: &LogName| {
            let mut running = report.judged.iter().filter(|log| log.lost_tail.is_none());
            let has_successor = running.any(|log| log.name.writer() == name.writer());
            (args.logs.are_all() || has_successor) && !args.lost.contains(name)
        };
        let absent = memories
            .names()
            .filter(|name| read().all(|read| read != *name));
        (report.missing, report.unseen) = absent.cloned().partition(is_expected);
        for (writer, directory) in args.logs.absent()? {
            if memories.names().all(|name| name.writer() != writer) {
                report.absent.push(directory);
            }
        }
        Ok(report)
    }

    /// Adds the logs that the judged ones have imported.
    fn judge_imports(&mut self, memories: &Memories, keys: Option<&Keys>) -> Result<(), Failure> {
        let mut imports: BTreeMap<LogName, (Log, Vec<LostLogChange>)> = BTreeMap::new();
        for own in &self.judged {
            for change in own.lost_log_changes.iter().cloned() {
                let (LostLogChange::Imported(end) | LostLogChange::Deleted(end)) = &change;
                let copies = own.directory.with_file_name("audit-copies");
                let copy = Log {
                    directory: copies.join(format!("{}-{}", end.node, end.log_id)),
                    node: end.node,
                    id: Some(end.log_id.clone()),
                };
                // Without hashes, as after the loss of all Regions, nothing can vouch for it.
                let name = memories.names_of(&copy).next().cloned();
                if let Some(name) = name {
                    imports
                        .entry(name)
                        .or_insert((copy, Vec::new()))
                        .1
                        .push(change);
                }
            }
        }
        imports.retain(|_, (_, changes)| {
            changes
                .iter()
                .any(|it| matches!(it, LostLogChange::Imported(_)))
        });
        for (name, (copy, changes)) in &imports {
            // One that `--log` names has been judged without its import.
            let mut named = Vec::new();
            for log in self.judged.extract_if(.., |log| log.name == *name) {
                named.push(Log {
                    directory: log.directory,
                    node: copy.node,
                    id: copy.id.clone(),
                });
            }
            for log in named.iter().chain(named.is_empty().then_some(copy)) {
                self.judged.extend(judge(log, memories, keys, changes)?);
            }
        }
        Ok(())
    }

    fn print(&self) {
        self.judged.iter().for_each(print);
        for directory in &self.not_remembered {
            let directory = directory.display();
            say!("Not checked: `{directory}` has a log for which no other Region stores hashes.");
        }
        for directory in &self.absent {
            let directory = directory.display();
            say!(
                "Not checked: `{directory}` has no log, and no other Region stores hashes of one."
            );
        }
        for log in &self.unseen {
            say!("Not checked: the log {log}, whose hashes another Region stores.");
        }
        for log in &self.missing {
            say!(
                "The log {log} is missing, but another Region stores its hashes. If it is \
                 elsewhere, or was lost with its node's disk, pass --lost {log}"
            );
        }
    }

    fn as_json(&self) -> Value {
        let names = |logs: &[LogName]| logs.iter().map(ToString::to_string).collect::<Vec<_>>();
        let directories = self.not_remembered.iter();
        json!({
            "logs": self.judged.iter().map(shown).collect::<Vec<_>>(),
            "notRemembered": directories.map(|path| path.to_string_lossy()).collect::<Vec<_>>(),
            "unseen": names(&self.unseen),
            "missing": names(&self.missing),
            "absent": self.absent.iter().map(|path| path.to_string_lossy()).collect::<Vec<_>>(),
        })
    }
}

/// What a log may be called, the likeliest first: a comparison with another log loads both.
fn candidates<'a>(log: &'a Log, memories: &'a Memories) -> Result<Vec<&'a LogName>, Failure> {
    const SAMPLE_STEP: usize = 1_024;
    let mut names = Vec::from_iter(memories.names_of(log));
    if names.len() < 2 || !log.directory.exists() {
        return Ok(names);
    }
    let (_, sample) = LogText::read(&log.directory, log.node, |found| {
        Vec::from_iter(found.step_by(SAMPLE_STEP))
    })
    .map_err(unreadable(&log.directory))?;
    // `judge` reports a candidate that cannot be read.
    names.sort_by_cached_key(|name| {
        let remembered = memories.read(name).ok().flatten();
        let shared = remembered.and_then(|it| it.numbers(sample.iter().copied()).ok());
        shared.is_none_or(|it| it.is_empty())
    });
    Ok(names)
}

/// None if nobody remembers it. `imports` are the changes that other logs record about this one.
fn judge(
    log: &Log,
    memories: &Memories,
    keys: Option<&Keys>,
    imports: &[LostLogChange],
) -> Result<Option<Judged>, Failure> {
    for name in candidates(log, memories)? {
        // Before the records, so that all that is remembered was written when they are read.
        let Some(remembered) = memories.read(name)? else {
            continue;
        };
        let failed = unreadable(&remembered.directory);
        // Retention deletes the directory of an imported log with its last file.
        let (text, comparison) = match log.directory.exists() {
            true => LogText::read(&log.directory, log.node, |found| remembered.compare(found))
                .map_err(unreadable(&log.directory))?,
            false => (LogText::default(), remembered.compare(std::iter::empty())),
        };
        let comparison = comparison.map_err(&failed)?;
        let mut deleted_until = text.deleted_until(&remembered).map_err(&failed)?;
        // The node may have deleted a file just now.
        if deleted_until < text.said_deleted_until() {
            thread::sleep(UNTIL_REMEMBERED);
            if let Some(later) = memories.read(name)? {
                deleted_until = text
                    .deleted_until(&later)
                    .map_err(unreadable(&later.directory))?;
            }
        }
        let first = remembered.records.start;
        let (verdict, lost_tail) = if imports.is_empty() {
            (comparison.verdict(first, deleted_until), None)
        } else {
            let of_part = |kept| comparison.verdict_of_part(first, deleted_until, kept);
            let judged = lost_log::judge(of_part, &remembered, text.last.as_ref(), imports);
            let (verdict, tail) = judged.map_err(&failed)?;
            (verdict, Some(tail))
        };
        // Every record has random ids: one that is remembered tells whose the files are.
        if log.id.is_none() && verdict.genuine == 0 {
            continue;
        }
        let signers = keys.map(|keys| keys.signers(&remembered.checkpoint));
        return Ok(Some(Judged {
            name: name.clone(),
            signers: signers.transpose()?,
            lost_tail,
            directory: log.directory.clone(),
            lost_log_changes: text.lost_log_changes(&comparison),
            text,
            deleted_until,
            covered: remembered.records,
            verdict,
        }));
    }
    Ok(None)
}

fn print(log: &Judged) {
    let Judged {
        name,
        covered,
        verdict,
        signers,
        text,
        deleted_until,
        ..
    } = log;
    let Verdict {
        genuine,
        not_covered,
        forgotten,
        ..
    } = verdict;
    let name = name.writer();
    let all = covered.end - covered.start;
    say!(
        "{name}: {genuine} of {all} records match their stored hashes; {not_covered} newer ones \
         are not covered yet"
    );
    if let Some(LostTail {
        records: records @ 1..,
        after,
    }) = &log.lost_tail
    {
        let end = covered.end;
        let after = escape_text(after.as_deref().unwrap_or_default());
        say!(
            "  records {} to {}, after {after}, were lost with the node",
            end - records,
            end - 1
        );
    }
    if *forgotten > 0 {
        say!("  {forgotten} older ones no longer have stored hashes, and were not checked");
    }
    if *deleted_until > covered.start {
        say!("  the log says that the node has deleted the records before {deleted_until}");
    }
    if *deleted_until < text.said_deleted_until() {
        let until = text.said_deleted_until();
        say!(
            "  no other Region has recorded its deletion of the records before {until}: if it was \
             cut off from them, verify again when it is back"
        );
    }
    if let Some(signers) = signers {
        say!("  signed by {signers}");
    }
    let problems = sentences(log);
    for problem in problems.iter().take(MOST_SHOWN) {
        say!("  {problem}");
    }
    if let Some(more @ 1..) = problems.len().checked_sub(MOST_SHOWN) {
        say!("  and {more} more");
    }
}

/// Records that are gone together are one sentence.
fn sentences(log: &Judged) -> Vec<String> {
    let follows = |one: &Problem, next: &Problem| match (one, next) {
        (Problem::Dropped { record }, Problem::Dropped { record: next }) => record + 1 == *next,
        _ => false,
    };
    let runs = log.verdict.problems.chunk_by(follows);
    let of_records = runs.filter_map(|run| Some(sentence(log, *run.first()?, run.len() as u64)));
    let of_files = log.text.unreadable.iter().cloned();
    of_files.chain(of_records).collect()
}

fn sentence(log: &Judged, first: Problem, count: u64) -> String {
    let at = |found| match log.text.place(found) {
        Some((path, line)) => format!("{}:{line}", path.display()),
        None => String::new(),
    };
    match first {
        Problem::Changed { record, found } => format!("record {record} was changed: {}", at(found)),
        Problem::Dropped { record } if count == 1 => format!("record {record} is gone"),
        Problem::Dropped { record } => {
            format!("records {record} to {} are gone", record + count - 1)
        }
        Problem::Moved { record, found } => format!("record {record} was moved: {}", at(found)),
        Problem::Added { found } => format!("a record was added: {}", at(found)),
    }
}

fn shown(log: &Judged) -> Value {
    json!({
        "log": log.name.writer(),
        "genuine": log.verdict.genuine,
        "notCovered": log.verdict.not_covered,
        "forgotten": log.verdict.forgotten,
        "lostTail": log.lost_tail,
        "deletedUntil": log.deleted_until,
        "signedBy": log.signers.as_ref().map(|signers| &signers.regions),
        "problems": sentences(log),
    })
}
