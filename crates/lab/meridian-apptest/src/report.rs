//! The result of a test. Its JSON form is an interface: within a version, fields are only added.

mod files;
mod html;
mod junit;
mod outline;
mod text;

use kms_failover::Cause;
use kms_os::{error::io_error, file::write_output};
use meridian_report::Verdict;
use serde::Serialize;
use std::{collections::BTreeSet, fs, path::Path};

use crate::{
    accepted::{AcceptedFile, AcceptedFinding, KeyLabels, Severity},
    cost::Cost,
    error::Error,
    files::{Isolation, backup::KeptFile, watch::ChangedFile},
    judge::Judgement,
    options::Options,
    progress, timeout_advice,
    weakness::{Impact, Observation, Weakness, value_name},
};

const VERSION: u32 = 2;

/// A judged run, with its output redacted.
#[derive(Default)]
pub(crate) struct RunEntry {
    pub(crate) fault: String,
    pub(crate) judgement: Judgement,
    pub(crate) labels: KeyLabels,
    pub(crate) ending: Option<String>,
    pub(crate) calls: usize,
    pub(crate) seconds: f64,
    pub(crate) output: String,
    pub(crate) check_output: Option<String>,
    pub(crate) warnings: Vec<&'static str>,
    /// Whether the program was stopped while it waited for a response.
    pub(crate) was_waiting: bool,
    /// Whether a Region was lost, and the program did not succeed.
    pub(crate) has_not_survived: bool,
    /// The files that it has written or deleted.
    pub(crate) files: Vec<String>,
    pub(crate) destroyed_outputs: Vec<String>,
    /// The files that a failed run has rewritten, and that no check has read.
    pub(crate) unchecked_files: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    version: u32,
    pub(crate) verdict: Verdict,
    /// Whether the program need not survive a Region's loss, and has not.
    single_region: bool,
    command: String,
    /// Why the test ended early, followed by the output of the command that failed.
    stopped: Option<String>,
    findings: Vec<Finding>,
    runs: Vec<RunResult>,
    pub(crate) cost: Cost,
    /// `false` if `--only` has left runs out.
    complete: bool,
    skipped: Vec<SkippedRun>,
    warnings: Vec<String>,
    isolation: Isolation,
    /// The directory with the files that the setup and the first run have written.
    pub(crate) outputs: Option<String>,
    /// The data directory of the cluster as that run has left it.
    pub(crate) keys: Option<String>,
    pub(crate) kept_files: Vec<KeptFile>,
    pub(crate) changed_files: Vec<ChangedFile>,
    #[serde(skip)]
    destroyed_outputs: BTreeSet<String>,
    #[serde(skip)]
    unchecked_files: BTreeSet<String>,
}

#[derive(Debug, Serialize)]
struct SkippedRun {
    name: String,
    reason: &'static str,
}

#[derive(Debug, Clone, Serialize)]
struct Finding {
    name: Weakness,
    /// Why another Region refuses the call, as the twin names it, or else the name.
    cause: String,
    #[serde(skip)]
    precise_cause: Option<Cause>,
    /// The names and call ids under which it can be accepted.
    #[serde(skip)]
    waivable_as: Vec<(Weakness, String)>,
    severity: Severity,
    impact: Impact,
    run: String,
    fault: String,
    call: String,
    /// The call as a file of accepted findings names it.
    call_id: String,
    happened: String,
    fix: String,
    reproduce: String,
    /// The files that the run has written or deleted, if the weakness is about what it has left.
    files: Vec<String>,
    /// The fix in brief, if the finding only reflects a default of the SDK or of KMS.
    default_fix: Option<&'static str>,
    /// The end of what the program printed.
    output: String,
    /// The same of the check, if it failed.
    check_output: Option<String>,
}

