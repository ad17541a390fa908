//! `MERIDIAN_PERSIST`: the cluster of `local emulate` outlasts its start, however that ends.

use kms_os::{file, system::OsEntropy};
use kms_types::Region;
use std::{
    fs::{self, File, TryLockError},
    os::unix::fs::symlink,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use crate::{
    error::{ClusterError, Error, io_error},
    generate,
    layout::{Cluster, DataDir},
    node_key::NodeKey,
    ports,
    process::end_leftover,
    running::is_supervised,
    snapshot,
    spec::ClusterSpec,
};

/// The user's directory may also have an emulator's files.
const SUBDIRECTORY: &str = "meridian";
const END_TIMEOUT: Duration = Duration::from_secs(5);

/// A persistent cluster that no other start may open.
pub(crate) struct Persistence {
    pub(crate) dir: DataDir,
    /// The Regions that an earlier start was adding. The others may already count on their votes.
    pub(crate) unfinished_regions: Vec<Region>,
    _lock: File,
}

impl Persistence {
    /// Opens or creates the cluster below `root`. Its gateway and emulator are those of `spec`.
    pub(crate) fn open(root: &Path, spec: &ClusterSpec) -> Result<(Self, Cluster), Error> {
        fs::create_dir_all(root).map_err(io_error("create", root))?;
        let dir = DataDir::new(&root.join(SUBDIRECTORY))?;
        let lock = File::open(root).map_err(io_error("open", root))?;
        match lock.try_lock() {
            Ok(()) if !is_supervised(&dir) => {}
            Err(TryLockError::Error(error)) => return Err(io_error("lock", root)(error)),
            _ => return Err(ClusterError::AlreadyRunning(dir.root().to_owned()).into()),
        }
        if !dir.cluster_file().exists() {
            create(&dir, spec)?;
        }
        end_nodes(&dir)?;
        snapshot::finish_reset(&dir)?;
        // A reset must not go back to before the keys of the last start.
        let mut outdated = vec![dir.snapshot(), dir.ready_snapshot()];
        // An emulator that starts now has none of the resources in these records.
        outdated.extend(spec.services.emulator.as_ref().map(|_| dir.services()));
        outdated.iter().try_for_each(|it| snapshot::remove(it))?;
        let _ = fs::remove_file(dir.drop_in_seed_hash());
        let mut cluster = Cluster::open(&dir)?;
        cluster.gateway = match spec.gateway {
            Some(port) => port,
            None => ports::choose(None, 1, &mut OsEntropy)?.start,
        };
        (cluster.serving.services, cluster.serving.emulator) = Default::default();
        spec.services.apply(&mut cluster.serving)?;
        let unfinished_regions = unfinished_regions(&dir, &cluster)?;
        Ok((
            Self {
                dir,
                unfinished_regions,
                _lock: lock,
            },
            cluster,
        ))
    }

    /// Lets commands find the cluster under `path` too, where the image's variables point.
    pub(crate) fn link_from(&self, path: &Path) -> Result<(), Error> {
        // Both fail if it is missing, and the second if it has files.
        let _ = if path.is_symlink() {
            fs::remove_file(path)
        } else {
            fs::remove_dir(path)
        };
        symlink(self.dir.root(), path).map_err(io_error("create the link", path))
    }
}

/// The nodes of a start that was killed a moment ago may still have their files and their ports.
fn end_nodes(dir: &DataDir) -> Result<(), Error> {
    let deadline = Instant::now() + END_TIMEOUT;
    for (node, plan) in Cluster::open(dir)?.nodes() {
        end_leftover(dir, &node);
        // If another program has a port, the start says so.
        while ![plan.api, plan.cluster].into_iter().all(ports::is_free) && Instant::now() < deadline
        {
            sleep(Duration::from_millis(10));
        }
    }
    Ok(())
}

/// Creates the cluster under another name first, so that it is whole or absent.
fn create(dir: &DataDir, spec: &ClusterSpec) -> Result<(), Error> {
    // Whoever has looked whether a wiped cluster runs may have left this.
    let _ = fs::remove_file(dir.lock_file());
    if fs::read_dir(dir.root()).is_ok_and(|mut it| it.next().is_some()) {
        return Err(ClusterError::NotPersistent(dir.root().to_owned()).into());
    }
    let next = DataDir::new(&dir.root().with_extension("partial"))?;
    snapshot::remove(next.root())?;
    generate::create(&next, spec, &mut OsEntropy)?;
    file::write_private(&next.persistence_marker(), b"")?;
    file::rename(next.root(), dir.root()).map_err(io_error("create", dir.root()))
}

fn unfinished_regions(dir: &DataDir, cluster: &Cluster) -> Result<Vec<Region>, Error> {
    let mut unfinished = Vec::new();
    for region in dir
        .region_directories()?
        .into_iter()
        .filter(|it| cluster.region(it).is_none())
    {
        if dir.prepared(&region).exists() {
            unfinished.push(region);
        } else if !dir.node(&NodeKey::new(&region, 1)).join("data").exists() {
            // No other Region has heard of it, and its files would keep it from being added.
            snapshot::remove(&dir.region(&region))?;
        }
    }
    Ok(unfinished)
}
