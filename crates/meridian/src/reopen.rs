//! Lets the supervisor of a local cluster start a node again in the same process, which saves half
//! of a reset. The node only closes its files and opens them again: the supervisor replaces them.

use std::{
    fs, io,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

/// sled's threads may hold its file a moment longer than the node does.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_micros(500);

/// Returns `true` once nothing in this process can write to `data_dir`. If that cannot be checked,
/// as without `/proc`, the process must end instead.
pub(crate) fn await_release(data_dir: &Path) -> bool {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        match is_in_use(data_dir) {
            Ok(false) => return true,
            Ok(true) if Instant::now() < deadline => sleep(POLL_INTERVAL),
            Ok(true) | Err(_) => return false,
        }
    }
}

fn is_in_use(data_dir: &Path) -> io::Result<bool> {
    // This thread outlives the audit log, and has no file open between two of them.
    let is_indexer = |name: String| name.trim_end() == "audit-index";
    // Threads and descriptors that end meanwhile cannot be read.
    for thread in fs::read_dir("/proc/self/task")? {
        if fs::read_to_string(thread?.path().join("comm")).is_ok_and(is_indexer) {
            return Ok(true);
        }
    }
    let data_dir = data_dir.canonicalize()?;
    for descriptor in fs::read_dir("/proc/self/fd")? {
        if fs::read_link(descriptor?.path()).is_ok_and(|file| file.starts_with(&data_dir)) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn an_open_file_or_a_failed_check_is_no_release() {
        let dir = tempfile::tempdir().unwrap();
        let file = fs::File::create(dir.path().join("file")).unwrap();
        assert!(!await_release(dir.path()));
        drop(file);
        assert!(await_release(dir.path()));
        assert!(!await_release(&dir.path().join("missing")));
    }
}
