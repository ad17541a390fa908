//! `meridian audit verify`: holds audit logs against what other Regions remember of them. Reads
//! files alone, so that it can run where nobody of the deployment gets.

use clap::Args;
use kms_audit::{LogText, Problem, RememberedLog, Verdict, verify};
use kms_types::NodeId;
use meridian_local::say;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
};

use super::signers::{Keys, Signers};
use crate::failure::Failure;

/// Most problems of one log that are printed.
const MOST_SHOWN: usize = 100;

/// Flags of `audit verify`.
#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    logs: Logs,
    /// The Regions' public keys, as `meridian audit keys` prints them: what is remembered must be
    /// signed with them.
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Which files are read.
#[derive(Debug, Args)]
pub(super) struct Logs {
    /// The `audit` directory of a node, or a copy; repeat for more [default: those of the local
    /// cluster].
    #[arg(long, value_name = "DIR", requires = "remembered")]
    log: Vec<PathBuf>,
    /// The `remembered` directory of a node of another Region, or a copy; repeat for more.
    #[arg(long, value_name = "DIR", requires = "log")]
    remembered: Vec<PathBuf>,
    /// The cluster's directory.
    #[arg(
        long,
        env = "MERIDIAN_DATA_DIR",
        default_value = ".meridian/local",
        value_name = "DIR"
    )]
    data_dir: PathBuf,
}

/// The log of a node, and what others remember of it.
pub(super) struct Known {
    /// Region and number of the node.
    name: String,
    pub(super) directory: PathBuf,
    pub(super) node: NodeId,
    pub(super) remembered: RememberedLog,
}

/// A log that somebody remembers, and what it is worth.
struct Judged {
    name: String,
    text: LogText,
    remembered: RememberedLog,
    verdict: Verdict,
    signers: Option<Signers>,
}

pub(super) fn run(args: &VerifyArgs) -> Result<(), Failure> {
    let keys = args.keys.as_deref().map(Keys::read).transpose()?;
    let mut judged = Vec::new();
    for known in args.logs.known()? {
        judged.push(judge(known, keys.as_ref())?);
    }
    let answer: Vec<Value> = judged.iter().map(shown).collect();
    let unseen = args.logs.unseen()?;
    say::answer(
        args.json,
        &json!({ "logs": answer, "unseen": unseen }),
        || {
            judged.iter().for_each(print);
            for log in &unseen {
                say!("Not seen: the log {log}, which another Region remembers.");
            }
            if judged.is_empty() {
                say!(
                    "No other Region remembers any of these logs. A log is known by its `.id` file."
                );
            }
        },
    );
    let is_sound = |log: &Judged| log.verdict.problems.is_empty() && log.text.unreadable.is_empty();
    let is_genuine = judged.iter().all(is_sound);
    match is_genuine && !judged.is_empty() {
        true => Ok(()),
        false => Err(Failure::NotGenuine),
    }
}

impl Logs {
    /// Those of which somebody remembers something, each with who remembers most.
    pub(super) fn known(&self) -> io::Result<Vec<Known>> {
        let (logs, remembered) = self.directories()?;
        let known = logs.into_iter().map(|log| find(log, &remembered));
        Ok(known
            .collect::<io::Result<Vec<_>>>()?
            .into_iter()
            .flatten()
            .collect())
    }

    /// Those that somebody remembers and that are not there: `<region>-<node>-<id>`.
    fn unseen(&self) -> io::Result<BTreeSet<String>> {
        let (logs, remembered) = self.directories()?;
        let mut unseen = BTreeSet::new();
        for directory in remembered {
            for known in fs::read_dir(directory)? {
                unseen.insert(known?.file_name().to_string_lossy().into_owned());
            }
        }
        for log in logs {
            if let Some((node, id)) = name_of(&log)? {
                unseen.retain(|name| !is_memory_of(name, node, &id));
            }
        }
        Ok(unseen)
    }

    /// Of the logs, and of what is remembered.
    fn directories(&self) -> io::Result<(Vec<PathBuf>, Vec<PathBuf>)> {
        Ok(match self.log.is_empty() {
            true => (
                directories(&self.data_dir, "audit")?,
                directories(&self.data_dir, "remembered")?,
            ),
            false => (self.log.clone(), self.remembered.clone()),
        })
    }
}

fn is_memory_of(name: &str, node: NodeId, id: &str) -> bool {
    name.ends_with(&format!("-{node}-{id}"))
}

