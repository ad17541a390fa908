//! Runs one of the user's commands, and says how it ended.

use kms_os::{error::explain, table::escape_text};
use meridian_apptest::FileView;
use meridian_runner::{CommandError, Environment, Process, Workspace, split};
use std::{process::ExitStatus, sync::Arc, time::Duration};
use tokio::time::{error::Elapsed, timeout};

use crate::definition::Time;

pub(super) const MAX_ERROR_LINES: usize = 2;
const MAX_LINE_CHARS: usize = 200;

/// Starts the application's commands, in the view of the files that they share.
pub(super) struct Launcher {
    pub(super) workspace: Workspace,
    files: Option<Arc<FileView>>,
}

impl From<Workspace> for Launcher {
    fn from(workspace: Workspace) -> Self {
        let files = None;
        Self { workspace, files }
    }
}

impl Launcher {
    pub(super) fn create(
        environment: &mut Environment,
        files: Option<Arc<FileView>>,
    ) -> Result<Self, String> {
        let workspace = Workspace::create(environment).map_err(|error| explain(&error))?;
        if let Some(files) = &files {
            files
                .configure(environment)
                .map_err(|error| explain(&error))?;
        }
        Ok(Self { workspace, files })
    }

    pub(super) fn spawn(
        &self,
        command: &str,
        environment: &Environment,
    ) -> Result<Process, String> {
        let words = split(command).map_err(|error| explain(&error))?;
        let private = self.files.as_ref().map(|it| it.command(&words)).transpose();
        match private.map_err(|error| explain(&error))?.flatten() {
            Some(command) => Process::spawn(command, environment, &self.workspace),
            None => Process::start(&words, environment, &self.workspace),
        }
        .map_err(|error| explain(&error))
    }
}

/// Runs a command. An error says how it ended, with the errors in its output.
pub(super) async fn run(
    command: &str,
    environment: &Environment,
    launcher: &Launcher,
    limit: Time,
) -> Result<(), String> {
    let process = launcher
        .spawn(command, environment)
        .map_err(|why| format!("did not start: {why}"))?;
    run_to_end(process, environment, limit.duration(), MAX_ERROR_LINES).await
}

/// Waits for a command. An error quotes its last line, and up to `error_lines` before that.
pub(super) async fn run_to_end(
    mut process: Process,
    environment: &Environment,
    limit: Duration,
    error_lines: usize,
) -> Result<(), String> {
    let ended = timeout(limit, process.wait()).await;
    let output = quoted(environment, &process.finish_with_bytes().await, error_lines);
    result_of(ended, limit, &output)
}

pub(super) fn result_of(
    ended: Result<Result<ExitStatus, CommandError>, Elapsed>,
    limit: Duration,
    output: &str,
) -> Result<(), String> {
    match ended {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("ended with {status}{output}")),
        Ok(Err(error)) => Err(explain(&error)),
        Err(_) => Err(format!("did not end within {limit:?}{output}")),
    }
}

/// Returns the last line of an output, safe for a terminal. That is often only a stack frame or a
/// farewell, so the last `error_lines` that name an error come before it.
pub(super) fn quoted(environment: &Environment, output: &[u8], error_lines: usize) -> String {
    const ERRORS: [&str; 6] = ["error", "exception", "fail", "fatal", "panic", "denied"];
    const FRAMES: [&str; 4] = ["at ", "File ", "During handling", "The above exception"];
    let output = environment.redact(String::from_utf8_lossy(output).into_owned());
    let mut lines = output.trim().lines().rev().map(str::trim).peekable();
    let mut chosen = Vec::from_iter(lines.next());
    while let Some(line) = lines.next().filter(|_| chosen.len() <= error_lines) {
        // Python prints a frame's source code below it.
        let is_source = lines.peek().is_some_and(|above| above.starts_with("File "));
        if is_source || FRAMES.iter().any(|it| line.starts_with(it)) {
            continue;
        }
        let lower = line.to_lowercase();
        if ERRORS.iter().any(|it| lower.contains(it)) && !chosen.contains(&line) {
            chosen.insert(0, line);
        }
    }
    let short = chosen
        .iter()
        .map(|line| String::from_iter(line.chars().take(MAX_LINE_CHARS)));
    match Vec::from_iter(short).join(" | ") {
        text if text.is_empty() => text,
        text => format!(": {}", escape_text(&text)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_in_an_output_are_quoted_with_its_last_line_and_without_secrets() {
        let environment = Environment::new("", "", ("id", "0123456789abcdef"));
        let output =
            b"starting\nKmsException: no 0123456789abcdef\n\tat Errors.handle\n\t... 12 more\n";
        assert_eq!(
            quoted(&environment, output, 2),
            ": KmsException: no [redacted] | ... 12 more"
        );
        assert_eq!(quoted(&environment, output, 0), ": ... 12 more");
        assert_eq!(quoted(&environment, b"\n", 2), "");
    }
}
