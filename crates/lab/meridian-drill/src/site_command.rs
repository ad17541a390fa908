//! Runs one of the operator's commands, out of reach of the signals that interrupt a drill.

use meridian_local::protocol::Action;
use rustix::process::{Pid, Signal, kill_process_group};
use std::{
    env,
    ffi::OsString,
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
    time::{Instant, timeout_at},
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
    let deadline = Instant::now() + limit.duration();
    let mut child = timeout_at(deadline, start(&mut command))
        .await
        .map_err(|_| failed(format!("did not start within {limit}")))?
        .map_err(|error| failed(error.to_string()))?;
    let status = timeout_at(deadline, child.wait()).await;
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
    // If the drill has been killed, nobody reads the line, and the command must still run.
    const RUN: &str = r#"trap : PIPE; echo 2>/dev/null; exec "$@" >/dev/null"#;
    let mut command = shell_that_keeps(&Vec::from_iter(env::vars_os().map(|(name, _)| name)));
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

/// Debian's `sh` drops variables whose names it cannot use, such as `A-B` or an exported function.
fn shell_that_keeps(variables: &[OsString]) -> Command {
    const BASH: &str = "/bin/bash";
    let is_identifier = |name: &[u8]| {
        !name.first().is_some_and(u8::is_ascii_digit)
            && name
                .iter()
                .all(|it| it.is_ascii_alphanumeric() || *it == b'_')
    };
    let needs_bash = !variables
        .iter()
        .all(|it| is_identifier(it.as_encoded_bytes()));
    // Bash would replace these with its own options, and a script could lose its `errexit`.
    let has_options = variables
        .iter()
        .any(|it| it == "SHELLOPTS" || it == "BASHOPTS");
    if !needs_bash || has_options || !Path::new(BASH).exists() {
        return Command::new("/bin/sh");
    }
    // So that bash reads no startup file, and passes exported functions on without using them.
    let mut bash = Command::new(BASH);
    bash.arg0("sh").arg("-p");
    bash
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

    #[tokio::test]
    async fn a_command_runs_although_nobody_reads_the_line() {
        let folder = tempfile::tempdir().unwrap();
        let (reader, writer) = io::pipe().unwrap();
        drop(reader);
        let mut shell = shielded(&["touch".to_owned(), "repaired".to_owned()]);
        let status = shell.current_dir(&folder).stdout(writer).status().await;
        assert!(status.unwrap().success());
        assert!(folder.path().join("repaired").exists());
    }

    #[tokio::test]
    async fn a_command_gets_variables_of_any_name() {
        for name in ["PLAIN_1", "A-B", "a.b", "1ST", "BASH_FUNC_repair%%"] {
            let mut shell = shell_that_keeps(&[name.into()]);
            shell.env(name, "() { :; }");
            shell.args(["-c", r#"exec printenv "$1""#, "sh", name]);
            let printed = shell.output().await.unwrap().stdout;
            assert_eq!(String::from_utf8_lossy(&printed), "() { :; }\n", "{name}");
        }
        let shell = shell_that_keeps(&["A-B".into(), "SHELLOPTS".into()]);
        assert_eq!(shell.as_std().get_program(), "/bin/sh");
    }
}
