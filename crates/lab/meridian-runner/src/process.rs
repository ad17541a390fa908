//! One running command, and everything that it starts.

use kms_os::error::io_error;
use rustix::{
    io::Errno,
    process::{Pid, Signal, kill_process, kill_process_group, test_kill_process_group},
};
use std::{
    fs, io,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::Arc,
    thread,
    time::Duration,
};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    process::{Child, Command},
    sync::Mutex,
    task::JoinHandle,
    time::timeout,
};

use super::{CommandError, Environment, Workspace};

/// Marks the processes of a command, so that those that leave its process group are found.
const MARKER: &str = "MERIDIAN_COMMAND_ID";
/// Of the file that names a running command's process group. The marker cannot replace it: a
/// program may clear its environment, and macOS hides that of its own programs.
const GROUP_EXTENSION: &str = "process-group";
/// Replaces that extension if the group cannot be killed, so that the cleanup reports it.
const SURVIVOR_EXTENSION: &str = "survivor";
/// How much of the end of a command's output is kept, and how much of that is shown.
const KEPT_OUTPUT_BYTES: usize = 4 << 20;
const SHOWN_OUTPUT_BYTES: usize = 2_000;
/// How long a command may take to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);

/// A running command. Dropping it kills the command and all its descendants.
pub struct Process {
    program: String,
    child: Child,
    group: Option<Pid>,
    id: PathBuf,
    output: Arc<Mutex<Vec<u8>>>,
    reader: JoinHandle<()>,
}

impl Process {
    /// Starts a command without standard input, in a process group of its own.
    pub fn start(
        words: &[String],
        environment: &Environment,
        workspace: &Workspace,
    ) -> Result<Self, CommandError> {
        let mut command = Command::new(words.first().map_or("", String::as_str));
        command.args(words.iter().skip(1));
        Self::spawn(command, environment, workspace)
    }