#[derive(Debug, Serialize)]
struct RunResult {
    name: String,
    fault: String,
    verdict: RunVerdict,
    detail: String,
    calls: usize,
    seconds: f64,
    /// Also those that an earlier run has shown.
    #[serde(skip)]
    findings: Vec<Finding>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum RunVerdict {
    /// The program did not survive a Region's loss, and that does not fail the test.
    Excused,
    #[serde(untagged)]
    Judged(Verdict),
}

impl RunVerdict {
    fn judged(self) -> Option<Verdict> {
        match self {
            Self::Excused => None,
            Self::Judged(verdict) => Some(verdict),
        }
    }

    fn word(self) -> &'static str {
        self.judged().map_or("EXCUSED", Verdict::word)
    }
}

impl Severity {
    fn word(self) -> &'static str {
        match self {
            Self::Failure => "FAILURE",
            Self::Waived => "waived",
            Self::Note => "note",
        }
    }
}

impl Report {
    pub(crate) fn new(options: &Options, isolation: Isolation) -> Self {
        Self {
            version: VERSION,
            verdict: Verdict::Inconclusive,
            single_region: false,
            command: shell_words::join(&options.command),
            stopped: None,
            findings: Vec::new(),
            runs: Vec::new(),
            cost: Cost::default(),
            complete: options.only.is_empty(),
            skipped: Vec::new(),
            warnings: Vec::new(),
            isolation,
            outputs: None,
            keys: None,
            kept_files: Vec::new(),
            changed_files: Vec::new(),
            destroyed_outputs: BTreeSet::new(),
            unchecked_files: BTreeSet::new(),
        }
    }

    /// Adds a run, or the reason why it does not apply, and prints a line about it.
    pub(crate) fn add(
        &mut self,
        options: &Options,
        name: &str,
        entry: Result<RunEntry, &'static str>,
    ) {
        let entry = match entry {
            Ok(entry) => entry,
            Err(reason) => {
                return self.skipped.push(SkippedRun {
                    name: name.to_owned(),
                    reason,
                });
            }
        };
        let findings: Vec<Finding> = entry
            .judgement
            .found
            .iter()
            .map(|found| Finding::new(options, name, &entry, found))
            .collect();
        let verdict = match entry.judgement.doubt {
            _ if findings.iter().any(|it| it.severity == Severity::Failure) => {
                RunVerdict::Judged(Verdict::Failed)
            }
            Some(_) => RunVerdict::Judged(Verdict::Inconclusive),
            None if entry.has_not_survived => RunVerdict::Excused,
            None => RunVerdict::Judged(Verdict::Passed),
        };
        self.single_region |= entry.has_not_survived && !options.policy.must_fail_over.get();
        let mut details = Vec::from_iter(entry.judgement.doubt.or(entry.ending));
        for finding in &findings {
            details.push(format!(
                "{} ({})",
                finding.name,
                finding.severity.word().to_lowercase()
            ));
            // Several runs can show one weakness of one call.
            let is_same = |it: &&mut Finding| {
                (it.name, it.precise_cause, &it.call_id)
                    == (finding.name, finding.precise_cause, &finding.call_id)
            };
            match self.findings.iter_mut().find(is_same) {
                None => self.findings.push(finding.clone()),
                // A missing timeout must not hide an endless loop around the same call.
                Some(known) if known.default_fix.is_some() && finding.default_fix.is_none() => {
                    *known = finding.clone()
                }
                Some(_) => {}
            }
        }
        details.dedup();
        let detail = details.join("; ");
        progress(&format!("  {} {name}  {detail}", verdict.word()));
        entry
            .warnings
            .into_iter()
            .for_each(|warning| self.warn(warning.into()));
        self.destroyed_outputs.extend(entry.destroyed_outputs);
        self.unchecked_files.extend(entry.unchecked_files);
        self.runs.push(RunResult {
            name: name.to_owned(),
            fault: entry.fault,
            verdict,
            detail,
            calls: entry.calls,
            seconds: entry.seconds,
            findings,
        });
    }

