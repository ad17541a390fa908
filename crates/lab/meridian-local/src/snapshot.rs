//! Saves the data of a running local cluster, and returns the cluster to it.
//!
//! Both stop the nodes, copy their directories and start them again, while the gateway keeps its
//! port. The server copies and erases nothing, so a production node cannot be reset.

mod changes;

use kms_os::file::{self, private_dir, rename};
use meridian_runner::mirror::mirror_except;
use std::{
    fs::{self, File, TryLockError},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};
use tokio::time::sleep;
use walkdir::WalkDir;

use crate::{
    control,
    error::{Error, SnapshotError, io_error},
    faults, identities,
    layout::{Came, Cluster, DataDir},
    node_fault::NodeFault,
    node_key::NodeKey,
    protocol::{Action, AwaitedState, Request},
    regions,
};

/// Up to this size, Regions that were added on demand survive a reset. Each one slows it down.
const MAX_KEPT_REGIONS: usize = 6;
const TIMEOUT: Duration = Duration::from_secs(120);
const REPLICATION_WAIT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Replaces the snapshot with the cluster's present data.
pub async fn save(dir: &DataDir) -> Result<(), Error> {
    save_as(dir, &dir.snapshot()).await
}

/// Like [`save`], for a cluster that has more than one snapshot.
pub(crate) async fn save_as(dir: &DataDir, snapshot: &Path) -> Result<(), Error> {
    let _lock = lock_layout(dir).await?;
    save_locked(dir, snapshot).await
}

/// Returns whether the cluster has a snapshot.
pub fn exists(dir: &DataDir) -> bool {
    DataDir::new(&dir.snapshot()).is_ok_and(|saved| saved.cluster_file().exists())
}

/// Returns the cluster to its snapshot, without faults and with an empty list of calls.
pub async fn reset(dir: &DataDir) -> Result<(), Error> {
    // In the supervisor, whose gateway holds up requests meanwhile.
    control::request(dir, &Request::Reset).await?;
    if Cluster::open(dir)?.serving.emulator.drop_in {
        control::request(dir, &Request::ResetEmulator).await?;
    }
    Ok(())
}

/// The part of [`reset`] that concerns the nodes. The caller holds up requests.
pub(crate) async fn reset_without_emulator(dir: &DataDir, snapshot: &Path) -> Result<(), Error> {
    let _lock = lock_layout(dir).await?;
    reset_locked(dir, snapshot).await
}

/// Completes a reset that was cut short. Its half-copied nodes might have lost any key.
pub(crate) fn finish_reset(dir: &DataDir) -> Result<(), Error> {
    let marker = dir.unfinished_reset();
    if !marker.exists() {
        return Ok(());
    }
    let name = file::read_to_string(&marker).map_err(io_error("read", &marker))?;
    let saved_dir = DataDir::new(&dir.root().join(name.as_str()))?;
    let saved = Cluster::open(&saved_dir)?;
    let mut cluster = Cluster::open(dir)?;
    // A Region leaves `cluster.json` before its files go.
    for region in dir.region_directories()? {
        if saved.region(&region).is_none() && !dir.prepared(&region).exists() {
            remove(&dir.region(&region))?;
        }
    }
    copy_regions(&saved, &saved_dir, dir)?;
    cluster.regions = saved.regions;
    cluster.save(dir)?;
    end_reset(dir)
}

fn end_reset(dir: &DataDir) -> Result<(), Error> {
    let marker = dir.unfinished_reset();
    match marker.exists() {
        true => file::remove(&marker).map_err(io_error("remove", &marker)),
        false => Ok(()),
    }
}

async fn reset_locked(dir: &DataDir, snapshot: &Path) -> Result<(), Error> {
    let saved_dir = DataDir::new(snapshot)?;
    let saved = Cluster::load(&saved_dir)?.ok_or(SnapshotError::Missing)?;
    let cluster = Cluster::open(dir)?;
    // A reset to an emulator's other snapshot has replaced the Regions that its hooks added.
    let revived = Vec::from_iter(
        saved
            .regions
            .iter()
            .filter(|it| !cluster.regions.contains(it)),
    );
    if let Some(changed) = revived
        .iter()
        .find(|it| !cluster.serving.emulates || it.came != Came::Invited)
    {
        return Err(SnapshotError::RegionChanged(changed.name.clone()).into());
    }
    for region in &saved.regions {
        // Mirroring a missing copy would delete the Region.
        let copy = saved_dir.region(&region.name);
        fs::metadata(&copy).map_err(io_error("read", &copy))?;
    }
    let evidence = changes::Evidence::collect(dir, &saved_dir, &cluster).await;
    if revived.is_empty() && !evidence.needs_restart() {
        return clear_gateway(dir, &cluster).await;
    }
    faults::mend(dir, None).await?;
    stop_nodes(dir, &Request::CloseNodes).await?;
    if dir.persistence_marker().exists() {
        let name = snapshot.file_name().unwrap_or_default();
        file::replace_private(&dir.unfinished_reset(), name.as_encoded_bytes())?;
    }
    let dropped = cluster
        .regions
        .iter()
        .filter(|it| !saved.regions.contains(it));
    let dropped = Vec::from_iter(dropped.map(|it| &it.name));
    for name in &dropped {
        let region = (*name).clone();
        control::request(dir, &Request::DropRegion { region }).await?;
        remove(&dir.region(name))?;
    }
    copy_regions(&saved, &saved_dir, dir)?;
    for plan in revived.into_iter().cloned() {
        control::request(dir, &Request::SetRegion { plan }).await?;
    }
    end_reset(dir)?;
    let added = Vec::from_iter(
        dropped
            .into_iter()
            .filter(|name| saved.region(name).is_none()),
    );
    control::request(dir, &Request::MarkSnapshot).await?;
    clear_gateway(dir, &cluster).await?;
    faults::start_all(dir, TIMEOUT).await?;
    if cluster.serving.has_any_region()
        && !added.is_empty()
        && cluster.regions.len() <= MAX_KEPT_REGIONS
    {
        for name in added {
            regions::add_if_missing(dir, name).await?;
        }
        save_locked(dir, snapshot).await?;
    }
    Ok(())
}

