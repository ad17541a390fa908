//! Runs `meridian drill run`, and reads the reports that it keeps.

use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use std::{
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
    deployment::{Deployment, Purpose, Refused, View},
    form::Form,
    program::query,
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
    pub(crate) needs_application: bool,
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
    pub(crate) has_own_cluster: bool,
    /// Its cluster, while that responds.
    pub(crate) view: Option<Arc<View>>,
    /// How long it took, and its verdict.
    pub(crate) end: Option<(Duration, &'static str)>,
}

/// The part of `report.json` that pages show.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) started: String,
    pub(crate) verdict: String,
    /// Only a report of version 2 has it, and is then inconclusive with the verdict `failed`.
    pub(crate) outcome: String,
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
            let (list, _): (List, _) = query(deployment, &["drill".into(), "list".into()]).await?;
            Ok(list.drills)
        });
        known.await.map(Vec::as_slice)
    }

    /// What runs, or ran last.
    pub(crate) fn run(&self) -> Option<Run> {
        self.lock().clone()
    }

    /// Returns the command for a drill that the console offers.
    async fn command(
        &self,
        deployment: &dyn Deployment,
        name: &str,
        flags: &[&str],
    ) -> Result<Vec<String>, Refused> {
        let mut known = self.known(deployment).await?.iter();
        match known.any(|drill| drill.name == name && !drill.needs_application) {
            true => Ok(["drill", "run", name]
                .iter()
                .chain(flags)
                .map(|word| (*word).to_owned())
                .collect()),
            false => Err(Refused(format!("the console cannot run `{name}`"))),
        }
    }

    /// Returns what a drill would change on the deployment, or why it cannot run there.
    pub(crate) async fn changes(
        &self,
        deployment: &dyn Deployment,
        name: &str,
    ) -> Result<Vec<String>, Refused> {
        #[derive(Deserialize)]
        struct DryRun {
            changes: Vec<String>,
        }
        let words = self
            .command(deployment, name, &["--quick", "--use-running", "--dry-run"])
            .await?;
        Ok(query::<DryRun>(deployment, &words).await?.0.changes)
    }

    /// Starts the drill that a form asks for.
    pub(crate) async fn start(
        self: &Arc<Self>,
        watch: &Arc<Watch>,
        name: &str,
        form: &Form,
    ) -> Result<(), Refused> {
        let has_own_cluster = form.get("cluster").is_none();
        let flags: &[&str] = match form.get("pace") {
            _ if !has_own_cluster => &["--quick", "--use-running"],
            Some("full") => &[],
            _ => &["--quick"],
        };
        let words = self.command(watch.deployment.as_ref(), name, flags).await?;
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
            has_own_cluster,
            view: None,
            end: None,
        });
        drop(run);
        let drills = self.clone();
        let watch = watch.clone();
        let name = name.to_owned();
        tokio::spawn(async move {
            tokio::select! {
                () = drills.follow(child, &watch) => {}
                () = drills.follow_cluster(&name, &watch), if has_own_cluster => {}
            }
        });
        Ok(())
    }

    /// Has the drill that runs end, and mend what it broke.
    pub(crate) fn stop(&self) {
        self.stop.notify_waiters();
    }

    async fn follow_cluster(&self, name: &str, watch: &Watch) {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let newest = run_names(name).into_iter().next();
            if let Some(dir) = newest.and_then(|run| folder(&[name, &run, "cluster"])) {
                let view = watch.deployment.drill_view(&dir).await.ok();
                // Its faults are the drill's business.
                let view = view.map(|view| View {
                    purpose: Purpose::Service,
                    ..view
                });
                self.change(|run| run.view = view.map(Arc::new));
            }
        }
    }

    async fn follow(&self, mut child: Child, watch: &Watch) {
        let lines = child
            .stderr
            .take()
            .map(|stderr| BufReader::new(stderr).lines());
        if let Some(mut lines) = lines {
            // A second signal would cut the cleanup short.
            let mut is_stopping = false;
            loop {
                let line = tokio::select! {
                    line = lines.next_line() => line,
                    () = self.stop.notified(), if !is_stopping => {
                        is_stopping = true;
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
        let verdict = match ended.ok().and_then(|status| status.ok()?.code()) {
            Some(0) => "passed",
            Some(1) => "failed",
            Some(3) => "inconclusive",
            _ => "interrupted",
        };
        self.change(|run| run.end = Some((run.begin.elapsed(), verdict)));
        watch.tell();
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

/// The folders of a drill's runs, the newest first.
fn run_names(drill: &str) -> Vec<String> {
    let entries = folder(&[drill]).and_then(|folder| fs::read_dir(folder).ok());
    let names = entries.into_iter().flatten().flatten();
    let mut names: Vec<String> = names
        .filter_map(|entry| entry.file_name().into_string().ok())
        // A link to the newest.
        .filter(|name| name != "latest")
        .collect();
    names.sort_unstable();
    names.reverse();
    names
}

/// The newest run of a drill that has a report.
pub(crate) fn last_report(drill: &str) -> Option<(String, Report)> {
    let read = |name: String| {
        let text = fs::read(folder(&[drill, &name, "report.json"])?).ok()?;
        Some((name, serde_json::from_slice(&text).ok()?))
    };
    run_names(drill).into_iter().find_map(read)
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
