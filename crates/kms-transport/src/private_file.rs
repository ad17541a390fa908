//! Files that hold a secret: read only if nobody else can.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// A secret that is not read.
#[derive(Debug, thiserror::Error)]
pub enum PrivateFileError {
    /// The operating system refused.
    #[error("`{}`: {source}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The refusal.
        #[source]
        source: io::Error,
    },
    /// Others can read it.
    #[error(
        "`{}` holds a secret and has mode {mode:04o}, so that others can read it; run `chmod \
         {wanted:o} {}`",
        path.display(), path.display()
    )]
    OpenToOthers {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
        /// What they should be.
        wanted: u32,
    },
}

/// Reads a text that holds a secret.
pub fn read_secret(path: &Path) -> Result<String, PrivateFileError> {
    let at = |source| PrivateFileError::Io {
        path: path.to_owned(),
        source,
    };
    let mut file = File::open(path).map_err(at)?;
    let mut text = String::new();
    // Room for all of it: a text that grows leaves copies behind.
    text.reserve_exact(usize::try_from(file.metadata().map_err(at)?.len()).unwrap_or(0) + 1);
    check(path, &file)?;
    file.read_to_string(&mut text).map_err(at)?;
    Ok(text)
}

/// Refuses a file whose content others can read. The open file is judged, not what its path leads
/// to by now.
pub fn check_secret(path: &Path) -> Result<(), PrivateFileError> {
    let file = File::open(path).map_err(|source| PrivateFileError::Io {
        path: path.to_owned(),
        source,
    })?;
    check(path, &file)
}

fn check(path: &Path, file: &File) -> Result<(), PrivateFileError> {
    let found = file.metadata().map_err(|source| PrivateFileError::Io {
        path: path.to_owned(),
        source,
    })?;
    // A pipe or the like is nobody's to read again.
    if !found.is_file() {
        return Ok(());
    }
    let mode = found.mode() & 0o7777;
    // A file of root that its group may read is how a service manager hands out secrets.
    let is_own = found.uid() == rustix::process::geteuid().as_raw();
    let (allowed, wanted) = match is_own {
        true => (0o700, 0o600),
        false => (0o750, 0o640),
    };
    match mode & 0o777 & !allowed {
        0 => Ok(()),
        _ => Err(PrivateFileError::OpenToOthers {
            path: path.to_owned(),
            mode,
            wanted,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt};

    #[test]
    fn a_secret_that_others_can_read_is_refused_with_the_command_that_mends_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.key");
        fs::write(&path, "secret").unwrap();
        let chmod = |mode| fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        for mode in [0o600, 0o400] {
            chmod(mode);
            assert_eq!(read_secret(&path).unwrap(), "secret");
        }
        for mode in [0o644, 0o640, 0o604, 0o602] {
            chmod(mode);
            let refused = read_secret(&path).unwrap_err().to_string();
            let command = format!("chmod 600 {}", path.display());
            assert!(refused.contains(&command), "{mode:o}: {refused}");
        }
    }
}
