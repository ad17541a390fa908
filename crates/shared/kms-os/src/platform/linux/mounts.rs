//! Mount namespaces and overlays.

use rustix::{
    fs::{CWD, FileType, Mode, OFlags, mknodat},
    mount::{MountFlags, MountPropagationFlags, mount, mount_bind_recursive, mount_change},
    process::{getegid, geteuid},
    thread::UnshareFlags,
};
use std::{
    ffi::CString,
    fs, io,
    os::{
        fd::{AsFd, AsRawFd, OwnedFd},
        unix::fs::FileTypeExt,
    },
    path::{Path, PathBuf},
};

/// The mount points that this process sees.
pub fn mount_points() -> Vec<PathBuf> {
    let table = fs::read("/proc/self/mountinfo").unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let paths = table.lines().filter_map(|line| line.split(' ').nth(4));
    paths
        .map(|path| path.replace("\\040", " ").into())
        .collect()
}

/// Gives this process its own mount table. It must have no other thread.
#[expect(deprecated, reason = "it is unsafe only with the flag FILES")]
pub fn enter_namespace() -> io::Result<()> {
    let user = geteuid().as_raw();
    let group = getegid().as_raw();
    // In a user namespace, root would lose its access to other users' files.
    if rustix::thread::unshare(UnshareFlags::NEWNS).is_err() {
        rustix::thread::unshare(UnshareFlags::NEWUSER | UnshareFlags::NEWNS)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
        fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
    }
    // Otherwise the mounts could appear outside the namespace.
    Ok(mount_change(
        "/",
        MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC,
    )?)
}

/// Enters the namespaces that [`enter_namespace`] gave to the process `pid`. This one must have no
/// other thread.
pub fn join_namespace(pid: u32) -> io::Result<()> {
    let [user, mounts] = ["user", "mnt"].map(|name| format!("/proc/{pid}/ns/{name}"));
    let join = |file: &fs::File| rustix::thread::move_into_link_name_space(file.as_fd(), None);
    let mounts = fs::File::open(mounts)?;
    if fs::read_link(&user)? != fs::read_link("/proc/self/ns/user")? {
        join(&fs::File::open(user)?)?;
    }
    Ok(join(&mounts)?)
}

/// Mounts an overlay of a lower, an upper and a work directory.
pub fn mount_overlay(point: &Path, layer: &[OwnedFd; 3]) -> io::Result<()> {
    let [lower, upper, work] = layer.each_ref().map(path_of);
    // Without `volatile`, the end of each command would flush the whole file system.
    let options =
        format!("lowerdir={lower},upperdir={upper},workdir={work},userxattr,volatile,index=off");
    Ok(mount(
        "meridian",
        point,
        "overlay",
        MountFlags::empty(),
        CString::new(options)?.as_c_str(),
    )?)
}

/// The paths of all bound Unix sockets.
pub fn listening_sockets() -> Vec<PathBuf> {
    let table = fs::read("/proc/net/unix").unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let paths = table
        .lines()
        .filter_map(|line| line.splitn(7, ' ').last()?.trim_start().split_once(' '));
    let paths = paths.flat_map(|(_, path)| fs::canonicalize(path));
    paths
        .filter(|path| path.metadata().is_ok_and(|it| it.file_type().is_socket()))
        .collect()
}

/// Hides a directory under an empty file system.
pub fn mount_empty(point: &Path) -> io::Result<()> {
    Ok(mount(
        "meridian",
        point,
        "tmpfs",
        MountFlags::empty(),
        None,
    )?)
}

/// Makes `source` appear at `target`.
pub fn bind(source: &OwnedFd, target: &Path) -> io::Result<()> {
    Ok(mount_bind_recursive(path_of(source), target)?)
}

/// Opens `path`, relative to `parent` if there is one, so that later mounts cannot hide it.
pub fn open(parent: Option<&OwnedFd>, path: &Path) -> io::Result<OwnedFd> {
    let parent = parent.map_or(CWD, std::os::fd::AsFd::as_fd);
    Ok(rustix::fs::openat(
        parent,
        path,
        OFlags::PATH | OFlags::CLOEXEC,
        Mode::empty(),
    )?)
}

/// Creates the entry that marks a deleted file in the upper layer of an overlay.
pub fn create_whiteout(path: &Path) -> io::Result<()> {
    Ok(mknodat(
        CWD,
        path,
        FileType::CharacterDevice,
        Mode::empty(),
        0,
    )?)
}

fn path_of(file: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}
