//! Keeps secrets out of `git add -A`.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

use super::private_dir;
use crate::error::{FileError, io_error};

/// The name of git's list of ignored files.
pub const GITIGNORE: &str = ".gitignore";
const EVERYTHING: &str = "# This directory holds secrets.\n*\n";

/// Creates a private directory that git ignores wherever it is moved. A directory that already has
/// other files is the user's, so only single secrets in it are ignored.
pub fn secret_dir(path: &Path) -> Result<(), FileError> {
    private_dir(path)?;
    let mut entries = fs::read_dir(path).map_err(io_error("read", path))?;
    // An interrupted call leaves its temporary file.
    let is_own = |entry: fs::DirEntry| {
        super::AtomicFile::final_name(&entry.file_name().to_string_lossy()) == Some(GITIGNORE)
    };
    match entries.all(|entry| entry.is_ok_and(is_own)) {
        true => ignore_dir_in_git(path),
        false => Ok(()),
    }
}

/// Has git ignore everything in a directory.
pub fn ignore_dir_in_git(dir: &Path) -> Result<(), FileError> {
    let path = dir.join(GITIGNORE);
    super::replace(&path, EVERYTHING.as_bytes()).map_err(io_error("write", &path))
}

/// Adds a file to the `.gitignore` beside it, if it is in a work tree and outside a
/// [`secret_dir`].
pub fn ignore_file_in_git(path: &Path) -> io::Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let dir = super::write::parent(path).canonicalize()?;
    let list_of = |dir: &Path| fs::read(dir.join(GITIGNORE)).unwrap_or_default();
    let mut outside_secrets = dir
        .ancestors()
        .take_while(|dir| list_of(dir) != EVERYTHING.as_bytes());
    if !outside_secrets.any(|dir| dir.join(".git").exists()) {
        return Ok(());
    }
    // `?` matches any character, including those that have a meaning in a pattern.
    let pattern = format!("/{}\n", name.replace(['*', '[', '\\', ' ', '\n'], "?"));
    let list = list_of(&dir);
    let mut lines = list.split_inclusive(|byte| *byte == b'\n');
    if lines.any(|line| line == pattern.as_bytes()) {
        return Ok(());
    }
    let separator = match list.last() {
        None | Some(b'\n') => "",
        Some(_) => "\n",
    };
    let mut options = File::options();
    let mut file = options
        .create(true)
        .append(true)
        .open(dir.join(GITIGNORE))?;
    write!(file, "{separator}{pattern}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::write_private;

    #[test]
    fn a_secret_among_the_files_of_a_user_is_listed_once_and_only_in_a_work_tree() {
        let temp = tempfile::tempdir().unwrap();
        let repository = temp.path().join("repository");
        let elsewhere = temp.path().join("other");
        fs::create_dir_all(repository.join(".git")).unwrap();
        fs::write(repository.join(GITIGNORE), "target").unwrap();
        secret_dir(&repository).unwrap();
        secret_dir(&repository.join("new")).unwrap();
        private_dir(&elsewhere).unwrap();
        for dir in [&repository, &repository.join("new"), &elsewhere] {
            write_private(&dir.join("a [1].key"), b"secret").unwrap();
            ignore_file_in_git(&dir.join("a [1].key")).unwrap();
        }
        let list = |dir: &Path| fs::read_to_string(dir.join(GITIGNORE)).ok();
        assert_eq!(list(&repository).unwrap(), "target\n/a??1].key\n");
        assert_eq!(list(&repository.join("new")).unwrap(), EVERYTHING);
        assert_eq!(list(&elsewhere), None);
    }
}
