//! The macOS implementation.

use rustix::{
    process::Pid,
    time::{ClockId, clock_gettime},
};
use std::{
    ffi::{OsStr, OsString},
    fs, io,
    net::{Ipv4Addr, UdpSocket},
    os::{
        fd::OwnedFd,
        unix::{ffi::OsStrExt, fs::MetadataExt},
    },
    path::{Path, PathBuf},
    sync::LazyLock,
    time::{Duration, SystemTime},
};
use sysinfo::{CpuRefreshKind, ProcessRefreshKind, ProcessesToUpdate, System, UpdateKind};

use super::{MachineDetails, ServiceState, variable_value};

/// `OPEN_MAX`: setrlimit(2) may refuse more, even under an unlimited hard limit.
pub const MAX_OPEN_FILES: u64 = 10_240;

static PROGRAM: LazyLock<io::Result<ProgramFile>> =
    LazyLock::new(|| ProgramFile::at(std::env::current_exe()?));

pub fn prepare_process() {
    // Before an upgrade can replace the file.
    LazyLock::force(&PROGRAM);
    // The default of 256 is too low for the links of a local cluster.
    super::raise_open_file_limit(MAX_OPEN_FILES);
}

pub fn since_boot() -> Duration {
    // Unlike Linux's, this clock counts sleep: clock_gettime(3).
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

pub fn inode_at(path: &Path) -> io::Result<u64> {
    Ok(fs::metadata(path)?.ino())
}

pub fn lower_thread_priority(_steps: u8) -> io::Result<()> {
    unsupported("niceness applies to whole processes")
}

pub fn set_timer_slack(_slack_ns: u64) -> io::Result<()> {
    unsupported("threads have no timer slack")
}

pub fn protect_memory() -> io::Result<()> {
    // Reading another process's memory already needs a debugger's privileges.
    super::disable_core_files()
}

pub fn running_program() -> io::Result<PathBuf> {
    match &*PROGRAM {
        Ok(program) => program.path_if_unchanged(),
        Err(error) => Err(io::Error::new(error.kind(), error)),
    }
}

pub fn is_in_memory(_path: &Path) -> io::Result<bool> {
    unsupported("a RAM disk looks like any other disk")
}

/// macOS always encrypts its swap.
pub fn may_swap() -> io::Result<bool> {
    Ok(false)
}

pub fn is_ephemeral(path: &Path) -> io::Result<bool> {
    is_in_memory(path)
}

pub fn lock_port_group(group: u16, size: u16) -> io::Result<OwnedFd> {
    // Unlike a lock file, a UDP port is shared between users and leaves nothing behind.
    Ok(UdpSocket::bind((Ipv4Addr::LOCALHOST, group * size))?.into())
}

pub fn has_argument(pid: Pid, argument: &OsStr) -> bool {
    let pid = sysinfo::Pid::from_u32(pid.as_raw_nonzero().get().cast_unsigned());
    let system = read_processes(ProcessesToUpdate::Some(&[pid]));
    let process = system.as_ref().and_then(|it| it.process(pid));
    process.is_some_and(|process| process.cmd().iter().any(|it| it == argument))
}

pub fn processes_with_variable(name: &str) -> Vec<(Pid, OsString)> {
    let read = |process: &sysinfo::Process| {
        let mut variables = process.environ().iter();
        let value = variables.find_map(|it| variable_value(it.as_bytes(), name))?;
        Some((
            Pid::from_raw(process.pid().as_u32().try_into().ok()?)?,
            value.to_owned(),
        ))
    };
    let system = read_processes(ProcessesToUpdate::All);
    let processes = system.iter().flat_map(|it| it.processes().values());
    processes.filter_map(read).collect()
}

pub fn machine_details() -> MachineDetails {
    let system = System::new().ok().map(|mut system| {
        system.refresh_memory();
        system.refresh_cpu_list(CpuRefreshKind::nothing());
        system
    });
    let cpu = system.as_ref().and_then(|it| it.cpus().first());
    MachineDetails {
        processor: cpu.map(|it| it.brand().to_owned()),
        memory_mib: system.map(|it| it.total_memory() >> 20),
        system: System::long_os_version().ok(),
    }
}

pub fn load_average() -> Option<f64> {
    Some((System::load_average().ok()?.one * 100.0).round() / 100.0)
}

pub fn is_start_awaited() -> bool {
    false
}

/// launchd has no such protocol.
pub fn notify_service_manager(_state: ServiceState) {}

pub mod mounts {
    use super::{OwnedFd, Path, PathBuf, io, unsupported};

    const REASON: &str = "there are no mount namespaces";

    pub fn enter_namespace() -> io::Result<()> {
        unsupported(REASON)
    }

    pub fn join_namespace(_pid: u32) -> io::Result<()> {
        unsupported(REASON)
    }

    pub fn mount_overlay(_point: &Path, _layer: &[OwnedFd; 3]) -> io::Result<()> {
        unsupported(REASON)
    }

    pub fn mount_empty(_point: &Path) -> io::Result<()> {
        unsupported(REASON)
    }

    pub fn bind(_source: &OwnedFd, _target: &Path) -> io::Result<()> {
        unsupported(REASON)
    }

    pub fn open(_parent: Option<&OwnedFd>, _path: &Path) -> io::Result<OwnedFd> {
        unsupported(REASON)
    }

    pub fn create_whiteout(_path: &Path) -> io::Result<()> {
        unsupported(REASON)
    }

    // These two only plan mounts, which `enter_namespace` then refuses.
    pub fn mount_points() -> Vec<PathBuf> {
        Vec::new()
    }

    pub fn listening_sockets() -> Vec<PathBuf> {
        Vec::new()
    }
}

/// Only a path can be executed here, and after an upgrade it names another release.
#[derive(PartialEq)]
pub(super) struct ProgramFile {
    path: PathBuf,
    inode: u64,
    modified: SystemTime,
}

impl ProgramFile {
    pub(super) fn at(path: PathBuf) -> io::Result<Self> {
        let metadata = fs::metadata(&path)?;
        Ok(Self {
            path,
            inode: metadata.ino(),
            modified: metadata.modified()?,
        })
    }

    pub(super) fn path_if_unchanged(&self) -> io::Result<PathBuf> {
        if Self::at(self.path.clone())? != *self {
            return unsupported(
                "a program whose file was replaced cannot start itself; restart it",
            );
        }
        Ok(self.path.clone())
    }
}

fn read_processes(which: ProcessesToUpdate<'_>) -> Option<System> {
    let details = ProcessRefreshKind::nothing()
        .without_tasks()
        .with_cmd(UpdateKind::Always)
        .with_environ(UpdateKind::Always);
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(which, true, details);
    Some(system)
}

fn unsupported<T>(reason: &str) -> io::Result<T> {
    Err(io::Error::new(
        io::ErrorKind::Unsupported,
        format!("on macOS, {reason}"),
    ))
}
