//! sled panics on some of what a power cut leaves of it, and a panic ends the process. The next
//! start rebuilds the stored state (docs/adr/0002-storage.md), so a node does not wait for one.

use std::{env, io, os::unix::process::CommandExt, panic, path::PathBuf, process::Command};

/// Set for the second start, after which there is no third.
pub(crate) const VARIABLE: &str = "MERIDIAN_SECOND_START";

/// From now on a panic while the stored state in `data_dir` is read starts this program anew, in
/// the same process and with the same arguments.
pub(crate) fn after_damaged_state(data_dir: PathBuf) {
    let usual = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if kms_node::is_opening_state(&data_dir) {
            let reason = panic.payload_as_str().unwrap_or_default();
            tracing::warn!(
                reason,
                "the stored state is damaged: starting again to rebuild it"
            );
            let error = exec();
            tracing::error!(%error, "start this node again; nothing is lost");
        }
        usual(panic);
    }));
}

/// Returns only if it fails. Files are closed by it, and their locks are free.
fn exec() -> io::Error {
    match env::current_exe() {
        Ok(program) => Command::new(program)
            .args(env::args_os().skip(1))
            .env(VARIABLE, "true")
            .exec(),
        Err(error) => error,
    }
}
