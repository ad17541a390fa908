//! The alarm of a node whose backups would be lost together with its data.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path, sync::Arc, time::Duration};

use super::Location;
use crate::{NodeConfig, telemetry::task_alarms};

const TASK: &str = "keep backups apart from the data";
/// A mount can come and go while the node runs.
const INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn watch(config: Arc<NodeConfig>) {
    loop {
        let own = config.clone();
        // The backups' own alarm names a directory that cannot be read.
        match kms_raft::blocking(move || shares_fate(&own)).await {
            Ok(Ok(true)) => task_alarms::raise(
                TASK,
                "the backup directory is in memory or on the data directory's file system. Mount \
                 other storage there. If you copy it away, set `allow_same_disk = true` in [backup]",
            ),
            _ => task_alarms::clear(TASK),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

fn shares_fate(config: &NodeConfig) -> io::Result<bool> {
    let Some(backup) = config.backup.as_ref().filter(|it| !it.allow_same_disk) else {
        return Ok(false);
    };
    let device = |dir: &Path| fs::metadata(dir).map(|it| it.dev());
    match &backup.to {
        // A deployment on one machine's loopback has no other disk to expect.
        Location::Folder(dir) if !config.listen.cluster.ip().is_loopback() => {
            Ok(device(dir)? == device(&config.data_dir)? || kms_os::platform::is_in_memory(dir)?)
        }
        _ => Ok(false),
    }
}