    pub(crate) fn warn(&mut self, warning: String) {
        if !self.warnings.contains(&warning) {
            progress(&format!("Warning: {warning}."));
            self.warnings.push(warning);
        }
    }

    pub(crate) fn failures(&self) -> AcceptedFile {
        let failures = self
            .findings
            .iter()
            .filter(|it| it.severity == Severity::Failure);
        let entry = |it: &Finding| AcceptedFinding {
            name: it.name.to_string(),
            call: it.call_id.clone(),
            reason: String::new(),
        };
        AcceptedFile {
            finding: failures.map(entry).collect(),
        }
    }

    /// Sets the verdict. `stopped` says why the test ended early.
    pub(crate) fn conclude(&mut self, options: &Options, stopped: Option<String>) {
        self.findings
            .sort_by_key(|finding| (finding.severity, finding.impact));
        for warning in self.file_warnings() {
            self.warn(warning);
        }
        for entry in &options.policy.accepted.finding {
            let found = self.runs.iter().flat_map(|run| &run.findings);
            let mut names = found.clone().flat_map(|it| &it.waivable_as);
            if names.any(|(name, call_id)| entry.covers(*name, call_id)) {
                continue;
            }
            let hint = match found.clone().find(|it| entry.is_for(it.name)) {
                Some(other) => format!("; it was found for `{}`", other.call_id),
                None if self.complete && stopped.is_none() => String::new(),
                None => " in the runs that were made".to_owned(),
            };
            self.warn(format!(
                "`{}` of `{}` is accepted, but was not found{hint}",
                entry.name, entry.call
            ));
        }
        self.stopped = stopped.or_else(|| {
            self.runs
                .is_empty()
                .then(|| "no run applies to this program".into())
        });
        let stopped = self.stopped.iter().map(|_| Verdict::Inconclusive);
        self.verdict = Verdict::overall(
            self.runs
                .iter()
                .map(|run| run.verdict.judged().unwrap_or(Verdict::Passed))
                .chain(stopped),
        );
    }

    pub(crate) fn write(&self, directory: &Path) -> Result<(), Error> {
        fs::create_dir_all(directory).map_err(io_error("create", directory))?;
        let json =
            serde_json::to_string_pretty(self).map_err(|error| Error::System(error.into()))?;
        for (name, text) in [
            ("report.html", self.html()),
            ("report.json", json),
            ("junit.xml", self.junit()),
        ] {
            let path = directory.join(name);
            write_output(&path, text.as_bytes()).map_err(io_error("write", &path))?;
        }
        Ok(())
    }

    fn count(&self, verdict: Verdict) -> usize {
        self.runs
            .iter()
            .filter(|run| run.verdict.judged() == Some(verdict))
            .count()
    }

    fn summary(&self) -> String {
        let passed = self.count(Verdict::Passed);
        let excused = match self
            .runs
            .iter()
            .filter(|it| it.verdict == RunVerdict::Excused)
            .count()
        {
            0 => String::new(),
            count => format!(", {count} excused"),
        };
        format!(
            "{passed} {} passed, {} failed, {} could not be judged{excused}{}.",
            if passed == 1 { "run" } else { "runs" },
            self.count(Verdict::Failed),
            self.count(Verdict::Inconclusive),
            if self.complete {
                ""
            } else {
                "; --only left the others out"
            },
        )
    }

