//! Raises an alarm when the stored state is gone. Its files are open, so writes would not notice.

use kms_os::write_monitor::WriteFault;
use std::{path::PathBuf, time::Duration};
use tokio::{fs, time::sleep};

use crate::telemetry::task_alarms;

const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Runs until it is dropped.
pub(crate) async fn run(data_dir: PathBuf) {
    let path = data_dir.join(kms_raft::STATE_DIR);
    loop {
        sleep(CHECK_INTERVAL).await;
        let found = match fs::try_exists(&path).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(format!("`{}` {}", path.display(), WriteFault::Missing)),
            Err(error) => Err(format!("`{}`: {error}", path.display())),
        };
        task_alarms::observe("find the stored state", &found);
    }
}
