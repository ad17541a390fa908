//! What a node keeps of the logs of other nodes: copies of their files, and the hashes that prove
//! their records. `read_back` compares a log with those hashes.

pub(crate) mod copies;
pub(crate) mod memory;
pub(crate) mod read_back;

use std::{fs, io, path::Path};

/// Creates `parent` and its subdirectory `child`, but nothing above them. A data directory that was
/// moved must not appear again, or the operator could not move it back.
fn create_dirs(parent: &Path, child: &Path) -> io::Result<()> {
    for directory in [parent, child] {
        match fs::create_dir(directory) {
            Err(error) if !directory.is_dir() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
