//! A backup on its way from a node to an archive. Nobody here can open it; what arrives has to be
//! what was sent on.

use futures::StreamExt;
use kms_admin::{BackupParts, OperatorError};
use kms_node::backup::{About, BackupError, BoxError, Content, SealedBackup};
use sha2::{Digest, Sha256};
use std::io::{self, Read, Write};
use tokio::runtime::Handle;

use crate::failure::Failure;

pub(super) struct Received<P> {
    pub(super) about: About,
    /// What has come by now: the header, at least.
    begun: Vec<u8>,
    has_ended: bool,
    parts: BackupParts,
    progress: P,
    sent_on: Sha256,
}

impl<P: FnMut(u64)> Received<P> {
    /// Waits for the header.
    pub(super) async fn begin(mut parts: BackupParts, progress: P) -> Result<Self, Failure> {
        let mut begun = Vec::new();
        let mut has_ended = false;
        let about = loop {
            match SealedBackup::read(&*begun) {
                Ok(sealed) => break sealed.header().about.clone(),
                Err(error) if has_ended => return Err(error.into()),
                Err(_) => {}
            }
            let part = next(&mut parts).await?;
            begun.extend_from_slice(&part.content);
            has_ended = part.is_last;
        };
        Ok(Self {
            about,
            begun,
            has_ended,
            parts,
            progress,
            sent_on: Sha256::new(),
        })
    }
}

pub(super) async fn next(
    parts: &mut BackupParts,
) -> Result<kms_admin::admin_messages::BackupPart, OperatorError> {
    match parts.next().await {
        Some(part) => Ok(part.map_err(OperatorError::Refused)?),
        None => Err(OperatorError::BackupBrokenOff),
    }
}

impl<P: FnMut(u64) + Send + 'static> Content for Received<P> {
    fn write(&mut self, out: &mut dyn Write) -> Result<(), BoxError> {
        let mut bytes = 0;
        let mut content = std::mem::take(&mut self.begun);
        loop {
            out.write_all(&content)?;
            self.sent_on.update(&content);
            bytes += content.len() as u64;
            (self.progress)(bytes);
            if self.has_ended {
                return Ok(());
            }
            let part = Handle::current().block_on(next(&mut self.parts))?;
            self.has_ended = part.is_last;
            content = part.content;
        }
    }

    fn check(&mut self, input: &mut dyn Read) -> Result<(), BoxError> {
        let mut kept = Sha256::new();
        let mut piece = vec![0; 1 << 16];
        loop {
            let read = match input.read(&mut piece) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read?,
            };
            match piece.get(..read).filter(|piece| !piece.is_empty()) {
                Some(piece) => kept.update(piece),
                None => break,
            }
        }
        match kept.finalize() == self.sent_on.clone().finalize() {
            true => Ok(()),
            false => Err(BackupError::from(io::Error::from(io::ErrorKind::InvalidData)).into()),
        }
    }
}
