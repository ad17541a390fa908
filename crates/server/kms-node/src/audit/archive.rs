//! Copies full audit files to the archive. A name proves nothing there: a disk that was rolled back
//! gives the name of an archived file to other records.

use kms_archive::{Archive, BoxError, Content};
use kms_audit::{FullFile, Lines};
use kms_crypto::Hashing;
use kms_os::file::has_same_bytes;
use kms_raft::blocking;
use kms_types::Region;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{self, Read, Write},
    path::PathBuf,
};
use tokio::time::Instant;

/// An archive is listed about once a minute, and less often if it is so large that this takes long.
const LISTING_PAUSE_FACTOR: u32 = 300;

pub(crate) struct AuditArchive {
    pub(crate) archive: Archive,
    region: Region,
    /// The files that need no upload; unknown before the first listing.
    stored: Option<BTreeSet<FullFile>>,
    /// When to check again that the archive is still there.
    next_listing: Option<Instant>,
}

impl AuditArchive {
    pub(crate) fn new(archive: Archive, region: Region) -> Self {
        Self {
            archive,
            region,
            stored: None,
            next_listing: None,
        }
    }

    /// Uploads the files that the archive lacks.
    pub(crate) async fn store_all(&mut self, files: &[FullFile]) -> Result<(), BoxError> {
        let began = Instant::now();
        if self.next_listing.is_none_or(|due| due <= began) {
            let listed = self.archive.list().await?.into_iter();
            self.next_listing = Some(began + began.elapsed() * LISTING_PAUSE_FACTOR);
            // Only the first listing counts, so that what a lifecycle rule deletes stays deleted.
            if self.stored.is_none() {
                let sizes = BTreeMap::from_iter(listed.map(|file| (file.name, file.bytes)));
                let region = self.region.clone();
                let files = files.to_vec();
                // Reading the whole archive after each start would take too long.
                let has_same_size = move |file: &FullFile| {
                    file.stored().is_ok_and(|(name, file)| {
                        let size = sizes.get(&format!("{region}-{name}"));
                        file.metadata().is_ok_and(|it| Some(&it.len()) == size)
                    })
                };
                self.stored = Some(
                    blocking(move || files.into_iter().filter(has_same_size).collect()).await?,
                );
            }
        }
        for file in files {
            if !self.stored.get_or_insert_default().contains(file) {
                self.store_verified(file).await?;
                self.stored.get_or_insert_default().insert(file.clone());
            }
        }
        Ok(())
    }

    /// Returns once the archive has the file's content. It never replaces other content.
    pub(crate) async fn store_verified(&self, file: &FullFile) -> Result<(), BoxError> {
        let file = file.clone();
        // It may have been archived before it was compressed.
        let [plain, _] = file.names();
        match self.archive.read(&format!("{}-{plain}", self.region)).await {
            Err(error) if error.is_not_found() => {}
            archived => {
                let archived = archived?;
                let file = file.clone();
                if blocking(move || has_same_bytes(file.open()?, archived)).await?? {
                    return Ok(());
                }
            }
        }
        self.store_content(move || file.stored()).await
    }

    /// The same for the copy of a file whose node is gone.
    pub(crate) async fn store_orphan(&self, path: PathBuf) -> Result<(), BoxError> {
        let name = path
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        self.store_content(move || Ok((name, File::open(path)?)))
            .await
    }

    async fn store_content(
        &self,
        open: impl FnOnce() -> io::Result<(String, File)> + Send + 'static,
    ) -> Result<(), BoxError> {
        let open = move || {
            let (name, mut stored) = open()?;
            let mut hashing = Hashing::new(io::sink());
            io::copy(&mut stored, &mut hashing)?;
            io::Result::Ok((name, stored, hashing.finish().1))
        };
        let (name, stored, digest) = blocking(open).await??;
        // Nodes of several Regions may share one place.
        let usual = format!("{}-{name}", self.region);
        let suffix = format!("-{}.", hex::encode(digest.split_at(8).0));
        let mut content = ExactCopy(stored);
        for name in [&usual, &usual.replacen('.', &suffix, 1)] {
            let mut archived = match self.archive.read(name).await {
                Err(error) if error.is_not_found() => {
                    return Ok(self.archive.keep_new(name, content).await.map(drop)?);
                }
                archived => archived?,
            };
            let compare = move || {
                content
                    .is_same(&mut archived)
                    .map(|is_same| (content, is_same))
            };
            match blocking(compare).await?? {
                (_, true) => return Ok(()),
                (unchanged, false) => content = unchanged,
            }
        }
        Err(format!("the archived copies of `{usual}` are damaged: move them away").into())
    }
}

/// Bytes that are stored as they are, and compared when they are read back.
pub(super) struct ExactCopy<L>(pub(super) L);

impl<L: Lines> ExactCopy<L> {
    fn is_same(&mut self, other: &mut dyn Read) -> io::Result<bool> {
        self.0.rewind()?;
        has_same_bytes(&mut self.0, other)
    }
}

impl<L: Lines + 'static> Content for ExactCopy<L> {
    fn write(&mut self, out: &mut dyn Write) -> Result<(), BoxError> {
        self.0.rewind()?;
        io::copy(&mut self.0, out)?;
        Ok(())
    }

    fn check(&mut self, input: &mut dyn Read) -> Result<(), BoxError> {
        match self.is_same(input)? {
            true => Ok(()),
            false => Err("the stored copy differs from what was written".into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_archive_has_is_compared_to_its_end() {
        let text = vec![b'x'; (1 << 20) + 7];
        let mut content = ExactCopy(tempfile::tempfile().unwrap());
        content.0.write_all(&text).unwrap();
        let mut written = Vec::new();
        content.write(&mut written).unwrap();
        assert_eq!(written, text);
        content.check(&mut written.as_slice()).unwrap();
        for wrong in [&text[1..], &[&text[..], b"x"].concat(), b""] {
            assert!(content.check(&mut &wrong[..]).is_err());
        }
    }
}
