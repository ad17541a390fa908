//! What a backup of a Region is made of (docs/adr/0035-backups.md): one applied state, or what has
//! changed since another backup; the Region's domain keys; and the key of the backup for whoever
//! may open it.
//!
//! Deliberately absent: the form of the file (kms-backup), where it is kept (kms-archive), and what
//! a Region does with one that it gets (kms-recovery).

pub mod audit_segment;
mod catalog;
pub mod chain;
pub mod content;
pub mod evidence;
mod local_key;
pub(crate) mod manual;
pub mod retention;
mod scheduled;
mod shared_folder;
pub mod signature;
pub mod test_ciphertext;
mod watch;
pub mod writer;

use kms_backup::{BackupId, BackupWriter, Base, Header, Provenance, SealedKey};
use kms_crypto::{DomainKey, RecoveryPublic, backup::BackupKey};
use kms_engine::keyring::RegionKeyRing;
use kms_ops::KeyRing;
use kms_raft::Applied;
use kms_state::{RegionPosition, State, decode};
use kms_types::{Entropy, RegionMode};
use std::{
    collections::BTreeSet,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};

pub use catalog::{BackupFile, Catalog, FileError, FileHeader};
pub use kms_archive::{
    Archive, ArchiveError, AwsEnvironment, BackupName, BoxError, BucketOptions, Content, Kept,
    Location, Retention, Stored,
};
pub use kms_backup::{About, BackupError, SealedBackup, Trigger};
pub use local_key::local_recipient_advice;
pub(crate) use local_key::local_refusal_advice;
pub(crate) use scheduled::{BackupPlan, ScheduledBackups};
pub use signature::Authenticity;
pub(crate) use watch::{BackupWatch, LastBackup, write_metrics};

/// What a backup is made of, but for its own key.
#[derive(Debug)]
pub struct Source {
    pub applied: Arc<Applied>,
    pub about: About,
    /// The state that changes are counted from, and the backup that has it; none for a whole one.
    pub since: Option<(Arc<Applied>, Base)>,
    pub domain_keys: Vec<Arc<DomainKey>>,
    /// Each of them can open it alone.
    pub recipients: Arc<[RecoveryPublic]>,
    pub signer: Option<Arc<kms_pki::TlsIdentity>>,
}

impl Source {
    /// Writes the backup. Whoever has its key can read it back.
    pub(crate) fn write(
        &self,
        entropy: &mut dyn Entropy,
        out: impl Write,
    ) -> Result<(BackupKey, BackupId), BackupError> {
        let state = |out: &mut dyn Write| match &self.since {
            None => self.applied.write_to(out),
            Some((earlier, _)) => self.applied.write_changes_since(earlier, out),
        };
        self.write_content(state, entropy, out)
    }

    /// Signs and encrypts `content` in place of the state.
    pub(crate) fn write_content(
        &self,
        content: impl Fn(&mut dyn Write) -> io::Result<()>,
        entropy: &mut dyn Entropy,
        out: impl Write,
    ) -> Result<(BackupKey, BackupId), BackupError> {
        let key = BackupKey::generate(entropy);
        let sealed = self.recipients.iter().map(|recipient| {
            Ok(SealedKey {
                recipient: recipient.id(),
                key: key.seal_for(recipient, entropy)?,
            })
        });
        let keys = sealed.collect::<Result<_, BackupError>>()?;
        let wrapped = self.domain_keys.iter();
        let wrapped = wrapped.map(|domain| key.wrap_domain_key(domain, entropy));
        let provenance = Provenance {
            signer: self.signer.as_ref().map(|it| it.key()),
            ..self.about.provenance()
        };
        let header = Header {
            about: self.about.clone().with_provenance(provenance),
            keys,
            domain_keys: wrapped.collect(),
        };
        let mut writer = match &self.since {
            None => BackupWriter::begin(out, &key, &header)?,
            Some((_, base)) => BackupWriter::begin_changes(out, &key, &header, base)?,
        };
        let id = writer.id();
        if let Some(signer) = &self.signer {
            signature::write(signer, id, &content, &mut writer)?;
        }
        content(&mut writer)?;
        writer.finish()?;
        Ok((key, id))
    }
}

