//! A backup for an operator, in parts, while the Region serves.

use futures::{StreamExt, stream};
use kms_admin::{AdminError, BackupParts, admin_messages as pb};
use kms_backup::BackupError;
use kms_crypto::RecoveryPublic;
use kms_engine::entropy::OsEntropy;
use kms_state::{Level, Notice, decode, encode};
use std::{
    collections::BTreeSet,
    io::{self, Write},
};
use tokio::sync::mpsc;

use super::{Admin, Reply, audited::Answer};
use crate::backup::{self, Source, Trigger, UnfitState, manual};

/// Content of one part.
const PART_BYTES: usize = 1 << 20;
/// Parts that wait for a slow receiver; the rest is not made before.
const PARTS_AHEAD: usize = 4;

impl Answer for BackupParts {}

impl Admin {
    pub(super) async fn take_backup(&self, request: pb::BackupRequest) -> Reply<BackupParts> {
        let recipients = self.recipients(request.recipients)?;
        self.access_keys.wait_for_configured_secrets().await;
        // No error, because a Region that cannot write needs a backup of its keys all the more.
        let lacks_settings = !self.startup_records.wait_for_profile().await;
        if lacks_settings {
            tracing::warn!("the backup lacks the node's current settings");
        }
        // Whatever was acknowledged before the command is in it.
        self.linearizable_state().await?;
        let applied = self.group.applied();
        let about = backup::about_new(&applied, Trigger::Manual, self.config.mode());
        let about = about.map_err(|error| match error {
            UnfitState::NotBootstrapped => AdminError::Unavailable(error.to_string()),
            UnfitState::Excluded => AdminError::Refused(error.to_string()),
        })?;
        let continued_positions =
            backup::continued_positions(&applied.state, request.earlier_positions);
        let is_marked =
            self.config.backup.is_none() && applied.state.level() >= Level::MANUAL_BACKUP_MARK;
        let domain_keys = backup::domain_keys(&self.access_keys.keyring, &applied.state);
        let source = Source {
            signer: Some(self.certificates.tls.now()),
            applied,
            about,
            since: None,
            domain_keys: domain_keys.map_err(|error| AdminError::Refused(error.to_string()))?,
            recipients: recipients.into(),
        };
        let (parts, receiver) = mpsc::channel(PARTS_AHEAD);
        // The state is one version that later entries do not change: nobody waits for this.
        tokio::task::spawn_blocking(move || {
            let next = pb::BackupPart {
                mark: is_marked.then(|| encode(&manual::mark_of(&source.applied.state))),
                continued_positions,
                lacks_settings,
                ..Default::default()
            };
            let mut out = PartWriter { parts, next };
            let written = source.write(&mut OsEntropy, &mut out);
            out.end(written.map(drop));
        });
        let parts = stream::unfold(receiver, async |mut receiver| {
            receiver.recv().await.map(|part| (part, receiver))
        });
        Ok(parts.boxed())
    }

    /// The node cannot tell whether a backup that it has sent was stored, so the operator says so.
    pub(super) async fn note_backup(
        &self,
        request: pb::RecordBackupRequest,
    ) -> Reply<pb::ChangeReply> {
        let mark: kms_state::BackupMark =
            decode(&request.mark).map_err(|error| AdminError::Invalid(error.to_string()))?;
        let state = self.linearizable_state().await?;
        if state.level() >= Level::MANUAL_BACKUP_MARK && mark != manual::recorded_mark(&state) {
            let notice = (manual::NOTICE.to_owned(), Notice::BackedUp(mark));
            self.change_notices(&[notice], &[]).await?;
        }
        super::done("the backup is recorded")
    }

    pub(super) fn manual_backup_alarm(&self) -> Option<String> {
        (self.config.needs_manual_backups() && self.group.is_leader())
            .then(|| manual::alarm(&self.group.applied().state, self.group.record_time()))?
    }

