//! One node as a child process: started, signalled, waited for. Decides nothing about when.

use futures::future::OptionFuture;
use kms_os::{file::private_dir, system::now};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    sync::LazyLock,
    time::Duration,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStderr, ChildStdin, Command},
    sync::mpsc,
    time::{Instant, sleep_until},
};

use crate::{
    disturbance::Disturbance,
    error::{Error, io_error},
    events::Event,
    layout::DataDir,
    node_key::NodeKey,
};

/// On a node's standard input: stop at once, as if killed, but keep the process.
pub const CLOSE_LINE: &str = "close";
/// On its standard output: it has no file of its data directory open any more.
pub const CLOSED_LINE: &str = "closed";
/// On its standard input after that: start again.
pub const OPEN_LINE: &str = "open";

/// A node that takes longer to close is killed. It may be generating a key. Or sled's flusher has
/// met a taken allocator lock at its exit, and its timer slack makes seconds of that `sleep(0)`.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(250);

/// A log larger than this is set aside when its node gets a new process.
const LOG_BYTES: u64 = 64 << 20;

/// Tells a node that it need not repeat the self-test.
const SELF_TESTED_VARIABLE: &str = "MERIDIAN_SELF_TESTED";

/// Begins the part of a log that belongs to one start.
const START_MARK: &str = "== start of node ";

/// A running child. Its standard input ends when this program does, however it ends, and then the
/// child stops.
pub struct NodeProcess {
    /// Its process id.
    pub pid: u32,
    /// Whether its arguments have a fault, which a second start would bring back.
    pub(crate) began_disturbed: bool,
    orders: mpsc::UnboundedSender<Order>,
}

/// What is done to a running child.
enum Order {
    Signal(Signal),
    /// A line for its standard input.
    Write(String),
    Close,
}

/// What starts nodes.
#[derive(Debug, Clone)]
pub struct Launcher {
    /// The binary with the `server` subcommand.
    pub program: PathBuf,
    /// Whose nodes.
    pub dir: DataDir,
    /// Whether the nodes need the AWS managed keys of `--services`.
    pub has_services: bool,
}

impl Launcher {
    /// Starts `node`; its end is reported as an event of `generation`.
    pub fn spawn(
        &self,
        node: &NodeKey,
        disturbance: &Disturbance,
        generation: u64,
        events: mpsc::UnboundedSender<Event>,
    ) -> Result<NodeProcess, Error> {
        rotate_log(&self.dir.node_log(node));
        let log = self.begin_log(node)?;
        let mut command = self.command(node);
        if *disturbance != Disturbance::default() {
            command.arg("--disturbance").arg(disturbance.line());
        }
        let mut child = command.spawn().map_err(io_error("run", &self.program))?;
        let pid = child.id().unwrap_or(0);
        let stdin = child.stdin.take();
        let stderr = child.stderr.take();
        // For a later supervisor, should this one be killed, and for whoever waits until the
        // process is gone.
        let pid_file = self.dir.node_pid(node);
        fs::write(&pid_file, pid.to_string()).map_err(io_error("write", &pid_file))?;
        let (orders, received) = mpsc::unbounded_channel();
        let node = node.clone();
        tokio::spawn(async move {
            let on_closed = || {
                let node = node.clone();
                let _ = events.send(Event::Closed { node, generation });
            };
            let attended = attend(child, stdin, received, on_closed);
            // The log first has all that the process wrote: whoever learns of its end reads there
            // why it came.
            let (status, ()) = tokio::join!(attended, keep(stderr, log));
            // Before the supervisor learns of the end: it may start the next process at once, which
            // writes this file again.
            let _ = fs::remove_file(&pid_file);
            let _ = events.send(Event::Exited {
                node,
                generation,
                status,
            });
        });
        Ok(NodeProcess {
            pid,
            began_disturbed: *disturbance != Disturbance::default(),
            orders,
        })
    }

    /// Starts `node` again in the process that has closed it.
    pub(crate) fn reopen(&self, node: &NodeKey, process: &NodeProcess) -> Result<(), Error> {
        self.begin_log(node)?;
        let _ = process.orders.send(Order::Write(OPEN_LINE.to_owned()));
        Ok(())
    }

    /// Records why `node` is not started, so that its log does not end with an earlier process.
    pub(crate) fn log_refusal(&self, node: &NodeKey, why: &str) -> Result<(), Error> {
        tracing::warn!(%node, why, "cannot start a node");
        let advice = format!("Once that is fixed, run `meridian local start {node}`");
        writeln!(self.begin_log(node)?, "not started: {why}. {advice}")
            .map_err(io_error("write", &self.dir.node_log(node)))
    }

    fn begin_log(&self, node: &NodeKey) -> Result<File, Error> {
        let path = self.dir.node_log(node);
        let mut log = open_log(&path)?;
        writeln!(log, "{START_MARK}{node} at {}", now().to_rfc3339())
            .map_err(io_error("write", &path))?;
        Ok(log)
    }

    fn command(&self, node: &NodeKey) -> Command {
        let mut command = Command::new(&self.program);
        command
            .args(["server", "--stop-on-stdin-eof", "--config"])
            .arg(self.dir.node_config(node))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            // Not a file of the node: it must be able to say that its disk is full.
            .stderr(Stdio::piped())
            // Its own group: a Ctrl-C at the terminal reaches the supervisor alone, which then
            // stops nodes in order.
            .process_group(0)
            .kill_on_drop(true);
        if self.has_services {
            let variable = "MERIDIAN_AWS_MANAGED_SERVICES";
            let mut names = std::env::var_os(variable).unwrap_or_default();
            names.push(format!(",{}", meridian_services::MANAGED_KEYS.join(",")));
            command.env(variable, names);
        }
        match has_passed_self_test(&self.program) {
            true => command.env(SELF_TESTED_VARIABLE, "1"),
            false => command.env_remove(SELF_TESTED_VARIABLE),
        };
        command
    }
}