    /// Like [`Self::start`], for a command that has further settings.
    pub fn spawn(
        mut command: Command,
        environment: &Environment,
        workspace: &Workspace,
    ) -> Result<Self, CommandError> {
        let program = command.as_std().get_program().display().to_string();
        let id = workspace.next_command_id();
        let mut spawn = || {
            let (writer, reader) = pipe::pipe()?;
            let writer = writer.into_blocking_fd()?;
            environment.apply(&mut command);
            command
                .env(MARKER, &id)
                .stdin(Stdio::null())
                .stdout(writer.try_clone()?)
                .stderr(writer)
                .process_group(0);
            Ok((command.spawn()?, reader))
        };
        let (child, reader) = spawn().map_err(failed(&program))?;
        let output = Arc::<Mutex<Vec<u8>>>::default();
        let process = Self {
            program,
            group: child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)),
            child,
            id,
            reader: tokio::spawn(read_end(reader, output.clone())),
            output,
        };
        if let Some(group) = process.group {
            let file = process.id.with_extension(GROUP_EXTENSION);
            // The newline shows that the number is complete.
            fs::write(&file, format!("{}\n", group.as_raw_nonzero()))
                .map_err(io_error("write", &file))?;
        }
        Ok(process)
    }

    /// Waits for the command itself. This can be cancelled and repeated.
    pub async fn wait(&mut self) -> Result<ExitStatus, CommandError> {
        self.child.wait().await.map_err(failed(&self.program))
    }

    /// Ends whatever is left, and returns the end of the output.
    pub async fn finish(self) -> String {
        output_end(&self.finish_with_bytes().await)
    }

    /// Like [`Self::finish`], but returns at least the last 4 MiB.
    pub async fn finish_with_bytes(mut self) -> Vec<u8> {
        if let Some(group) = self.group.filter(|_| self.child.id().is_some()) {
            // SIGTERM lets a wrapper such as `docker run` end what is not its descendant.
            let _ = kill_process_group(group, Signal::TERM);
            let _ = timeout(GRACE, self.child.wait()).await;
        }
        self.kill_all();
        // The command itself may have become another user's.
        let _ = timeout(GRACE, self.child.wait()).await;
        // A process that has escaped may keep the pipe open.
        let _ = timeout(Duration::from_secs(1), &mut self.reader).await;
        std::mem::take(&mut *self.output.lock().await)
    }

    /// Returns `true` while the command, or any process that it started, runs.
    pub fn has_processes(&self) -> bool {
        let mut marked = kms_os::platform::processes_with_variable(MARKER).into_iter();
        marked.any(|(_, value)| Path::new(&value) == self.id)
            || self
                .group
                .is_some_and(|group| test_kill_process_group(group).is_ok())
    }

    /// Returns the end of the output so far, and leaves the processes running.
    pub async fn output_so_far(&self) -> String {
        output_end(&self.bytes_so_far().await)
    }

    /// Like [`Self::output_so_far`], but returns at least the last 4 MiB.
    pub async fn bytes_so_far(&self) -> Vec<u8> {
        // They keep the pipe open, so nothing shows that the reader has caught up.
        tokio::time::sleep(Duration::from_millis(50)).await;
        self.output.lock().await.clone()
    }

    fn kill_all(&mut self) {
        if let Some(group) = self.group.take() {
            // macOS refuses to signal a group that has only zombies.
            let _ = self.child.try_wait();
            let file = self.id.with_extension(GROUP_EXTENSION);
            // In both cases the number may be given to another process before the cleanup.
            let _ = match kill_group(group) {
                Ok(()) => fs::remove_file(file),
                Err(_) => fs::rename(file, self.id.with_extension(SURVIVOR_EXTENSION)),
            };
            kill_marked(&self.id);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// Returns the part of a command's output that reports show.
pub fn output_end(output: &[u8]) -> String {
    let (_, end) = output.split_at(output.len().saturating_sub(SHOWN_OUTPUT_BYTES));
    String::from_utf8_lossy(end).trim().to_owned()
}

/// Kills the commands that still run in a workspace, and all that they started. An error means that
/// some may be left.
pub(super) fn kill_commands(workspace: &Path) -> Result<(), CommandError> {
    let killed = kill_groups(workspace);
    kill_marked(workspace);
    killed
}

/// Tries every group, and returns the first error.
fn kill_groups(workspace: &Path) -> Result<(), CommandError> {
    let entries = match fs::read_dir(workspace) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(io_error("read", workspace))?,
    };
    let mut result = Ok(());
    for entry in entries {
        result = result.and(match entry {
            Ok(entry) => kill_group_in(&entry.path()),
            Err(error) => Err(io_error("read", workspace)(error).into()),
        });
    }
    result
}

fn kill_group_in(file: &Path) -> Result<(), CommandError> {
    let has_survived = match file.extension().and_then(|it| it.to_str()) {
        Some(GROUP_EXTENSION) => false,
        Some(SURVIVOR_EXTENSION) => true,
        _ => return Ok(()),
    };
    let text = match fs::read_to_string(file) {
        // Its owner has just ended the group.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        text => text.map_err(io_error("read", file))?,
    };
    let group = text
        .strip_suffix('\n')
        .and_then(|number| number.parse().ok())
        // To kill(2), group 1 means all processes.
        .filter(|number: &i32| *number > 1)
        .and_then(Pid::from_raw)
        .ok_or_else(|| io_error("read", file)(io::ErrorKind::InvalidData.into()))?;
    match has_survived {
        // Even if it has ended since: it may have disturbed later commands.
        true => Err(CommandError::Survivor(group.as_raw_nonzero().get())),
        false => kill_group(group),
    }
}

fn kill_group(group: Pid) -> Result<(), CommandError> {
    match kill_process_group(group, Signal::KILL) {
        // The group may have ended by itself.
        Ok(()) | Err(Errno::SRCH) => Ok(()),
        Err(_) => Err(CommandError::Survivor(group.as_raw_nonzero().get())),
    }
}

/// Kills the processes whose command id is `id` or lies below it, with the groups that they lead.
fn kill_marked(id: &Path) {
    // Repeated, because a process may fork between the search and the signal.
    for _ in 0..500 {
        let mut marked = kms_os::platform::processes_with_variable(MARKER);
        marked.retain(|(_, value)| Path::new(value).starts_with(id));
        if marked.is_empty() {
            break;
        }
        for (pid, _) in marked {
            let _ = kill_process_group(pid, Signal::KILL);
            let _ = kill_process(pid, Signal::KILL);
        }
        thread::sleep(Duration::from_millis(2));
    }
}

fn failed(program: &str) -> impl Fn(io::Error) -> CommandError {
    move |source| CommandError::Run {
        program: program.to_owned(),
        source,
    }
}

async fn read_end(mut reader: pipe::Receiver, output: Arc<Mutex<Vec<u8>>>) {
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = reader.read(&mut buffer).await {
        let mut end = output.lock().await;
        end.extend(buffer.iter().take(length));
        if end.len() > 2 * KEPT_OUTPUT_BYTES {
            let excess = end.len() - KEPT_OUTPUT_BYTES;
            end.drain(..excess);
        }
    }
}
