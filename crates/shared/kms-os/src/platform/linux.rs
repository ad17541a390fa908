//! The Linux implementation.

pub mod mounts;

use rustix::{
    fs::{AtFlags, CWD, StatxFlags, statx},
    io::Errno,
    process::{DumpableBehavior, Pid, set_dumpable_behavior},
    thread::set_current_timer_slack,
    time::{ClockId, clock_gettime},
};
use sd_notify::NotifyState;
use std::{
    ffi::{OsStr, OsString},
    fs, io,
    num::NonZeroU64,
    os::{
        fd::OwnedFd,
        linux::net::SocketAddrExt,
        unix::{
            ffi::OsStrExt,
            fs::MetadataExt,
            net::{SocketAddr, UnixListener},
        },
    },
    path::{Path, PathBuf},
    time::Duration,
};

use super::{MachineDetails, ServiceState, variable_value};

/// The highest limit of open files that is requested: the default of `fs.nr_open`.
pub const MAX_OPEN_FILES: u64 = 1 << 20;

/// Adjusts the defaults of a new process. Those of Linux are sufficient.
pub fn prepare_process() {}

/// A monotonic clock that keeps running while the machine is suspended, as leases require.
pub fn since_boot() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default()
}

/// Returns a file's inode without reading its times. Once they are read, the kernel dates the next
/// write precisely, and that can add a write of the inode to every `fdatasync`.
pub fn inode_at(path: &Path) -> io::Result<u64> {
    match statx(CWD, path, AtFlags::empty(), StatxFlags::INO) {
        // As under WSL 1 and older seccomp profiles.
        Err(Errno::NOSYS) => Ok(fs::metadata(path)?.ino()),
        found => Ok(found?.stx_ino),
    }
}

/// Raises the niceness of the calling thread.
pub fn lower_thread_priority(steps: u8) -> io::Result<()> {
    rustix::process::nice(steps.into())?;
    Ok(())
}

/// Lets the kernel delay the timers of this thread and of those that it starts. Zero restores the
/// default.
pub fn set_timer_slack(slack_ns: u64) -> io::Result<()> {
    Ok(set_current_timer_slack(NonZeroU64::new(slack_ns))?)
}

/// Keeps this process's memory out of core dumps and from other processes of its user.
pub fn protect_memory() -> io::Result<()> {
    Ok(set_dumpable_behavior(DumpableBehavior::NotDumpable)?)
}

/// A path that starts the running program, even after an upgrade has replaced its file.
pub fn running_program() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Returns `true` if `path` is on tmpfs or ramfs.
pub fn is_in_memory(path: &Path) -> io::Result<bool> {
    const MAGIC_NUMBERS: [u32; 2] = [0x0102_1994, 0x8584_58f6];
    Ok(MAGIC_NUMBERS.contains(&(rustix::fs::statfs(path)?.f_type as u32)))
}

/// Returns `true` if this process's memory can be written to a disk.
pub fn may_swap() -> io::Result<bool> {
    let read = |path: &Path| fs::read_to_string(path);
    // A limit that cannot be read counts as none.
    let groups = read("/proc/self/cgroup".as_ref()).unwrap_or_default();
    let limit = |group: &Path| {
        read(
            &Path::new("/sys/fs/cgroup")
                .join(group)
                .join("memory.swap.max"),
        )
        .ok()
    };
    let swaps = match read("/proc/swaps".as_ref()) {
        // The kernel has no swap. systemd's `ProcSubset=pid` would hide both files.
        Err(error) if error.kind() == io::ErrorKind::NotFound && fs::exists("/proc/meminfo")? => {
            Ok(String::new())
        }
        swaps => swaps,
    };
    is_swap_open(swaps, &groups, limit)
}

fn is_swap_open(
    swaps: io::Result<String>,
    groups: &str,
    limit: impl Fn(&Path) -> Option<String>,
) -> io::Result<bool> {
    let own = groups.lines().find_map(|it| it.strip_prefix("0::/"));
    let mut limits = Path::new(own.unwrap_or_default())
        .ancestors()
        .filter_map(limit);
    // The first line is a heading, and zram is memory.
    Ok(limits.all(|it| it.trim() != "0")
        && swaps?
            .lines()
            .skip(1)
            .any(|it| !it.starts_with("/dev/zram")))
}

