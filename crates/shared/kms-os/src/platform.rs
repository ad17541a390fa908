//! Everything that differs between Linux and macOS.
//!
//! Both modules have the same functions. One that cannot keep its promise on a platform returns
//! [`io::ErrorKind::Unsupported`] there.

#[cfg(target_os = "linux")]
mod linux;
// It uses only portable interfaces, so that its tests run on Linux too.
#[cfg(any(target_os = "macos", test))]
pub mod macos;
#[cfg(test)]
mod tests;

#[cfg(target_os = "linux")]
pub use linux::*;
#[cfg(target_os = "macos")]
pub use macos::*;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::{ffi::OsStr, io, os::unix::ffi::OsStrExt, time::Duration};

/// The machine, for reports. What cannot be read is `None`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MachineDetails {
    /// The processor's model name.
    pub processor: Option<String>,
    /// Physical memory.
    pub memory_mib: Option<u64>,
    /// The name and version of the operating system.
    pub system: Option<String>,
}

/// A message to the service manager that started this process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceState {
    /// The start needs this much more time.
    Starting(Duration),
    /// The start has succeeded.
    Ready,
    /// A graceful shutdown has begun.
    Stopping,
}

/// Raises the soft limit of open files towards `wanted`, and returns the limit that then applies.
pub fn raise_open_file_limit(wanted: u64) -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let before = current.unwrap_or(u64::MAX);
    let raised = wanted
        .min(maximum.unwrap_or(u64::MAX))
        .min(MAX_OPEN_FILES)
        .max(before);
    let current = Some(raised);
    if raised > before
        && let Err(error) = setrlimit(Resource::Nofile, Rlimit { current, maximum })
    {
        tracing::warn!(%error, "cannot raise the limit of open files");
        return before;
    }
    raised
}

/// Turns off core files for this process and its children.
pub fn disable_core_files() -> io::Result<()> {
    // Linux ignores a limit of 0 for a crash handler behind a pipe, but dumps nothing at 1.
    let limit = getrlimit(Resource::Core).maximum.map_or(1, |it| it.min(1));
    #[cfg(target_os = "linux")]
    if limit == 0 {
        protect_memory()?;
    }
    let none = Rlimit {
        current: Some(limit),
        maximum: Some(limit),
    };
    Ok(setrlimit(Resource::Core, none)?)
}

/// Returns the value of the environment entry `NAME=VALUE` if it has this name.
fn variable_value<'a>(entry: &'a [u8], name: &str) -> Option<&'a OsStr> {
    let value = entry.strip_prefix(name.as_bytes())?.strip_prefix(b"=")?;
    Some(OsStr::from_bytes(value))
}
