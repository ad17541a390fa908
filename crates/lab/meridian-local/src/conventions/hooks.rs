//! Finds and runs LocalStack's init hooks.

use kms_os::{file, say, say_err, table::escape_text};
use meridian_runner::Environment;
use rustix::process::{Pid, Signal, kill_process_group};
use serde::Serialize;
use std::{
    fs,
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
};
use tempfile::NamedTempFile;
use tokio::process::{Child, Command};
use walkdir::{DirEntry, WalkDir};

use super::EmulatorStatus;
use crate::error::{Error, io_error};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum HookStage {
    Boot,
    Start,
    Ready,
    Shutdown,
}

/// One script, as the init routes show it.
#[derive(Clone, Serialize)]
pub(crate) struct Hook {
    pub(super) stage: HookStage,
    name: String,
    state: HookState,
    #[serde(skip)]
    path: PathBuf,
    /// Before 2.0, LocalStack sourced all hooks in one bash.
    #[serde(skip)]
    is_sourced: bool,
}

#[derive(Clone, Copy, PartialEq, Serialize)]
#[serde(rename_all = "UPPERCASE")]
enum HookState {
    Unknown,
    Running,
    Successful,
    Error,
}

/// Runs the hooks of one start, and records their states.
pub(crate) struct HookRunner {
    pub(crate) status: Arc<EmulatorStatus>,
    pub(crate) endpoint: String,
    /// Keeps hooks from the user's own AWS credentials. A container has none to protect.
    pub(crate) isolation: Option<Environment>,
    pub(crate) variables: Vec<(&'static str, String)>,
}

/// Ends an interrupted hook with its children. A finished one may leave a server running.
struct HookProcess(Child);

impl Drop for HookProcess {
    fn drop(&mut self) {
        if let Some(group) = self
            .0
            .id()
            .and_then(|id| Pid::from_raw(id.try_into().ok()?))
        {
            // This fails only if the group has just ended.
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
}

impl HookStage {
    pub(super) const ALL: [Self; 4] = [Self::Boot, Self::Start, Self::Ready, Self::Shutdown];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Boot => "boot",
            Self::Start => "start",
            Self::Ready => "ready",
            Self::Shutdown => "shutdown",
        }
    }
}

/// Lists the hooks under `root`, which need not exist.
pub(crate) fn find_hooks(root: &Path) -> Result<Vec<Hook>, Error> {
    let mut hooks = Vec::new();
    for stage in HookStage::ALL {
        let directory = root.join(format!("{}.d", stage.name()));
        let scripts = scripts_in(&directory).map_err(io_error("read", &directory))?;
        hooks.extend(
            scripts
                .into_iter()
                .map(|path| Hook::new(stage, path, false)),
        );
    }
    Ok(hooks)
}

/// Lists the hooks in the directory of LocalStack before 2.0, which runs only its own `.sh` files.
pub(crate) fn find_old_hooks(directory: &Path) -> Result<Vec<Hook>, Error> {
    let mut scripts = scripts_in(directory).map_err(io_error("read", directory))?;
    scripts.retain(|it| it.parent() == Some(directory) && has_extension(it, "sh"));
    Ok(scripts
        .into_iter()
        .map(|path| Hook::new(HookStage::Ready, path, true))
        .collect())
}

/// Returns a warning for each file below `root` that looks like a hook, but is none.
pub(crate) fn skipped_scripts(root: &Path, hooks: &[Hook]) -> Vec<String> {
    let is_script = |path: &Path| match path.extension() {
        Some(_) => ["sh", "py", "bash", "tf"]
            .iter()
            .any(|it| has_extension(path, it)),
        None => file::read(path).is_ok_and(|it| it.starts_with(b"#!")),
    };
    let entries = WalkDir::new(root)
        .into_iter()
        .filter_entry(|it| !is_hidden_copy(it))
        .flatten();
    let skipped = entries.filter(|it| {
        it.path().is_file()
            && is_script(it.path())
            && hooks.iter().all(|hook| hook.path != it.path())
    });
    let warning = |path: &Path| {
        format!("{path:?} is not run: hooks are in `ready.d`, and end in .sh or .py")
            .replace("Ready", "ready")
    };
    skipped.map(|it| warning(it.path())).collect()
}

/// Kubernetes mounts each file of a ConfigMap a second time, under such a name.
fn is_hidden_copy(entry: &DirEntry) -> bool {
    entry.file_name().to_string_lossy().starts_with("..")
}

impl Hook {
    fn new(stage: HookStage, path: PathBuf, is_sourced: bool) -> Self {
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        Self {
            stage,
            name,
            state: HookState::Unknown,
            path,
            is_sourced,
        }
    }
}

impl HookRunner {
    /// A hook that fails does not stop the others, because projects rely on that.
    pub(crate) async fn run(&self, stage: HookStage) {
        self.run_scripts(stage).await;
        self.status.note_completed(stage);
    }