/// Returns `true` if files there end at a reboot, or with the container that holds them.
pub fn is_ephemeral(path: &Path) -> io::Result<bool> {
    const OVERLAY: u32 = 0x794c_7630;
    Ok(is_in_memory(path)? || rustix::fs::statfs(path)?.f_type as u32 == OVERLAY)
}

/// Locks the `group`th run of `size` TCP ports against other callers, until the result is dropped.
pub fn lock_port_group(group: u16, _size: u16) -> io::Result<OwnedFd> {
    // Abstract names belong to the network namespace, like ports. Earlier releases lock them too.
    let name = SocketAddr::from_abstract_name(format!("meridian-local-ports-{group}"))?;
    Ok(UnixListener::bind_addr(&name)?.into())
}

/// Returns `true` if the process is running and has this command-line argument.
pub fn has_argument(pid: Pid, argument: &OsStr) -> bool {
    let line = fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).unwrap_or_default();
    line.split(|byte| *byte == 0)
        .any(|it| it == argument.as_bytes())
}

/// Returns the readable processes that were started with this environment variable, and its values.
pub fn processes_with_variable(name: &str) -> Vec<(Pid, OsString)> {
    let read = |entry: fs::DirEntry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let variables = fs::read(entry.path().join("environ")).ok()?;
        let mut variables = variables.split(|byte| *byte == 0);
        Some((
            pid,
            variables
                .find_map(|it| variable_value(it, name))?
                .to_owned(),
        ))
    };
    let warn =
        |error: &_| tracing::warn!(%error, "cannot list /proc: some processes may be left running");
    let entries = fs::read_dir("/proc")
        .inspect_err(warn)
        .into_iter()
        .flatten()
        .flatten();
    entries.filter_map(read).collect()
}

/// Describes this machine.
pub fn machine_details() -> MachineDetails {
    let value = |path: &str, name: &str, separator: char| {
        let text = fs::read_to_string(path).ok()?;
        let mut pairs = text.lines().filter_map(|line| line.split_once(separator));
        let (_, value) = pairs.find(|(key, _)| key.trim() == name)?;
        Some(value.trim().trim_matches('"').to_owned())
    };
    let memory = value("/proc/meminfo", "MemTotal", ':');
    let kib = memory.and_then(|text| text.split_whitespace().next()?.parse::<u64>().ok());
    MachineDetails {
        processor: value("/proc/cpuinfo", "model name", ':'),
        memory_mib: kib.map(|kib| kib / 1_024),
        system: value("/etc/os-release", "PRETTY_NAME", '='),
    }
}

/// The one-minute load average.
pub fn load_average() -> Option<f64> {
    let text = fs::read_to_string("/proc/loadavg").ok()?;
    text.split_whitespace().next()?.parse().ok()
}

/// Returns `true` if a service manager waits for [`ServiceState::Ready`].
pub fn is_start_awaited() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Informs systemd, if it started this process with `Type=notify`.
pub fn notify_service_manager(state: ServiceState) {
    let message = match state {
        ServiceState::Starting(more) => {
            NotifyState::ExtendTimeoutUsec(more.as_micros().try_into().unwrap_or(u32::MAX))
        }
        ServiceState::Ready => NotifyState::Ready,
        ServiceState::Stopping => NotifyState::Stopping,
    };
    if let Err(error) = sd_notify::notify(&[message]) {
        tracing::warn!(%error, "cannot notify the service manager at NOTIFY_SOCKET");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_reaches_a_disk_unless_there_is_no_swap_or_a_cgroup_forbids_it() {
        for (device, closed, expected) in [
            ("", None, false),
            ("/dev/zram0 partition", None, false),
            ("/swapfile file", None, true),
            ("/swapfile file", Some("other.slice"), true),
            (
                "/swapfile file",
                Some("system.slice/meridian.service"),
                false,
            ),
            ("/swapfile file", Some("system.slice"), false),
            ("/swapfile file", Some(""), false),
        ] {
            let limit = |group: &Path| {
                Some(
                    if group.to_str() == closed {
                        "0\n"
                    } else {
                        "max\n"
                    }
                    .into(),
                )
            };
            let swaps = format!("Filename Type\n{device}");
            let is_open = |swaps| is_swap_open(swaps, "0::/system.slice/meridian.service\n", limit);
            assert_eq!(is_open(Ok(swaps)).unwrap(), expected);
            let unread = is_open(Err(io::ErrorKind::PermissionDenied.into()));
            assert_eq!(unread.is_ok(), closed.is_some() && !expected);
        }
    }
}
