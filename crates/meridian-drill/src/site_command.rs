//! Runs one of the operator's commands, out of reach of the signals that interrupt a drill.

use meridian_local::protocol::Action;
use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    fs::{self, File},
    io,
    os::unix::process::ExitStatusExt,
    path::Path,
    process::Stdio,
};
use tempfile::NamedTempFile;
use tokio::{
    io::AsyncReadExt,
    process::{Child, Command},
    time::timeout,
};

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
    if words.is_empty() {
        return Err(failed("it is empty".to_owned()).into());
    }
    let mut command = shielded(words);
    // Most commands work anywhere, so a deleted checkout must not prevent a repair.
    if directory.is_dir() {
        command.current_dir(directory);
    }
    let stderr = log.as_ref().and_then(|it| it.as_file().try_clone().ok());
    command.stderr(stderr.map_or_else(Stdio::null, Stdio::from));
    let mut child = timeout(limit.duration(), start(&mut command))
        .await
        .map_err(|_| failed(format!("did not start within {limit}")))?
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

/// Returns a shell that prints a line once it is out of the signals' reach, and then runs `words`.
fn shielded(words: &[String]) -> Command {
    const RUN: &str = r#"echo; exec "$@" >/dev/null"#;
    let mut command = Command::new("/bin/sh");
    // Only the terminal's foreground group can prompt, as ssh may. There, the command stays in the
    // drill's process group and ignores the signals instead.
    if File::open("/dev/tty").is_ok() {
        command.args(["-c", &format!(r#"trap "" HUP INT QUIT TERM; {RUN}"#)]);
    } else {
        command.args(["-c", RUN]).process_group(0);
    }
    command.arg("sh").args(words);
    command
}

/// A new process begins in the drill's process group, where a closing terminal's next SIGHUP can
/// end it. Without its line, the shell has not run the command, so starting it again is safe.
async fn start(shell: &mut Command) -> io::Result<Child> {
    shell.stdin(Stdio::null()).stdout(Stdio::piped());
    loop {
        let mut child = shell.kill_on_drop(true).spawn()?;
        let mut stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
        if stdout.read(&mut [0]).await? > 0 {
            return Ok(child);
        }
        let signal = child.wait().await?.signal();
        let interrupts = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM];
        if !interrupts.iter().any(|it| signal == Some(it.as_raw())) {
            return Ok(child);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the signal that ended `script`, and how often it began.
    async fn outcome(script: &str) -> (Option<i32>, usize) {
        let folder = tempfile::tempdir().unwrap();
        let mut shell = Command::new("/bin/sh");
        shell.current_dir(&folder);
        shell.args(["-c", &format!("echo >>starts; {script}")]);
        let status = start(&mut shell).await.unwrap().wait().await.unwrap();
        let starts = fs::read(folder.path().join("starts")).unwrap();
        (status.signal(), starts.len())
    }

    #[tokio::test]
    async fn only_a_shell_that_was_interrupted_before_its_line_starts_again() {
        let interrupted_once = "test -e seen || { : >seen; kill -TERM $$; }; echo";
        assert_eq!(outcome(interrupted_once).await, (None, 2));
        assert_eq!(outcome("echo; kill -TERM $$").await, (Some(15), 1));
        assert_eq!(outcome("kill -KILL $$").await, (Some(9), 1));
        assert_eq!(outcome("exit 1").await, (None, 1));
    }
}
