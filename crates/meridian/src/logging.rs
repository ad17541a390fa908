//! The log of a node: its form, and its levels, which are read again on SIGHUP.

mod queue;

use clap::ValueEnum;
use std::{io, sync::LazyLock, thread};
use tracing_subscriber::{EnvFilter, fmt, reload};

use crate::failure::Failure;
use queue::LogQueue;

static QUEUE: LazyLock<LogQueue> = LazyLock::new(LogQueue::default);

/// What is logged unless somebody says otherwise. The consensus library has a line for every
/// message that fails, and one for each change of members that it refuses to our code, which tries
/// again or says so itself.
const DEFAULT: &str = "info,openraft=error,openraft::raft::api::management=off";

/// Changes what is logged.
type SetFilter = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

/// The form of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// The levels of a running log.
pub struct LogLevels {
    /// A flag or variable names them, and the configuration does not count.
    typed: bool,
    set: SetFilter,
}

impl LogLevels {
    /// Sends the log to standard error. `typed` wins over `configured`.
    pub fn start(
        typed: Option<&str>,
        configured: Option<&str>,
        format: LogFormat,
    ) -> Result<Self, Failure> {
        let filter = parse(typed.or(configured))?;
        let writer = thread::Builder::new().name("log".into());
        writer
            .spawn(|| QUEUE.write_to(io::stderr()))
            .map_err(Failure::NoThreads)?;
        let usual = std::panic::take_hook();
        // The usual hook would block on a stalled output, and leave the node half alive.
        std::panic::set_hook(Box::new(move |panic| match flush() {
            true => usual(panic),
            false => std::process::abort(),
        }));
        let log = fmt()
            .with_writer(&*QUEUE)
            .with_ansi(false)
            .with_env_filter(filter)
            // It would be told to standard error, which is what failed.
            .log_internal_errors(false);
        let (started, set): (_, SetFilter) = match format {
            LogFormat::Text => {
                let log = log.with_filter_reloading();
                let filter = log.reload_handle();
                (log.try_init(), Box::new(move |new| filter.reload(new)))
            }
            LogFormat::Json => {
                let log = log.json().with_filter_reloading();
                let filter = log.reload_handle();
                (log.try_init(), Box::new(move |new| filter.reload(new)))
            }
        };
        started.map_err(Failure::Server)?;
        Ok(Self {
            typed: typed.is_some(),
            set,
        })
    }

    /// Goes by the configuration of now; what that changed, in words.
    pub fn configure(&self, configured: Option<&str>) -> Result<String, Failure> {
        if self.typed {
            return Ok("log levels are unchanged, because --log is set".to_owned());
        }
        (self.set)(parse(configured)?).map_err(|error| Failure::Server(error.into()))?;
        Ok(format!(
            "log levels are `{}`",
            configured.unwrap_or(DEFAULT)
        ))
    }
}

/// Waits briefly for the queued lines. Returns `false` if standard error is stalled.
pub(crate) fn flush() -> bool {
    QUEUE.flush()
}

fn parse(filter: Option<&str>) -> Result<EnvFilter, Failure> {
    let filter = filter.unwrap_or(DEFAULT);
    EnvFilter::try_new(filter).map_err(|error| Failure::LogFilter {
        filter: filter.to_owned(),
        error,
    })
}