    /// Like [`Self::run`], but the init routes do not yet show the stage as completed.
    pub(crate) async fn run_scripts(&self, stage: HookStage) {
        let hooks = self.status.progress().hooks.clone();
        let mut shell_state = None;
        for (index, hook) in hooks.iter().enumerate().filter(|(_, it)| it.stage == stage) {
            let set_state = |state| {
                if let Some(hook) = self.status.progress().hooks.get_mut(index) {
                    hook.state = state;
                }
            };
            // Testcontainers takes this word, anywhere in the log, for the end of the start.
            let name = escape_text(&hook.path.to_string_lossy()).replace("Ready", "ready");
            say!("running {name}");
            set_state(HookState::Running);
            match self.execute(hook, &mut shell_state).await {
                Ok(()) => set_state(HookState::Successful),
                Err(error) => {
                    say_err!("meridian: the hook {name} failed: {error}");
                    set_state(HookState::Error);
                }
            }
        }
    }

    async fn execute(
        &self,
        hook: &Hook,
        shell_state: &mut Option<NamedTempFile>,
    ) -> io::Result<()> {
        let mut copy = NamedTempFile::new()?;
        let mut command = match (hook.is_sourced, shell_state) {
            (false, _) => command_for(&hook.path, &mut copy)?,
            (true, Some(state)) => sourcing(&hook.path, &mut copy, state)?,
            (true, state) => sourcing(&hook.path, &mut copy, state.insert(NamedTempFile::new()?))?,
        };
        if let Some(environment) = &self.isolation {
            environment.apply(&mut command);
        }
        let child = command
            .envs(self.variables.iter().cloned())
            .env("AWS_ENDPOINT_URL", &self.endpoint)
            .env(
                "LOCALSTACK_HOST",
                self.endpoint.trim_start_matches("http://"),
            )
            .stdin(Stdio::null())
            .process_group(0)
            .spawn()?;
        let status = HookProcess(child).0.wait().await?;
        match status.success() {
            true => Ok(()),
            false => Err(io::Error::other(status.to_string())),
        }
    }
}

/// Sorts by name, with the files of a directory before its subdirectories, as LocalStack does.
fn scripts_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut scripts = Vec::new();
    if !directory.try_exists()? {
        return Ok(scripts);
    }
    let walk = WalkDir::new(directory)
        .sort_by_key(|it| (it.file_type().is_dir(), it.file_name().to_owned()));
    for entry in walk.into_iter().filter_entry(|it| !is_hidden_copy(it)) {
        let path = entry?.into_path();
        // Includes directories, which then fail visibly: Docker mounts one for a missing file.
        if has_extension(&path, "sh") || has_extension(&path, "py") {
            scripts.push(path);
        }
    }
    Ok(scripts)
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension()
        .is_some_and(|it| it.eq_ignore_ascii_case(extension))
}

/// A checkout on Windows gives scripts CRLF and no execute bit. Those run from a clean `copy`.
fn command_for(path: &Path, copy: &mut NamedTempFile) -> io::Result<Command> {
    if has_extension(path, "py") {
        let mut command = Command::new("python3");
        command.arg(path);
        return Ok(command);
    }
    let bytes = file::read(path)?;
    // `file::read` has removed a BOM and CRLF, and has checked the size.
    let is_clean = *bytes == fs::read(path)?;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    let interpreter = text.lines().next().and_then(|line| line.strip_prefix("#!"));
    if is_clean && interpreter.is_some() && fs::metadata(path)?.permissions().mode() & 0o111 != 0 {
        return Ok(Command::new(path));
    }
    let mut words = interpreter.unwrap_or_default().split_whitespace();
    let mut command = Command::new(words.next().unwrap_or("bash"));
    command.args(words);
    if !is_clean {
        command.args(["-c", &source_line(&text, copy)?]);
    }
    command.arg(path);
    Ok(command)
}

