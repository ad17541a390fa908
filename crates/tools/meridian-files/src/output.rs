//! Where a result goes. A file gets its name once it is complete and on the disk; a pipe or a
//! device is written to directly.

use kms_os::file::{AtomicFile, is_stream};
use std::{
    fs::{self, File, Metadata, OpenOptions},
    io::{self, BufWriter, Write},
    os::{
        fd::AsFd,
        unix::fs::{FileTypeExt, MetadataExt},
    },
    path::{Path, PathBuf},
};

use crate::Error;

const BUFFER_BYTES: usize = 1 << 20;

pub(crate) struct Output {
    writer: BufWriter<File>,
    path: PathBuf,
    /// `None` for a pipe or a device.
    temporary: Option<AtomicFile>,
    force: bool,
}

impl Output {
    /// Opens `path`, or standard output for `-`. `input` describes what is being read.
    pub(crate) fn open(path: &Path, force: bool, input: &Metadata) -> Result<Self, Error> {
        let failed = Error::file(path);
        let (file, temporary) = if path == Path::new("-") {
            let stdout = io::stdout().as_fd().try_clone_to_owned();
            (File::from(stdout.map_err(&failed)?), None)
        } else if !force && exists(path).map_err(&failed)? {
            return Err(Error::Exists(path.to_owned()));
        } else if is_stream(path) {
            // Fails for a directory. Appending leaves a redirected file as the shell opened it.
            let is_file = path.is_file();
            let file = OpenOptions::new().write(true).append(is_file).open(path);
            (file.map_err(&failed)?, None)
        } else {
            // Created exclusively, with mode 0600: no file or link that exists is ever used.
            let temporary = AtomicFile::new(path).map_err(&failed)?;
            (
                temporary.file().try_clone().map_err(&failed)?,
                Some(temporary),
            )
        };
        let output = file.metadata().map_err(&failed)?;
        if is_storage(&output) && (output.dev(), output.ino()) == (input.dev(), input.ino()) {
            return Err(Error::OutputIsInput);
        }
        Ok(Self {
            writer: BufWriter::with_capacity(BUFFER_BYTES, file),
            path: path.to_owned(),
            temporary,
            force,
        })
    }

    pub(crate) fn finish(mut self) -> Result<(), Error> {
        let failed = Error::file(&self.path);
        self.writer.flush().map_err(&failed)?;
        let file = self.writer.get_ref();
        // Without --force, a file that has appeared meanwhile is kept too.
        let finished = match self.temporary {
            Some(temporary) if self.force => temporary.replace(),
            Some(temporary) => temporary.create(),
            None if is_storage(&file.metadata().map_err(&failed)?) => file.sync_all(),
            None => Ok(()),
        };
        finished.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => Error::Exists(self.path.clone()),
            _ => failed(error),
        })
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer.flush()
    }
}

/// Unlike [`Path::exists`], counts a dangling link and reports errors.
fn exists(path: &Path) -> io::Result<bool> {
    match fs::symlink_metadata(path) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

fn is_storage(metadata: &Metadata) -> bool {
    metadata.is_file() || metadata.file_type().is_block_device()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_appears_meanwhile_is_kept_without_force() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("out");
        let input = directory.path().metadata().unwrap();
        let mut output = Output::open(&path, false, &input).unwrap();
        output.write_all(b"ours").unwrap();
        fs::write(&path, "theirs").unwrap();
        assert!(matches!(output.finish(), Err(Error::Exists(_))));
        assert_eq!(fs::read(&path).unwrap(), b"theirs");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
    }
}
