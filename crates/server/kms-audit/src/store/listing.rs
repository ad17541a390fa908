//! Which files of records a folder has, while its node closes, compresses and deletes them.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufRead},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use crate::store::full_file::{self, PART, PLAIN, stem_of};

/// A file of records.
#[derive(Debug)]
pub(crate) struct Listed {
    pub(crate) path: PathBuf,
    /// Of one that is written to: its name may pass to another file at any time.
    pub(crate) growing: Option<File>,
}

impl Listed {
    /// Each line, without its end.
    pub(crate) fn lines(self) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>>> {
        let lines = match self.growing {
            Some(file) => Box::new(file),
            None => full_file::open(&self.path)?,
        };
        Ok(full_file::buffered(lines).split(b'\n'))
    }
}

/// Every record that was written before the call, and is not deleted, is in exactly one of them.
/// The oldest first, those that grow last.
pub(crate) fn snapshot(directory: &Path) -> io::Result<Vec<Listed>> {
    // First, so that a copy that is completed meanwhile is in at least one of the listings.
    let mut partial = partial_copies(directory)?;
    let mut stems = BTreeSet::new();
    list(directory, &mut stems)?;
    let mut growing = Vec::new();
    for stem in stems.iter().filter(|stem| !is_full(stem)) {
        let path = path_of(directory, stem);
        growing.extend(if_there(File::open(&path))?.map(|file| (path, file)));
    }
    list(directory, &mut stems)?;
    // One that was closed meanwhile may be among the full ones or not. In the next listing it is.
    let opened = growing.len();
    growing.retain(|(path, file)| has_name(file, path));
    if growing.len() < opened {
        list(directory, &mut stems)?;
    }
    stems.retain(|stem| is_full(stem));
    partial.retain(|stem| !stems.contains(stem));
    stems.extend(partial.iter().cloned());
    let full = in_order(directory, stems).map(|path| {
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        match partial.contains(&*stem) {
            true => (path.with_extension(PART), None),
            false => (path.clone(), None),
        }
    });
    let growing = growing.into_iter().map(|(path, file)| (path, Some(file)));
    let listed = |(path, growing)| Listed { path, growing };
    Ok(full.chain(growing).map(listed).collect())
}

/// Of any node, full or not, the oldest first.
pub(crate) fn files_of_records(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut stems = BTreeSet::new();
    list(directory, &mut stems)?;
    list(directory, &mut stems)?;
    Ok(in_order(directory, stems).collect())
}

/// One listing can miss both names of a file that is compressed meanwhile, the next cannot.
fn list(directory: &Path, stems: &mut BTreeSet<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        stems.extend(name.to_str().and_then(stem_of).map(str::to_owned));
    }
    Ok(())
}

/// The stems of incomplete copies of plain files, such as the copy of another node's active file.
fn partial_copies(directory: &Path) -> io::Result<BTreeSet<String>> {
    let mut stems = BTreeSet::new();
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        let stem = name.to_str().and_then(|name| name.split_once('.'));
        let stem = stem.filter(|(stem, extension)| {
            *extension == PART && stem.starts_with("audit-") && is_full(stem)
        });
        stems.extend(stem.map(|(stem, _)| stem.to_owned()));
    }
    Ok(stems)
}

/// Files that began in one second are `<name>`, `<name>-2`, and so on to `<name>-10` and beyond.
fn in_order(directory: &Path, stems: BTreeSet<String>) -> impl Iterator<Item = PathBuf> {
    fn place(stem: &str) -> (&str, usize) {
        let end = stem.match_indices('-').nth(2).map(|(at, _)| at);
        (
            end.and_then(|end| stem.get(..end)).unwrap_or(stem),
            stem.len(),
        )
    }
    let mut stems = Vec::from_iter(stems);
    stems.sort_by(|one, other| place(one).cmp(&place(other)));
    stems.into_iter().map(|stem| path_of(directory, &stem))
}

fn path_of(directory: &Path, stem: &str) -> PathBuf {
    directory.join(stem).with_added_extension(PLAIN)
}

/// Full files have the time of their first record in their name, behind the node's number.
fn is_full(stem: &str) -> bool {
    stem.matches('-').count() > 1
}

fn has_name(file: &File, path: &Path) -> bool {
    let inode = |found: io::Result<fs::Metadata>| found.ok().map(|found| found.ino());
    inode(file.metadata()) == inode(fs::metadata(path))
}

/// None for a file that is gone since it was listed.
pub(crate) fn if_there<T>(opened: io::Result<T>) -> io::Result<Option<T>> {
    match opened {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        opened => opened.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tenth_file_of_a_second_comes_after_the_ninth() {
        let directory = tempfile::tempdir().unwrap();
        let stems = ["1-a", "1-a-2", "1-a-9", "1-a-10", "1-b", "1"];
        let paths = stems.map(|stem| path_of(directory.path(), &format!("audit-{stem}")));
        for path in &paths {
            fs::write(path, "").unwrap();
        }
        let listed = snapshot(directory.path()).unwrap().into_iter();
        assert_eq!(listed.map(|file| file.path).collect::<Vec<_>>(), paths);
    }
}