/// Gives the hook the variables, functions and directory that the earlier ones have left in
/// `state`.
fn sourcing(path: &Path, copy: &mut NamedTempFile, state: &NamedTempFile) -> io::Result<Command> {
    const CARRY: &str = r#"_state=$1; shift; set -a; . "$_state"
        trap '{ export -p; declare -f; printf "cd %q\n" "$PWD"; } >"$_state"' EXIT"#;
    let source = source_line(&String::from_utf8_lossy(&file::read(path)?), copy)?;
    let mut command = Command::new("bash");
    command
        .args(["-c", &format!("{CARRY}\n{source}")])
        .args([path, state.path()]);
    Ok(command)
}

/// Sourced, so that `$0` still leads to the files beside the script. BASH_SOURCE would not: bash
/// ignores assignments to it, and a value from the environment would also replace that of every
/// script that the hook calls.
fn source_line(text: &str, copy: &mut NamedTempFile) -> io::Result<String> {
    let text = text
        .replace("${BASH_SOURCE[0]", "${0")
        .replace("${BASH_SOURCE}", "${0}")
        .replace("${BASH_SOURCE%", "${0%")
        .replace("$BASH_SOURCE", "${0}");
    copy.write_all(text.as_bytes())?;
    Ok(format!(
        ". {}",
        shell_words::quote(&copy.path().to_string_lossy())
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hooks_run_in_order_in_any_ordinary_spelling_and_after_a_failure() {
        let root = tempfile::tempdir().unwrap();
        let log = root.path().join("log");
        let line = format!("basename \"$0\" >>{}", log.display());
        let guard = "[[ ${BASH_SOURCE[0]} == $0 && ${BASH_SOURCE%/*} == ${0%/*} ]]";
        for (name, text) in [
            ("a/5.sh", format!("{guard} && {line}")),
            (
                "b1.sh",
                format!("\u{feff}#!/usr/bin/env bash\r\n{guard} && {line}\r\n"),
            ),
            ("b2.sh", format!("#!/bin/sh -e\nfalse\n{line}\n")),
            ("c 3.SH", format!("#!/bin/sh\n{line}\n")),
            ("..data/b1.sh", line.clone()),
            ("d4.sh", format!("#!/bin/sh\r\n{line}\r\n")),
            ("notes.txt", line.clone()),
            ("keys", format!("#!/bin/sh\n{line}")),
        ] {
            let path = root.path().join("ready.d").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        fs::set_permissions(
            root.path().join("ready.d/d4.sh"),
            fs::Permissions::from_mode(0o755),
        )
        .unwrap();
        let runner = HookRunner {
            status: EmulatorStatus::without_hooks(),
            endpoint: String::new(),
            isolation: None,
            variables: Vec::new(),
        };
        runner.status.progress().hooks = find_hooks(root.path()).unwrap();
        runner.run(HookStage::Ready).await;
        assert_eq!(
            fs::read_to_string(log).unwrap(),
            "b1.sh\nc 3.SH\nd4.sh\n5.sh\n"
        );
        let hooks = &runner.status.progress().hooks;
        let failed: Vec<_> = hooks
            .iter()
            .filter(|it| it.state != HookState::Successful)
            .map(|it| &it.name)
            .collect();
        assert_eq!(failed, ["b2.sh"]);
        let skipped = skipped_scripts(root.path(), hooks);
        assert!(skipped.len() == 1 && skipped[0].contains("ready.d/keys"));
    }

    #[tokio::test]
    async fn old_hooks_share_one_bash_whatever_their_first_line_says() {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in [
            (
                "1.sh",
                "#!/bin/sh\r\nKEY=a; note() { echo $1 >>log; }; cd ${0%/*}; return\r\n",
            ),
            ("2.sh", "#!/bin/false\n[[ $# == 0 ]] && note $KEY$GIVEN"),
            ("3.py", "open(__file__[:-4] + 'log', 'w')"),
        ] {
            fs::write(root.path().join(name), text).unwrap();
        }
        let runner = HookRunner {
            status: EmulatorStatus::without_hooks(),
            endpoint: String::new(),
            isolation: None,
            variables: vec![("GIVEN", "b".into())],
        };
        runner.status.progress().hooks = find_old_hooks(root.path()).unwrap();
        runner.run(HookStage::Ready).await;
        assert_eq!(fs::read_to_string(root.path().join("log")).unwrap(), "ab\n");
    }
}