/// Runs the self-test once (E5). It says nothing of a build that has replaced this program's file.
fn has_passed_self_test(program: &Path) -> bool {
    static HAS_PASSED: LazyLock<bool> = LazyLock::new(|| kms_crypto::self_test().is_ok());
    let identity = |path: &Path| fs::metadata(path).map(|it| (it.dev(), it.ino()));
    let own = kms_os::platform::running_program().and_then(|path| identity(&path));
    own.is_ok_and(|own| identity(program).ok() == Some(own)) && *HAS_PASSED
}

impl NodeProcess {
    /// Sends `signal`, unless the child has ended.
    pub fn signal(&self, signal: Signal) {
        let _ = self.orders.send(Order::Signal(signal));
    }

    /// Sends it what is wrong with it from now on, unless it has ended.
    pub fn disturb(&self, disturbance: &Disturbance) {
        let _ = self.orders.send(Order::Write(disturbance.line()));
    }

    /// Makes the node release its files and ports. Either [`Event::Closed`] or its end follows.
    pub(crate) fn close(&self) {
        let _ = self.orders.send(Order::Close);
    }
}

/// Waits for the child and passes signals on. Only this task reaps it, so no signal can reach a
/// reused process id.
async fn attend(
    mut child: Child,
    mut stdin: Option<ChildStdin>,
    mut orders: mpsc::UnboundedReceiver<Order>,
    on_closed: impl Fn(),
) -> io::Result<ExitStatus> {
    let pid = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?));
    let stdout = child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?;
    let mut output = BufReader::new(stdout).lines();
    let mut close_deadline = None;
    let status = loop {
        tokio::select! {
            // The end first: a signal after it could reach another process with the same id.
            biased;
            status = child.wait() => break status,
            Some(order) = orders.recv() => match order {
                Order::Signal(signal) => {
                    if let Some(Err(error)) = pid.map(|pid| kill_process(pid, signal)) {
                        tracing::warn!(%error, "cannot signal a node");
                    }
                }
                Order::Write(line) => write_line(stdin.as_mut(), &line).await,
                Order::Close => {
                    close_deadline = Some(Instant::now() + CLOSE_TIMEOUT);
                    write_line(stdin.as_mut(), CLOSE_LINE).await;
                }
            },
            Ok(Some(line)) = output.next_line() => {
                if line == CLOSED_LINE && close_deadline.take().is_some() {
                    on_closed();
                }
            }
            Some(()) = OptionFuture::from(close_deadline.map(sleep_until)) => {
                close_deadline = None;
                let _ = child.start_kill();
            }
        }
    };
    // Open until now: its end is what stops a node whose supervisor died.
    drop(stdin);
    status
}

/// A paused child reads later; the pipe holds many lines.
async fn write_line(stdin: Option<&mut ChildStdin>, line: &str) {
    let Some(stdin) = stdin else { return };
    if let Err(error) = stdin.write_all(format!("{line}\n").as_bytes()).await {
        tracing::warn!(%error, "cannot write to a node");
    }
}

/// Writes what a child says into its log, until it has ended.
async fn keep(stderr: Option<ChildStderr>, log: File) {
    let Some(mut stderr) = stderr else { return };
    if let Err(error) = tokio::io::copy(&mut stderr, &mut tokio::fs::File::from_std(log)).await {
        tracing::warn!(%error, "cannot write the log of a node");
    }
}

pub(crate) fn is_log_full(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|it| it.len() > LOG_BYTES)
}

fn rotate_log(path: &Path) {
    if is_log_full(path) {
        let _ = fs::rename(path, path.with_extension("log.1"));
    }
}

fn open_log(path: &Path) -> Result<File, Error> {
    if let Some(parent) = path.parent() {
        private_dir(parent)?;
    }
    OpenOptions::new()
        .create(true)
        .append(true)
        .open(path)
        .map_err(io_error("open", path))
}

/// Ends a node of an earlier supervisor that was killed while the node was paused and so missed the
/// end of its input.
pub fn end_leftover(dir: &DataDir, node: &NodeKey) {
    let path = dir.node_pid(node);
    let pid = fs::read_to_string(&path)
        .ok()
        .and_then(|text| text.trim().parse::<i32>().ok());
    // Process ids are reused; command lines with our configuration file are not.
    let is_ours = |pid: &Pid| kms_os::platform::has_argument(*pid, dir.node_config(node).as_ref());
    if let Some(pid) = pid
        .filter(|pid| *pid > 0)
        .and_then(Pid::from_raw)
        .filter(is_ours)
    {
        tracing::warn!(%node, "killing a node that outlived its supervisor");
        let _ = kill_process(pid, Signal::KILL);
    }
    let _ = fs::remove_file(&path);
}

/// The last `lines` lines of what the node's last process wrote.
pub fn last_words(path: &Path, lines: usize) -> String {
    let text = tail(path, lines);
    let start = text.rfind(START_MARK).unwrap_or(0);
    text.get(start..).unwrap_or_default().to_owned()
}

/// The last `lines` lines of a file, or what can be had of them.
pub fn tail(path: &Path, lines: usize) -> String {
    let text = fs::read(path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let all: Vec<&str> = text.lines().collect();
    all.get(all.len().saturating_sub(lines)..)
        .unwrap_or_default()
        .join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_self_test_counts_only_for_the_running_program() {
        assert!(has_passed_self_test(&std::env::current_exe().unwrap()));
        assert!(!has_passed_self_test("/bin/sh".as_ref()));
        assert!(!has_passed_self_test("/missing".as_ref()));
    }
}
