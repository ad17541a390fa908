//! Alarms about the host: storage that defeats the backups or the seal, and audit records that no
//! query reads.

use kms_archive::Location;
use kms_os::platform::{is_ephemeral, is_in_memory, may_swap};
use kms_rootkey::FileProvider;
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use crate::{NodeConfig, telemetry::task_alarms};

/// A mount can come and go while the node runs.
const INTERVAL: Duration = Duration::from_secs(10);

type Check = fn(&NodeConfig) -> io::Result<Option<&'static str>>;

const CHECKS: [(&str, Check); 2] = [
    ("keep backups apart from the data", backups_with_data),
    ("keep the sealed root key off the disk", weak_seal),
];

pub(crate) async fn watch(config: Arc<NodeConfig>) {
    // A deployment on one machine's loopback has no other disk to expect.
    let checks = CHECKS
        .iter()
        .filter(|_| !config.listen.cluster.ip().is_loopback());
    loop {
        for (task, check) in checks.clone() {
            let own = config.clone();
            // Other alarms name a file that cannot be read.
            match kms_raft::blocking(move || check(&own)).await {
                Ok(Ok(Some(hazard))) => task_alarms::raise(task, hazard),
                _ => task_alarms::clear(task),
            }
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Lists the directory once, because only a start sets records aside.
pub(crate) async fn watch_unplaced_records(directory: PathBuf) {
    const TASK: &str = "place all audit records";
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut files = Vec::from_iter(files.map(|it| it.path()));
    files.retain(|it| it.extension().is_some_and(|it| it == "unplaced"));
    while let Some(file) = files.iter().find(|it| it.exists()) {
        let advice = format!(
            "`{}` has records that do not fit the log, and that no query reads. Find out who has \
             changed the log, and move that file to your archive",
            file.display()
        );
        task_alarms::raise(TASK, &advice);
        tokio::time::sleep(INTERVAL).await;
    }
    task_alarms::clear(TASK);
    std::future::pending().await
}

fn backups_with_data(config: &NodeConfig) -> io::Result<Option<&'static str>> {
    let backup = config.backup.as_ref().filter(|it| !it.allow_same_disk);
    let Some(Location::Folder(dir)) = backup.map(|it| &it.to) else {
        return Ok(None);
    };
    Ok(
        (are_on_one_device(dir, &config.data_dir)? || is_ephemeral(dir)?).then_some(
            "the backup directory is in memory, in a container's layer or on the data directory's file \
         system. Mount storage there that the Region's nodes share. If you copy it away, set \
         `allow_same_disk = true` in [backup]",
        ),
    )
}

fn weak_seal(config: &NodeConfig) -> io::Result<Option<&'static str>> {
    let root_key = config.root_key.as_ref().filter(|it| !it.allow_weak_seal);
    let Some((root_key, file)) = root_key.zip(config.current_root_key()) else {
        return Ok(None);
    };
    let is_beside = |passphrase: &PathBuf| {
        // A container's layer is on its host's disk.
        let is_local = are_on_one_device(passphrase, &file).unwrap_or(false)
            || is_ephemeral(passphrase).unwrap_or(false);
        is_local && !is_in_memory(passphrase).unwrap_or(false)
    };
    Ok(
        if !FileProvider::new(&file)
            .is_sealed()
            .map_err(io::Error::other)?
        {
            None
        } else if root_key.passphrase_file.iter().any(is_beside) {
            Some(
                "its passphrase is on the same file system. Remove it, and use `meridian root-key \
             unlock`, or systemd's `LoadCredentialEncrypted=` with a TPM. Or set `allow_weak_seal \
             = true` in [root_key]",
            )
        } else {
            may_swap()?.then_some(
            "the host may swap this node's memory. Turn swap off, or set the `memory.swap.max` of \
             its cgroup to 0. If swap is encrypted, set `allow_weak_seal = true` in [root_key]",
        )
        },
    )
}

fn are_on_one_device(a: &Path, b: &Path) -> io::Result<bool> {
    Ok(fs::metadata(a)?.dev() == fs::metadata(b)?.dev())
}
