//! Drills: `meridian drill run` on this deployment, its lines as they come, and the reports of all
//! runs, where the command keeps them.

use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::{Child, Command},
    sync::{Notify, OnceCell},
};

use crate::{
    deployment::{Deployment, Refused},
    watch::Watch,
};

/// Where `meridian drill run` keeps its reports, from where it is started.
const STORE: &str = "store";
const MOST_LINES: usize = 2_000;
/// A drill that is interrupted mends what it broke.
const MENDING: Duration = Duration::from_secs(60);

/// A drill that can be run.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct Drill {
    pub(crate) name: String,
    pub(crate) description: String,
}

#[derive(Deserialize)]
struct List {
    drills: Vec<Drill>,
}

/// The drill that runs, or the last one that did.
#[derive(Debug, Clone)]
pub(crate) struct Run {
    pub(crate) name: String,
    pub(crate) begin: Instant,
    /// What it has said.
    pub(crate) lines: Vec<String>,
    /// How it ended.
    pub(crate) end: Option<(Duration, End)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Held,
    /// A check failed, or it could not be carried out.
    Failed,
}

/// The part of `report.json` that pages show.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) description: String,
    pub(crate) started: String,
    pub(crate) command: String,
    pub(crate) passed: bool,
    pub(crate) verdict: String,
    /// Only a report of version 2 has it, and is then inconclusive with the verdict `failed`.
    pub(crate) outcome: String,
    pub(crate) end_ms: u64,
    pub(crate) checks: Vec<Check>,
    pub(crate) figures: BTreeMap<String, serde_json::Value>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Check {
    pub(crate) name: String,
    pub(crate) held: bool,
    pub(crate) detail: String,
}

/// Starts drills, one at a time, and finds their reports.
#[derive(Default)]
pub(crate) struct Drills {
    run: Mutex<Option<Run>>,
    known: OnceCell<Vec<Drill>>,
    stop: Notify,
}

impl Drills {
    /// Those that come with the program.
    pub(crate) async fn known(&self, deployment: &dyn Deployment) -> Result<&[Drill], Refused> {
        let known = self.known.get_or_try_init(async || {
            let words = ["drill", "list", "--json"].map(str::to_owned);
            let output = deployment.program(&words)?.output().await;
            let output = output.map_err(|error| Refused(error.to_string()))?;
            let list: Result<List, _> = serde_json::from_slice(&output.stdout);
            list.map(|list| list.drills)
                .map_err(|error| Refused(error.to_string()))
        });
        known.await.map(Vec::as_slice)
    }

    /// What runs, or ran last.
    pub(crate) fn run(&self) -> Option<Run> {
        self.lock().clone()
    }

    /// Starts one on the deployment that is shown.
    pub(crate) async fn start(
        self: &Arc<Self>,
        watch: &Arc<Watch>,
        name: &str,
        is_quick: bool,
    ) -> Result<(), Refused> {
        let known = self.known(watch.deployment.as_ref()).await?;
        if !known.iter().any(|drill| drill.name == name) {
            return Err(Refused(format!("there is no drill `{name}`")));
        }
        let quick = is_quick.then_some("--quick");
        let words = ["drill", "run", name, "--use-running"]
            .into_iter()
            .chain(quick);
        let words: Vec<String> = words.map(str::to_owned).collect();
        let mut program: Command = watch.deployment.program(&words)?;
        program
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        let mut run = self.lock();
        if run.as_ref().is_some_and(|run| run.end.is_none()) {
            return Err(Refused("a drill is already running".into()));
        }
        let child = program
            .spawn()
            .map_err(|error| Refused(error.to_string()))?;
        *run = Some(Run {
            name: name.to_owned(),
            begin: Instant::now(),
            lines: Vec::new(),
            end: None,
        });
        drop(run);
        tokio::spawn(self.clone().follow(child, watch.clone()));
        Ok(())
    }

    /// Has the drill that runs end, and mend what it broke.
    pub(crate) fn stop(&self) {
        self.stop.notify_one();
    }

    async fn follow(self: Arc<Self>, mut child: Child, watch: Arc<Watch>) {
        let lines = child
            .stderr
            .take()
            .map(|stderr| BufReader::new(stderr).lines());
        if let Some(mut lines) = lines {
            loop {
                let line = tokio::select! {
                    line = lines.next_line() => line,
                    () = self.stop.notified() => {
                        interrupt(&child).await;
                        continue;
                    }
                };
                let Ok(Some(line)) = line else { break };
                self.change(|run| {
                    if run.lines.len() < MOST_LINES {
                        run.lines.push(line);
                    }
                });
                watch.tell();
            }
        }
        let ended = tokio::time::timeout(MENDING, child.wait()).await;
        let held = matches!(ended, Ok(Ok(status)) if status.success());
        let end = if held { End::Held } else { End::Failed };
        self.change(|run| run.end = Some((run.begin.elapsed(), end)));
        watch.after_a_change().await;
    }

    fn change(&self, change: impl FnOnce(&mut Run)) {
        if let Some(run) = self.lock().as_mut() {
            change(run);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Run>> {
        self.run.lock()
    }
}

/// As Ctrl-C does.
async fn interrupt(child: &Child) {
    let process = child.id().and_then(|id| i32::try_from(id).ok());
    if let Some(process) = process.and_then(rustix::process::Pid::from_raw) {
        let _ = rustix::process::kill_process(process, rustix::process::Signal::INT);
    }
}

/// The runs of a drill that have a report, the newest first.
pub(crate) fn reports(drill: &str) -> Vec<(String, Report)> {
    let entries = folder(&[drill]).and_then(|folder| fs::read_dir(folder).ok());
    let names = entries.into_iter().flatten().flatten();
    let mut names: Vec<String> = names
        .filter_map(|entry| entry.file_name().into_string().ok())
        // A link to the newest.
        .filter(|name| name != "latest")
        .collect();
    names.sort_unstable();
    names.reverse();
    let read = |name: String| {
        let text = fs::read(folder(&[drill, &name, "report.json"])?).ok()?;
        Some((name, serde_json::from_slice(&text).ok()?))
    };
    names.into_iter().take(50).filter_map(read).collect()
}

/// The whole report of a run, as the command has written it.
pub(crate) fn whole_report(drill: &str, run: &str) -> Option<String> {
    fs::read_to_string(folder(&[drill, run, "report.html"])?).ok()
}

/// A place in the store; none for names that lead out of it.
fn folder(parts: &[&str]) -> Option<PathBuf> {
    let is_name = |part: &&str| {
        let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        !part.is_empty() && !part.starts_with('.') && part.chars().all(allowed)
    };
    let all = parts.iter().all(is_name);
    all.then(|| {
        parts
            .iter()
            .fold(Path::new(STORE).to_path_buf(), |path, part| path.join(part))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_do_not_lead_out_of_the_store() {
        assert!(folder(&["region-loss", "2026-01-31T12-00-00Z"]).is_some());
        for part in ["..", "", "a/b", ".hidden", "/etc"] {
            assert!(folder(&["region-loss", part]).is_none(), "{part}");
        }
    }
}
