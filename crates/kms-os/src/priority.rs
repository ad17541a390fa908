//! The scheduling priority of threads.

use std::io;

/// Raises the niceness of the calling thread.
pub fn lower_thread(steps: u8) -> io::Result<()> {
    // Elsewhere, niceness belongs to the whole process.
    if !cfg!(target_os = "linux") {
        return Err(io::ErrorKind::Unsupported.into());
    }
    rustix::process::nice(steps.into())?;
    Ok(())
}
