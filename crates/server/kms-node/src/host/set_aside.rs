//! Deletes the damaged states and snapshots that storage has set aside. They hold wrapped material,
//! which must not outlive the deletion of its key.

use kms_engine::group::Group;
use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{sync::watch, task::spawn_blocking, time::sleep};

const FIRST_SWEEP: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_secs(600);

pub(crate) async fn run(data_dir: PathBuf, group: Group, mut ready: watch::Receiver<bool>) {
    sleep(FIRST_SWEEP).await;
    while ready.wait_for(|is_ready| *is_ready).await.is_ok() {
        // A node that serves beside other voters has all that they have committed. An only voter
        // may have lost something that nothing but these files has.
        if group.status().members.iter().filter(|it| it.voter).count() > 1 {
            let dir = data_dir.clone();
            let swept = spawn_blocking(move || sweep(&dir)).await;
            if let Err(error) = swept.unwrap_or_else(|error| Err(error.into())) {
                tracing::warn!(%error, "cannot delete the files that were set aside");
            }
        }
        sleep(INTERVAL).await;
    }
}

fn sweep(data_dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(data_dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name
            .to_str()
            .and_then(|it| it.strip_prefix("state.broken-"));
        if number.is_some_and(|it| it.parse::<u32>().is_ok()) {
            fs::remove_dir_all(entry.path())?;
        }
    }
    for entry in fs::read_dir(data_dir.join("snapshots"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "damaged") {
            kms_os::file::remove(&path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_storage_has_set_aside_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let files = [
            ("state/db", true),
            ("state.broken-1/db", false),
            ("state.broken-1-for-the-report/db", true),
            ("snapshots/snapshot-5.snap", true),
            ("snapshots/snapshot-9.damaged", false),
        ];
        for (name, _) in files {
            let path = dir.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        sweep(dir.path()).unwrap();
        for (name, stays) in files {
            assert_eq!(dir.path().join(name).exists(), stays, "{name}");
        }
    }
}
