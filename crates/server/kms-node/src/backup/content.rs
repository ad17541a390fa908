//! A backup on its way into an archive, and read back from there by who has just written it.

use kms_backup::{BackupId, SealedBackup};
use kms_crypto::{Hashing, backup::BackupKey};
use kms_engine::entropy::OsEntropy;
use kms_raft::{Applied, AppliedChanges};
use std::io::{self, Read, Write};

use super::{BoxError, Content, Source, signature};

pub struct NewBackup {
    pub source: Source,
    written: Option<(BackupKey, BackupId)>,
    /// By what later ones continue it, once it is whole.
    pub id: Option<BackupId>,
    /// The SHA-256 of the file, once it is written.
    pub digest: [u8; 32],
}

impl NewBackup {
    pub fn new(source: Source) -> Self {
        Self {
            source,
            written: None,
            id: None,
            digest: [0; 32],
        }
    }
}

impl Content for NewBackup {
    fn write(&mut self, out: &mut dyn Write) -> Result<(), BoxError> {
        let mut out = Hashing::new(out);
        self.written = Some(self.source.write(&mut OsEntropy, &mut out)?);
        self.digest = out.finish().1;
        Ok(())
    }

    /// Every chunk has to open, and every record to decode to the state that was written.
    fn check(&mut self, input: &mut dyn Read) -> Result<(), BoxError> {
        let (key, id) = self.written.take().ok_or("nothing was written")?;
        let sealed = SealedBackup::read(input)?;
        if sealed.id() != id {
            return Err("the backup that was read back is not the one that was written".into());
        }
        let mut reader = sealed.open_with(key)?;
        let about = reader.header().about.clone();
        let read = |input: &mut dyn Read| -> Result<u64, BoxError> {
            Ok(match &self.source.since {
                None => Applied::read_from(input)?.index,
                Some(_) => AppliedChanges::read_from(input)?.log_index(),
            })
        };
        let (index, _) = signature::read(&mut reader, (id, &about), "", read)?;
        if index != self.source.applied.index {
            return Err(
                "the state that was read back differs from the one that was written".into(),
            );
        }
        self.id = Some(id);
        Ok(())
    }
}

/// Returns the SHA-256 of a stored file.
pub(super) fn digest(input: &mut dyn Read) -> io::Result<[u8; 32]> {
    let mut out = Hashing::new(io::sink());
    io::copy(input, &mut out)?;
    Ok(out.finish().1)
}