/// `<region>/node-<n>/data/<name>` of a local cluster.
fn directories(data_dir: &Path, name: &str) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for region in fs::read_dir(data_dir)? {
        let region = region?.path();
        let Ok(nodes) = fs::read_dir(region) else {
            continue;
        };
        for node in nodes {
            let directory = node?.path().join("data").join(name);
            found.extend(Some(directory).filter(|directory| directory.is_dir()));
        }
    }
    found.sort();
    Ok(found)
}

fn find(log: PathBuf, remembered: &[PathBuf]) -> io::Result<Option<Known>> {
    let Some((node, id)) = name_of(&log)? else {
        return Ok(None);
    };
    let mut best: Option<(String, RememberedLog)> = None;
    for directory in remembered {
        for known in fs::read_dir(directory)? {
            let known = known?.path();
            let name = known
                .file_name()
                .map(|name| name.to_string_lossy().into_owned());
            let Some(name) = name.filter(|name| is_memory_of(name, node, &id)) else {
                continue;
            };
            let known = RememberedLog::read(&known)?;
            let end = |log: &RememberedLog| log.first + log.leaves.len() as u64;
            if best
                .as_ref()
                .is_none_or(|(_, best)| end(best) < end(&known))
            {
                best = Some((name, known));
            }
        }
    }
    Ok(best.map(|(name, remembered)| Known {
        name: name.trim_end_matches(&format!("-{id}")).to_owned(),
        directory: log,
        node,
        remembered,
    }))
}

fn judge(known: Known, keys: Option<&Keys>) -> Result<Judged, Failure> {
    let Known {
        name,
        directory,
        node,
        remembered,
    } = known;
    let signers = match keys {
        Some(keys) => Some(keys.signers(&remembered.checkpoint)?),
        None => None,
    };
    let text = LogText::read(&directory, node)?;
    let RememberedLog { first, leaves, .. } = &remembered;
    let verdict = verify(&text.leaves, leaves, *first, text.deleted_until);
    Ok(Judged {
        name,
        text,
        remembered,
        verdict,
        signers,
    })
}

/// Which node's log lies there, and what it is called.
fn name_of(log: &Path) -> io::Result<Option<(NodeId, String)>> {
    for entry in fs::read_dir(log)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let node = name
            .strip_prefix("audit-")
            .and_then(|name| name.strip_suffix(".id"));
        if let Some(node) = node.and_then(|node| node.parse().ok()) {
            return Ok(Some((node, fs::read_to_string(&path)?)));
        }
    }
    Ok(None)
}

fn print(log: &Judged) {
    let Judged {
        name,
        remembered,
        verdict,
        signers,
        text,
        ..
    } = log;
    let Verdict {
        genuine,
        not_covered,
        forgotten,
        problems,
    } = verdict;
    let all = remembered.leaves.len();
    say!(
        "{name}: {genuine} of {all} remembered records are as they were; {not_covered} newer ones \
         are not covered yet"
    );
    if *forgotten > 0 {
        say!("  {forgotten} older ones are not remembered any more, and were not checked");
    }
    if text.deleted_until > remembered.first {
        say!(
            "  the log says that the node has deleted the records before {}",
            text.deleted_until
        );
    }
    if let Some(signers) = signers {
        say!("  signed by {signers}");
    }
    for why in &text.unreadable {
        say!("  {why}");
    }
    for problem in problems.iter().take(MOST_SHOWN) {
        say!("  {}", sentence(log, *problem));
    }
    if let Some(more @ 1..) = problems.len().checked_sub(MOST_SHOWN) {
        say!("  and {more} more");
    }
}

fn sentence(log: &Judged, problem: Problem) -> String {
    let at = |found| match log.text.place(found) {
        Some((path, line)) => format!("{}:{line}", path.display()),
        None => String::new(),
    };
    match problem {
        Problem::Changed { record, found } => format!("record {record} was changed: {}", at(found)),
        Problem::Dropped { record } => format!("record {record} is gone"),
        Problem::Moved { record, found } => format!("record {record} was moved: {}", at(found)),
        Problem::Added { found } => format!("a record was added: {}", at(found)),
    }
}

fn shown(log: &Judged) -> Value {
    let problems = log.verdict.problems.iter();
    let problems = problems.map(|problem| sentence(log, *problem));
    let problems: Vec<String> = log
        .text
        .unreadable
        .iter()
        .cloned()
        .chain(problems)
        .collect();
    json!({
        "log": log.name,
        "genuine": log.verdict.genuine,
        "notCovered": log.verdict.not_covered,
        "forgotten": log.verdict.forgotten,
        "deletedUntil": log.text.deleted_until,
        "signedBy": log.signers.as_ref().map(|signers| &signers.regions),
        "problems": problems,
    })
}