async fn clear_gateway(dir: &DataDir, cluster: &Cluster) -> Result<(), Error> {
    control::request(dir, &Request::ClearCalls).await?;
    if cluster.serving.services.is_some() {
        control::request(dir, &Request::ClearServiceCaches).await?;
    }
    Ok(())
}

/// Kills the nodes, and copies the cluster to a directory from which it can be started.
pub async fn export(dir: &DataDir, to: &DataDir) -> Result<(), Error> {
    let _lock = lock_layout(dir).await?;
    kill_nodes(dir).await?;
    let cluster = Cluster::open(dir)?;
    let skipped = cluster.nodes().map(|(node, _)| to.node_pid(&node));
    let skipped: Vec<PathBuf> = skipped.chain([to.snapshot()]).collect();
    Ok(mirror_except(dir.root(), to.root(), &skipped)?)
}

/// Waits until no snapshot, reset or addition of a Region is under way, and excludes others until
/// the file is dropped.
pub(crate) async fn lock_layout(dir: &DataDir) -> Result<File, Error> {
    Cluster::open(dir)?;
    let file = File::open(dir.root()).map_err(io_error("open", dir.root()))?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await
            }
            Err(error) => return Err(io_error("lock", dir.root())(error.into())),
        }
    }
}

async fn save_locked(dir: &DataDir, snapshot: &Path) -> Result<(), Error> {
    let report = control::report(dir).await?;
    // A node may not have noticed such a disk yet, but cannot start on it.
    let mut nodes = report.nodes();
    if !report.serves()
        || nodes.any(|(_, it)| it.disk_full || it.slow_disk == Some(NodeFault::DiskHang))
    {
        return Err(SnapshotError::NotServing.into());
    }
    // Otherwise a Region would wait for the missing changes again after every reset.
    identities::await_replication(dir, REPLICATION_WAIT).await?;
    // Every change that the nodes have acknowledged is on the disk.
    kill_nodes(dir).await?;
    let copied = replace_snapshot(dir, snapshot);
    if copied.is_ok() {
        control::request(dir, &Request::MarkSnapshot).await?;
    }
    faults::start_all(dir, TIMEOUT).await.and(copied)
}

fn replace_snapshot(dir: &DataDir, snapshot: &Path) -> Result<(), Error> {
    let cluster = Cluster::open(dir)?;
    let next = DataDir::new(&dir.unfinished_snapshot())?;
    remove(next.root())?;
    private_dir(next.root())?;
    copy_regions(&cluster, dir, &next)?;
    cluster.save(&next)?;
    // First, so that a partly removed snapshot is not taken for a whole one.
    let _ = fs::remove_file(DataDir::new(snapshot)?.cluster_file());
    remove(snapshot)?;
    rename(next.root(), snapshot).map_err(io_error("write", snapshot))
}

fn copy_regions(cluster: &Cluster, from: &DataDir, to: &DataDir) -> Result<(), Error> {
    // These belong to the running supervisor.
    let skipped = cluster.nodes().flat_map(|(node, _)| {
        let logs = to.node_log(&node).parent().map(Path::to_owned);
        [to.node_config(&node), to.node_pid(&node)]
            .into_iter()
            .chain(logs)
    });
    let skipped: Vec<PathBuf> = skipped.collect();
    for region in &cluster.regions {
        mirror_except(
            &from.region(&region.name),
            &to.region(&region.name),
            &skipped,
        )?;
    }
    crate::seed::copy_records(from, to)?;
    // Until they are on the disk, these copies cannot stand in for the only ones.
    if [from, to].iter().any(|it| it.persistence_marker().exists()) {
        let copies = cluster
            .regions
            .iter()
            .flat_map(|it| WalkDir::new(to.region(&it.name)));
        for entry in copies.flatten().filter(|it| !it.path_is_symlink()) {
            file::sync(entry.path()).map_err(io_error("write", entry.path()))?;
        }
    }
    Ok(())
}

pub(crate) fn remove(tree: &Path) -> Result<(), Error> {
    match tree.exists() {
        true => fs::remove_dir_all(tree).map_err(io_error("remove", tree)),
        false => Ok(()),
    }
}

async fn kill_nodes(dir: &DataDir) -> Result<(), Error> {
    let cluster = Cluster::open(dir)?;
    let nodes: Vec<NodeKey> = cluster.nodes().map(|(key, _)| key).collect();
    let action = Action::Kill;
    stop_nodes(dir, &Request::Fault { action, nodes }).await
}

/// Returns once no node can write any more.
async fn stop_nodes(dir: &DataDir, how: &Request) -> Result<(), Error> {
    control::request(dir, how).await?;
    let deadline = Instant::now() + TIMEOUT;
    while control::report_when(dir, AwaitedState::Lost)
        .await?
        .processes
        > 0
    {
        if Instant::now() > deadline {
            return Err(SnapshotError::NodesStay.into());
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}
