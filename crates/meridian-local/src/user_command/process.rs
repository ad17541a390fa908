//! One running command, and everything that it starts.

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use std::{
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    thread,
    time::Duration,
};
use tokio::{
    io::AsyncReadExt,
    net::unix::pipe,
    process::{Child, Command},
    task::JoinHandle,
    time::timeout,
};

use super::{CommandError, Environment, Workspace};

/// Marks the processes of a command, so that those that leave its process group are found.
const MARKER: &str = "MERIDIAN_COMMAND_ID";
/// How much of the end of a command's output is kept.
const OUTPUT_BYTES: usize = 2_000;
/// How long a command may take to end after SIGTERM.
const GRACE: Duration = Duration::from_secs(2);

/// A running command. Dropping it kills the command and all its descendants.
pub struct Process {
    program: String,
    child: Child,
    group: Option<Pid>,
    id: PathBuf,
    output: JoinHandle<Vec<u8>>,
}

impl Process {
    /// Starts a command without standard input, in a process group of its own.
    pub fn start(
        words: &[String],
        environment: &Environment,
        workspace: &Workspace,
    ) -> Result<Self, CommandError> {
        let program = words.first().cloned().unwrap_or_default();
        let id = workspace.next_command_id();
        let spawn = || {
            let (writer, reader) = pipe::pipe()?;
            let writer = writer.into_blocking_fd()?;
            let mut command = Command::new(&program);
            environment.apply(&mut command);
            command
                .args(words.iter().skip(1))
                .env(MARKER, &id)
                .stdin(Stdio::null())
                .stdout(writer.try_clone()?)
                .stderr(writer)
                .process_group(0);
            Ok((command.spawn()?, reader))
        };
        let (child, reader) = spawn().map_err(failed(&program))?;
        Ok(Self {
            program,
            group: child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)),
            child,
            id,
            output: tokio::spawn(read_end(reader)),
        })
    }

    /// Waits for the command itself. This can be cancelled and repeated.
    pub async fn wait(&mut self) -> Result<ExitStatus, CommandError> {
        self.child.wait().await.map_err(failed(&self.program))
    }

    /// Ends whatever is left, and returns the end of the output.
    pub async fn finish(mut self) -> String {
        if let Some(group) = self.group.filter(|_| self.child.id().is_some()) {
            // SIGTERM lets a wrapper such as `docker run` end what is not its descendant.
            let _ = kill_process_group(group, Signal::TERM);
            let _ = timeout(GRACE, self.child.wait()).await;
        }
        self.kill_all();
        let _ = self.child.wait().await;
        // A process that has escaped may keep the pipe open.
        let output = timeout(Duration::from_secs(1), &mut self.output).await;
        let output = output.ok().and_then(Result::ok).unwrap_or_default();
        String::from_utf8_lossy(&output).trim().to_owned()
    }

    fn kill_all(&mut self) {
        if let Some(group) = self.group.take() {
            // This fails only if the group has already ended.
            let _ = kill_process_group(group, Signal::KILL);
            kill_marked(&self.id);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// Kills the processes whose command id is `id` or lies below it, with the groups that they lead.
pub(super) fn kill_marked(id: &Path) {
    // Repeated, because a process may fork between the search and the signal.
    for _ in 0..500 {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let marked: Vec<Pid> = entries
            .filter_map(|entry| pid_if_marked(&entry, id))
            .collect();
        if marked.is_empty() {
            break;
        }
        for pid in marked {
            let _ = kill_process_group(pid, Signal::KILL);
            let _ = kill_process(pid, Signal::KILL);
        }
        thread::sleep(Duration::from_millis(2));
    }
}

fn pid_if_marked(entry: &fs::DirEntry, id: &Path) -> Option<Pid> {
    let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
    let variables = fs::read(entry.path().join("environ")).ok()?;
    let mut variables = variables.split(|byte| *byte == 0);
    let value = variables.find_map(|it| it.strip_prefix(MARKER.as_bytes())?.strip_prefix(b"="))?;
    Path::new(std::ffi::OsStr::from_bytes(value))
        .starts_with(id)
        .then_some(pid)
}

fn failed(program: &str) -> impl Fn(io::Error) -> CommandError {
    move |source| CommandError::Run {
        program: program.to_owned(),
        source,
    }
}

async fn read_end(mut reader: pipe::Receiver) -> Vec<u8> {
    let mut end = Vec::new();
    let mut buffer = vec![0; 1 << 16];
    while let Ok(length @ 1..) = reader.read(&mut buffer).await {
        end.extend(buffer.iter().take(length));
        end.drain(..end.len().saturating_sub(OUTPUT_BYTES));
    }
    end
}