/// What a backup of this state says of itself; none before the Region is bootstrapped.
pub fn about(
    applied: &Applied,
    trigger: Option<Trigger>,
    mode: Option<RegionMode>,
) -> Option<About> {
    let state = &applied.state;
    let directory = state.directory()?;
    let (keys, multi_region_keys) = state.key_counts();
    let about = About {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        deployment: state.deployment()?,
        region: state.region()?.clone(),
        incarnation: state.incarnation()?,
        log_index: applied.index,
        region_time: state.region_time(),
        generation: directory.generation,
        voters: directory.voters.keys().cloned().collect(),
        keys,
        multi_region_keys,
        identity_records: u64::try_from(state.identity().len()).unwrap_or(u64::MAX),
    };
    let provenance = Provenance {
        trigger,
        commit: kms_os::build_info::commit().map(str::to_owned),
        mode,
        ..Provenance::default()
    };
    Some(about.with_provenance(provenance.with_state(state)))
}

/// Returns the configured recipients, with the current kit in the place of replaced ones.
pub(crate) fn recipients(configured: &[RecoveryPublic], state: &State) -> Vec<RecoveryPublic> {
    let current = |key| {
        state
            .trust_root()
            .map_or(key, |root| root.recipient_for(key))
    };
    configured.iter().map(current).cloned().collect()
}

/// Returns those of the encoded `positions` that the log of `state` went through.
pub fn continued_positions(state: &State, mut positions: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    positions.retain(|bytes| {
        decode::<RegionPosition>(bytes).is_ok_and(|position| state.has_been_at(&position))
    });
    positions
}

/// Why a state is not backed up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnfitState {
    #[error("the Region is not bootstrapped yet")]
    NotBootstrapped,
    /// Its state is outdated, and a backup would pass for the newest one.
    #[error("the other Regions have excluded this Region, so it writes no backups")]
    Excluded,
}

/// Describes a new backup of this state, or refuses it.
pub(crate) fn about_new(
    applied: &Applied,
    trigger: Trigger,
    mode: RegionMode,
) -> Result<About, UnfitState> {
    match applied.state.is_excluded() {
        true => Err(UnfitState::Excluded),
        false => about(applied, Some(trigger), Some(mode)).ok_or(UnfitState::NotBootstrapped),
    }
}

/// A domain key that this node cannot open.
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub(crate) enum NoDomainKey {
    /// It is under another root key.
    #[error(
        "this node cannot unwrap domain key {0}: its root key is sealed, or is not the Region's; \
         run `meridian root-key unlock`, or check `meridian status`"
    )]
    Closed(u32),
    /// There is none.
    #[error("a witness holds no key material: there is nothing to back up")]
    Witness,
}

/// All of them: older materials may lie under older ones.
pub(crate) fn domain_keys(
    keyring: &RegionKeyRing,
    state: &State,
) -> Result<Vec<Arc<DomainKey>>, NoDomainKey> {
    keyring.follow(state);
    let versions: BTreeSet<u32> = state.domain_keys().map(|wrapped| wrapped.version).collect();
    if versions.is_empty() {
        return Err(NoDomainKey::Witness);
    }
    let open = versions.into_iter().map(|version| {
        let key = keyring.domain_key(version);
        key.ok_or(NoDomainKey::Closed(version))
    });
    open.collect()
}

/// A file that names nobody who could open a backup.
#[derive(Debug, thiserror::Error)]
pub enum RecipientError {
    /// It cannot be read.
    #[error("cannot read `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// It holds something else.
    #[error("`{}` is not a public key from `meridian backup key`", .0.display())]
    NotAKey(PathBuf),
}

/// The public half of a key that `meridian backup key` has made.
pub fn read_recipient(path: &Path) -> Result<RecoveryPublic, RecipientError> {
    let text = kms_os::file::read_to_string(path).map_err(|source| RecipientError::File {
        path: path.to_owned(),
        source,
    })?;
    let bytes = hex::decode(text.trim()).unwrap_or_default();
    RecoveryPublic::try_from(bytes).map_err(|_| RecipientError::NotAKey(path.to_owned()))
}
