//! The result of a test. Its JSON form is an interface: fields are added, never renamed.

mod html;
mod junit;
mod text;

use kms_os::{error::io_error, file::write_output};
use meridian_report::Verdict;
use serde::Serialize;
use std::{fs, path::Path};

use crate::{
    cost::Cost,
    error::Error,
    judge::{Judgement, Run},
    options::Options,
    weakness::Weakness,
};

#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) verdict: Verdict,
    command: String,
    /// Why the test ended early, followed by the output of the command that failed.
    stopped: Option<String>,
    findings: Vec<Finding>,
    runs: Vec<RunResult>,
    pub(crate) cost: Cost,
    /// `false` if `--only` has left runs out.
    complete: bool,
}

#[derive(Debug, Serialize)]
struct Finding {
    name: Weakness,
    severity: Severity,
    run: String,
    fault: String,
    call: String,
    happened: String,
    fix: &'static str,
    reproduce: String,
    /// The end of what the program printed.
    output: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Severity {
    Failure,
    Waived,
    /// It would be a failure with `--must-survive region-loss`.
    Note,
}

#[derive(Debug, Serialize)]
struct RunResult {
    name: String,
    fault: String,
    verdict: Verdict,
    detail: String,
    calls: usize,
    seconds: f64,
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
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            verdict: Verdict::Inconclusive,
            command: shell_words::join(&options.command),
            stopped: None,
            findings: Vec::new(),
            runs: Vec::new(),
            cost: Cost::default(),
            complete: options.only.is_empty(),
        }
    }

    /// Adds the result of a run. Returns one line about it.
    pub(crate) fn add(
        &mut self,
        options: &Options,
        name: &str,
        fault: &str,
        judgement: Judgement,
        run: Option<&Run>,
    ) -> String {
        let mut verdict = Verdict::Passed;
        let mut details: Vec<String> = run.iter().map(ToString::to_string).collect();
        match judgement {
            Judgement::Passed => {}
            Judgement::NotJudged(why) => {
                verdict = Verdict::Inconclusive;
                details = vec![why];
            }
            Judgement::Found(observations) => {
                for found in observations {
                    let severity = if options.waived.contains(&found.weakness) {
                        Severity::Waived
                    } else if found.weakness.is_about_failover()
                        && !options.must_survive_region_loss
                    {
                        Severity::Note
                    } else {
                        verdict = Verdict::Failed;
                        Severity::Failure
                    };
                    details.push(format!(
                        "{} ({})",
                        found.weakness,
                        severity.word().to_lowercase()
                    ));
                    // Several runs can show one weakness of one call.
                    if !self
                        .findings
                        .iter()
                        .any(|known| known.name == found.weakness && known.call == found.call)
                    {
                        self.findings.push(Finding {
                            name: found.weakness,
                            severity,
                            run: name.to_owned(),
                            fault: fault.to_owned(),
                            call: found.call,
                            happened: found.happened,
                            fix: found.weakness.fix(),
                            reproduce: options.reproduce(name),
                            output: run.map(|run| run.output.clone()).unwrap_or_default(),
                        });
                    }
                }
            }
        }
        details.dedup();
        let detail = details.join("; ");
        let line = format!("{} {name}  {detail}", verdict.word());
        self.runs.push(RunResult {
            name: name.to_owned(),
            fault: fault.to_owned(),
            verdict,
            detail,
            calls: run.map_or(0, |run| run.calls.len()),
            seconds: run.map_or(0.0, |run| run.duration.as_secs_f64()),
        });
        line
    }

    /// Sets the verdict. `stopped` says why the test ended early.
    pub(crate) fn conclude(&mut self, stopped: Option<String>) {
        self.findings.sort_by_key(|finding| finding.severity);
        self.stopped = stopped.or_else(|| {
            self.runs
                .is_empty()
                .then(|| "no run applies to this program".into())
        });
        let stopped = self.stopped.iter().map(|_| Verdict::Inconclusive);
        self.verdict = Verdict::overall(self.runs.iter().map(|run| run.verdict).chain(stopped));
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
            .filter(|run| run.verdict == verdict)
            .count()
    }

    fn summary(&self) -> String {
        format!(
            "{} runs passed, {} failed, {} could not be judged{}.",
            self.count(Verdict::Passed),
            self.count(Verdict::Failed),
            self.count(Verdict::Inconclusive),
            if self.complete {
                ""
            } else {
                "; --only left the others out"
            },
        )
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
    fn fields(&self) -> [(&'static str, &str); 5] {
        [
            ("Call", &self.call),
            ("Fault", &self.fault),
            ("Result", &self.happened),
            ("Fix", self.fix),
            ("Repeat", &self.reproduce),
        ]
    }
}