    /// Returns the lines that follow the runs.
    fn closing_lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for runs in self.skipped.chunk_by(|a, b| a.reason == b.reason) {
            let names: Vec<&str> = runs.iter().map(|run| run.name.as_str()).collect();
            lines.extend(
                runs.first()
                    .map(|run| format!("Skipped {}: {}.", names.join(", "), run.reason)),
            );
        }
        lines.extend(self.cost_lines());
        let shown_earlier = self.file_warnings();
        lines.extend(
            self.warnings
                .iter()
                .filter(|warning| !shown_earlier.contains(warning))
                .map(|warning| format!("Warning: {warning}.")),
        );
        lines.extend(
            self.outputs
                .iter()
                .map(|path| format!("The files that it wrote are in {path}")),
        );
        let start = |path: &String| {
            format!(
                "To use its keys: meridian local up --data-dir {}",
                shell_words::quote(path)
            )
        };
        lines.extend(self.keys.iter().map(start));
        lines
    }

    /// Returns the lines about requests and prices; none if there was no baseline.
    fn cost_lines(&self) -> Vec<String> {
        let cost = &self.cost;
        if cost.calls.is_empty() {
            return Vec::new();
        }
        let calls = cost
            .calls
            .iter()
            .map(|(operation, count)| format!("{count} {operation}"));
        let mut lines = vec![
            format!("One run calls {}.", calls.collect::<Vec<_>>().join(", ")),
            format!(
                "At AWS's list prices: ${:.0} per million runs, and ${:.0} a month for \
                 keys and replicas.",
                cost.usd_per_million_runs, cost.keys_usd_per_month
            ),
        ];
        lines.extend(cost.advice.iter().cloned());
        lines
    }
}

impl Finding {
    fn new(options: &Options, run: &str, entry: &RunEntry, found: &Observation) -> Self {
        let name = found.weakness;
        let call = found.call.as_ref();
        let call_id = entry.labels.call_id(call);
        let setting = call
            .filter(|_| name == Weakness::Hang)
            .and_then(|call| timeout_advice::for_user_agent(&call.user_agent));
        let impact = options.policy.impact(name);
        let default_fix = match name {
            Weakness::Hang if entry.was_waiting => setting,
            // The user has asked for failover.
            _ if impact != Impact::Note => None,
            Weakness::NoFailover => Some("To fail over, run it behind `meridian agent`"),
            Weakness::SingleRegionKey => {
                Some("Create the key with MultiRegion=true, and replicate it")
            }
            _ => None,
        };
        let is_about_files = matches!(
            name,
            Weakness::DataLoss | Weakness::FalseSuccess | Weakness::CannotResume
        );
        Self {
            name,
            cause: found
                .cause
                .map_or_else(|| name.to_string(), |it| it.name().to_owned()),
            precise_cause: found.cause,
            waivable_as: entry.labels.names_of(found),
            default_fix,
            files: if is_about_files {
                entry.files.clone()
            } else {
                Vec::new()
            },
            severity: options.policy.severity(found, &entry.labels),
            impact,
            run: run.to_owned(),
            fault: entry.fault.clone(),
            call: call.map(ToString::to_string).unwrap_or_default(),
            call_id,
            happened: found.happened.clone(),
            fix: Vec::from_iter(
                [found.cause.map_or(name.fix(), Cause::fix)]
                    .into_iter()
                    .chain(setting),
            )
            .join(" "),
            reproduce: options.reproduce(run),
            output: entry.output.clone(),
            check_output: entry.check_output.clone(),
        }
    }

    fn fields(&self) -> Vec<(&'static str, String)> {
        let impact = (self.impact < Impact::Failure).then(|| ("Impact", value_name(&self.impact)));
        let cause = self
            .precise_cause
            .map(Cause::name)
            .unwrap_or_default()
            .to_owned();
        let others = [
            ("Cause", &cause),
            ("Call", &self.call),
            ("Fault", &self.fault),
            ("Result", &self.happened),
            ("Files", &files::list(&self.files)),
            ("Fix", &self.fix),
            ("Repeat", &self.reproduce),
        ];
        impact
            .into_iter()
            .chain(others.map(|(name, value)| (name, value.clone())))
            .filter(|(_, value)| !value.is_empty())
            .collect()
    }

    fn outputs(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let check = self.check_output.as_ref().map(|output| ("Check", output));
        [("Output", &self.output)]
            .into_iter()
            .chain(check)
            .filter(|(_, output)| !output.is_empty())
    }
}
