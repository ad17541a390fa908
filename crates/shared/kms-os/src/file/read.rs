//! Reads text files within a size limit, into buffers that are wiped.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

use super::text::{decode, normalize, to_str};

/// The size limit of a file: several times a system's bundle of trusted certificates.
pub const MAX_FILE_BYTES: usize = 4 << 20;
/// The size limit of [`read_text_file`].
pub const MAX_TEXT_FILE_BYTES: u64 = 16 << 20;
/// The initial buffer for a pipe, whose length is unknown. It holds any single key.
const PIPE_BUFFER_BYTES: usize = 16 << 10;

/// A secret that is not read.
#[derive(Debug, thiserror::Error)]
pub enum PrivateFileError {
    /// The operating system refused, or the content is too large or wrongly encoded.
    #[error("`{}`: {cause}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The refusal.
        cause: io::Error,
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

/// Like [`std::fs::read`], with the size limit and [`normalize`].
pub fn read(path: &Path) -> io::Result<Zeroizing<Vec<u8>>> {
    Ok(normalize(&read_limited(
        File::open(path)?,
        MAX_FILE_BYTES,
    )?)?)
}

/// Like [`read`], for a file that must be Unicode.
pub fn read_to_string(path: &Path) -> io::Result<String> {
    Ok(to_str(&read(path)?)?.to_owned())
}

/// Like [`read_to_string`], with a higher limit, for configuration, seeds, drills, policies and
/// profiles. The text is wiped on drop, because these may hold secrets.
pub fn read_text_file(path: impl AsRef<Path>) -> io::Result<Zeroizing<String>> {
    let bytes = read_limited(File::open(path)?, MAX_TEXT_FILE_BYTES as usize)?;
    Ok(to_str(&normalize(&bytes)?)?.to_owned().into())
}

/// Like [`read_text_file`], without [`normalize`], for a file that is edited and written back.
pub fn read_text_file_verbatim(path: &Path) -> io::Result<Zeroizing<String>> {
    let bytes = read_limited(File::open(path)?, MAX_TEXT_FILE_BYTES as usize)?;
    Ok(to_str(&decode(&bytes)?)?.to_owned().into())
}

/// Like [`read_to_string`], and refuses a file that other users can read.
pub fn read_secret(path: &Path) -> Result<String, PrivateFileError> {
    let verbatim = read_secret_verbatim(path)?;
    let text = normalize(verbatim.as_bytes()).and_then(|text| to_str(&text).map(str::to_owned));
    text.map_err(at(path))
}

/// Like [`read_secret`], without [`normalize`]. For a passphrase or a PIN, of which a byte order
/// mark or a carriage return may have become a part when something was sealed with it.
pub fn read_secret_verbatim(path: &Path) -> Result<Zeroizing<String>, PrivateFileError> {
    let file = File::open(path).map_err(at(path))?;
    check(path, &file)?;
    let bytes = read_limited(file, MAX_FILE_BYTES).map_err(at(path))?;
    let bytes = decode(&bytes).map_err(at(path))?;
    Ok(to_str(&bytes).map_err(at(path))?.to_owned().into())
}

/// Refuses a file whose content others can read. The open file is judged, not what its path leads
/// to by now.
pub fn check_secret(path: &Path) -> Result<(), PrivateFileError> {
    check(path, &File::open(path).map_err(at(path))?)
}

fn read_limited(file: File, limit: usize) -> io::Result<Zeroizing<Vec<u8>>> {
    let length = usize::try_from(file.metadata()?.len()).unwrap_or(limit);
    // Allocated once: a vector that grows leaves copies of the secret behind.
    let capacity = length.clamp(PIPE_BUFFER_BYTES, limit) + 1;
    let mut bytes = Zeroizing::new(Vec::with_capacity(capacity));
    if file.take(limit as u64 + 1).read_to_end(&mut bytes)? > limit {
        let why = format!("the file is larger than the limit of {} MiB", limit >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

fn at<E: Into<io::Error>>(path: &Path) -> impl Fn(E) -> PrivateFileError + '_ {
    |cause| PrivateFileError::Io {
        path: path.to_owned(),
        cause: cause.into(),
    }
}

fn check(path: &Path, file: &File) -> Result<(), PrivateFileError> {
    let found = file.metadata().map_err(at(path))?;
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
    fn an_endless_file_is_refused_with_the_limit() {
        let refused = read_secret(Path::new("/dev/zero")).unwrap_err().to_string();
        assert!(refused.contains("limit of 4 MiB"), "{refused}");
        let refused = read_text_file("/dev/zero").unwrap_err().to_string();
        assert!(refused.contains("limit of 16 MiB"), "{refused}");
    }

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
