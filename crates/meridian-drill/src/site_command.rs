//! Runs one of the operator's commands, out of reach of the signals that interrupt a drill.

use meridian_local::protocol::Action;
use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    fs::{self, File},
    path::Path,
    process::Stdio,
};
use tempfile::NamedTempFile;
use tokio::{process::Command, time::timeout};

use crate::{
    definition::Time,
    error::{Error, StepError},
};

/// Runs `words` in `directory`, with standard error in `log`. Unlike a pipe, a file lets the
/// command finish after the drill was killed.
pub(crate) async fn run(
    action: Action,
    words: &[String],
    directory: &Path,
    limit: Time,
    log: Option<NamedTempFile>,
) -> Result<(), Error> {
    let failed = |why: String| StepError::CommandFailed {
        command: shell_words::join(words),
        why,
    };
    let Some((program, arguments)) = words.split_first() else {
        return Err(failed("it is empty".to_owned()).into());
    };
    let mut command = shielded(program);
    // Most commands work anywhere, so a deleted checkout must not prevent a repair.
    if directory.is_dir() {
        command.current_dir(directory);
    }
    let stderr = log.as_ref().and_then(|it| it.as_file().try_clone().ok());
    let mut child = command
        .args(arguments)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(stderr.map_or_else(Stdio::null, Stdio::from))
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| failed(error.to_string()))?;
    let status = timeout(limit.duration(), child.wait()).await;
    // After a timeout, a script's children must not stop the node later. A command that shares the
    // drill's process group leads none, and is killed alone.
    if matches!(action, Action::Stop | Action::Kill | Action::Pause)
        && let Some(group) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?))
    {
        let _ = kill_process_group(group, Signal::KILL);
    }
    let status = status.map_err(|_| failed(format!("timed out after {limit}")))?;
    let status = status.map_err(|error| failed(error.to_string()))?;
    if !status.success() {
        let said = log.and_then(|it| fs::read(it).ok()).unwrap_or_default();
        let said = String::from_utf8_lossy(&said);
        return Err(failed(format!("{status}: {}", said.trim())).into());
    }
    Ok(())
}

fn shielded(program: &str) -> Command {
    // Only the terminal's foreground group can prompt, as ssh may. There, the command stays in the
    // drill's process group and ignores the signals instead.
    if File::open("/dev/tty").is_ok() {
        let mut command = Command::new("/bin/sh");
        command.args([
            "-c",
            r#"trap "" HUP INT QUIT TERM; exec "$@""#,
            "sh",
            program,
        ]);
        return command;
    }
    let mut command = Command::new(program);
    command.process_group(0);
    command
}
