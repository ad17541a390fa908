//! A backup on its way into an archive, and read back from there by who has just written it.

use kms_backup::{BackupId, SealedBackup};
use kms_crypto::backup::BackupKey;
use kms_engine::entropy::OsEntropy;
use kms_raft::{Applied, AppliedChanges};
use std::io::{Read, Write};

use super::{BoxError, Content, Source};

pub(super) struct NewBackup {
    pub(super) source: Source,
    written: Option<(BackupKey, BackupId)>,
    /// By what later ones continue it, once it is whole.
    pub(super) id: Option<BackupId>,
}

impl NewBackup {
    pub(super) fn new(source: Source) -> Self {
        Self {
            source,
            written: None,
            id: None,
        }
    }
}

impl Content for NewBackup {
    fn write(&mut self, out: &mut dyn Write) -> Result<(), BoxError> {
        self.written = Some(self.source.write(&mut OsEntropy, out)?);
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
        let index = match &self.source.since {
            None => Applied::read_from(&mut reader)?.index,
            Some(_) => AppliedChanges::read_from(&mut reader)?.log_index(),
        };
        if index != self.source.applied.index {
            return Err(
                "the state that was read back differs from the one that was written".into(),
            );
        }
        self.id = Some(id);
        Ok(())
    }
}