    /// Only configured keys and the kit: an operator's certificate opens no key material, and
    /// would if it could choose who can open a backup.
    fn recipients(&self, requested: Vec<Vec<u8>>) -> Reply<Vec<RecoveryPublic>> {
        let recovery = self.access_keys.recovery.as_deref();
        let own = recovery.map(|key| key.public().id());
        let scheduled = self.backups.iter().flat_map(|plan| plan.recipients.iter());
        let mut named: BTreeSet<_> = self
            .config
            .backup_recipients
            .iter()
            .copied()
            .chain(own)
            .chain(scheduled.map(RecoveryPublic::id))
            .collect();
        if let Some(root) = self.group.applied().state.trust_root() {
            named = &named - &root.replaced_recipients;
            named.insert(root.recipient.id());
        }
        let keys = requested.into_iter().map(|bytes| {
            let key = RecoveryPublic::try_from(bytes);
            let key = key.map_err(|error| AdminError::Invalid(error.to_string()))?;
            let id = key.id();
            if named.contains(&id) {
                return Ok(key);
            }
            let state = &self.group.applied().state;
            let advice = match &self.config.local {
                _ if state
                    .trust_root()
                    .is_some_and(|it| it.replaced_recipients.contains(&id)) =>
                {
                    ": it belongs to a kit that has been replaced, so use the new kit".to_owned()
                }
                None => format!(
                    ": add `backup_recipients = [\"{id}\"]` at the top of each node's \
                     configuration, and restart the nodes one at a time"
                ),
                Some(local) => backup::local_refusal_advice(local.recovery_key.as_deref().zip(own)),
            };
            let region = &self.config.region;
            Err(AdminError::Refused(format!(
                "the nodes of `{region}` do not allow recipient {id}{advice}"
            )))
        });
        let keys: Vec<_> = keys.collect::<Reply<_>>()?;
        if keys.is_empty() {
            return Err(AdminError::Invalid(
                "a backup needs a recipient: create one with `meridian backup key backup.key`"
                    .into(),
            ));
        }
        Ok(keys)
    }
}

/// Hands on what is written to it, in parts of a size that a message carries.
struct PartWriter {
    parts: mpsc::Sender<Reply<pb::BackupPart>>,
    next: pb::BackupPart,
}

impl PartWriter {
    fn send(&mut self, is_last: bool) -> io::Result<()> {
        let part = pb::BackupPart {
            is_last,
            ..std::mem::take(&mut self.next)
        };
        // Nobody waits for the rest any more.
        let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        self.parts.blocking_send(Ok(part)).map_err(gone)
    }

    /// Says how it ended, so that half a backup is not taken for one.
    fn end(mut self, written: Result<(), BackupError>) {
        let ended = written.and_then(|()| Ok(self.send(true)?));
        if let Err(error) = ended {
            tracing::warn!(%error, "a backup was aborted");
            let error = AdminError::Internal(format!("the backup was aborted: {error}"));
            // Whoever has gone needs no answer.
            let _ = self.parts.blocking_send(Err(error));
        }
    }
}

impl Write for PartWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.next.content.extend_from_slice(bytes);
        if self.next.content.len() >= PART_BYTES {
            self.send(false)?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_part_says_that_settings_are_missing() {
        let (parts, mut receiver) = mpsc::channel(PARTS_AHEAD);
        let next = pb::BackupPart {
            lacks_settings: true,
            ..Default::default()
        };
        let mut out = PartWriter { parts, next };
        out.write_all(&vec![0; PART_BYTES]).unwrap();
        out.write_all(b"end").unwrap();
        out.end(Ok(()));
        let sent = std::iter::from_fn(|| receiver.blocking_recv()).map(Result::unwrap);
        let sent = Vec::from_iter(sent.map(|it| (it.content.len(), it.lacks_settings, it.is_last)));
        assert_eq!(sent, [(PART_BYTES, true, false), (3, false, true)]);
    }
}
