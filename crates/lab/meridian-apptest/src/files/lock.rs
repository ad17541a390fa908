//! Keeps a test that changes files in place apart from the user's other tests of those files.
//!
//! Each test lists its paths in a file that it locks. The paths themselves cannot carry the lock,
//! because they may be missing or be replaced.

use kms_os::error::{FileError, io_error};
use rustix::process::geteuid;
use std::{
    env,
    ffi::OsString,
    fs::{self, File},
    io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    time::Duration,
};

use super::coverage::Coverage;
use crate::progress;

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Whether a test changes its paths, and the paths.
type Claim = (bool, Vec<OsString>);

/// Finds and locks a test's paths. The lock lasts until every copy of the file is closed.
pub(crate) async fn cover(
    find: impl Fn() -> Coverage,
    is_exclusive: bool,
) -> Result<(Coverage, File), FileError> {
    let registry = user_directory("locks")?;
    let mut coverage = find();
    let mut has_waited = false;
    loop {
        let claim = (
            is_exclusive,
            coverage.roots.iter().map(OsString::from).collect(),
        );
        match try_acquire(&registry, &claim).map_err(io_error("lock", &registry))? {
            Ok(file) => {
                // Until now, another test may have had links removed.
                let earlier = std::mem::replace(&mut coverage, find());
                if earlier.roots == coverage.roots {
                    return Ok((coverage, file));
                }
            }
            Err(path) if !has_waited => {
                progress(&format!(
                    "Waiting for another test that uses `{}`.",
                    path.display()
                ));
                has_waited = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Returns a private directory that is the same whatever `HOME` and `TMPDIR` say, if possible.
pub(crate) fn user_directory(name: &str) -> Result<PathBuf, FileError> {
    let user = geteuid().as_raw();
    let create = |parent: &Path| {
        let path = parent.join(format!(".meridian-{name}-{user}"));
        let created = fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&path);
        let found = created
            .and_then(|()| path.symlink_metadata())
            .map_err(io_error("create", &path))?;
        match found.is_dir() && found.uid() == user {
            true => Ok(path),
            false => Err(io_error("use", &path)(io::Error::other(
                "it belongs to another user",
            ))),
        }
    };
    create(Path::new("/tmp")).or_else(|_| create(&env::temp_dir()))
}

/// Returns the lock, or a path that is in use.
fn try_acquire(registry: &Path, claim: &Claim) -> io::Result<Result<File, OsString>> {
    let turn = File::open(registry)?;
    turn.lock()?;
    for entry in fs::read_dir(registry)? {
        let path = entry?.path();
        if File::open(&path)?.try_lock().is_ok() {
            fs::remove_file(path)?;
            continue;
        }
        let (is_exclusive, paths): Claim = serde_json::from_slice(&fs::read(path)?)?;
        let overlaps = |other: &OsString| {
            claim
                .1
                .iter()
                .any(|own| Path::new(own).starts_with(other) || Path::new(other).starts_with(own))
        };
        if let Some(path) = paths
            .into_iter()
            .find(overlaps)
            .filter(|_| is_exclusive || claim.0)
        {
            return Ok(Err(path));
        }
    }
    let (file, path) = tempfile::NamedTempFile::new_in(registry)?.keep()?;
    file.lock()?;
    fs::write(path, serde_json::to_vec(claim)?)?;
    Ok(Ok(file))
}
