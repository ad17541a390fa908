//! Begins a Region anew from a backup, or from the disk of a node that is left of it
//! (docs/adr/0035-backups.md): writes the data directory of its first node, as a new incarnation.
//!
//! Runs where no node does. Asks nobody for leave: who may do it can read the keys of the Region.

use kms_archive::ArchiveError;
use kms_backup::{About, BackupError};
use kms_crypto::{
    CryptoError, DomainKey, RootKey, SigningKey, VerifyingKey, WrappedDomainKey, material_id,
};
use kms_raft::{Applied, SnapshotError, StorageError};
use kms_rootkey::{FileProvider, RootKeyError, RootKeyProvider, RootKeys};
use kms_state::{
    DirectoryError, RegionClock, RegionRole, Restoration, RestoredPlace, State, Voter,
};
use kms_types::{DeploymentId, Entropy, HistoryId, Incarnation, KeyId, Region, Timestamp};
use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
};
use zeroize::Zeroizing;

pub use kms_state::RestoredKeys;

use crate::{
    backup::{self, LeftOut},
    config::{NodeConfig, Role},
    data_dir::{self, DataDirError},
    entropy::OsEntropy,
    invitation::{Invitation, InvitationError},
    node::read_signing_keys,
    root_keys, root_tokens,
};

/// Why a Region cannot be begun anew.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup does not open.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The place that has it cannot be read.
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    /// There is nothing to go on from.
    #[error("there is no backup of `{region}` in `{place}`")]
    NoBackup {
        /// The Region.
        region: Region,
        /// Where it was looked for.
        place: String,
    },
    /// Changes follow others that are not there.
    #[error("the changes up to log entry {0}, which it continues, are gone")]
    BaseIsGone(u64),
    /// Its content was changed, cut short, or is none.
    #[error("the content of the backup cannot be read")]
    Content(#[from] SnapshotError),
    /// The disk of the node cannot be read, or the new one not be written.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// One of the two belongs to somebody else.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The root key cannot be read or made.
    #[error(transparent)]
    RootKey(#[from] RootKeyError),
    /// The signing key cannot be read or made.
    #[error("signing key `{}`: {why}", path.display())]
    SigningKey {
        /// The file.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// The operating system refused.
    #[error("cannot use `{}`", path.display())]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// The node never was in a Region.
    #[error("`{}` holds no Region", .0.display())]
    NoRegion(PathBuf),
    /// A domain key is under another root key.
    #[error("root key `{}` does not open domain key {version}", path.display())]
    OtherRootKey {
        /// The file with the root key.
        path: PathBuf,
        /// The domain key.
        version: u32,
    },
    /// A material does not open, so that what it has sealed would not, either.
    #[error("a material of key `{key}` does not open")]
    Material {
        /// The key.
        key: KeyId,
        /// Why.
        #[source]
        source: CryptoError,
    },
    /// The configuration is for another Region.
    #[error(
        "this is `{found}` of deployment {found_deployment}, the configuration is for `{region}` \
         of {deployment}"
    )]
    OtherRegion {
        /// What was found.
        found: Region,
        /// What was found.
        found_deployment: DeploymentId,
        /// What the configuration says.
        region: Region,
        /// What the configuration says.
        deployment: DeploymentId,
    },
    /// A witness holds nothing that could be restored.
    #[error("a witness holds no key material: start it with an empty data directory")]
    Witness,
    /// The node is not among the members of its configuration.
    #[error("the configuration has no [[member]] entry for this node")]
    NotAMember,
    /// The configuration still has the identity of what was lost.
    #[error(
        "the Region goes on under a new identity, and the configuration has the one that was lost, \
         {0}"
    )]
    SameIncarnation(Incarnation),
    /// The new identity was used before, or is not that of the invitation.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The others have not invited this Region as it is configured.
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    /// There is something that might still be needed.
    #[error("`{}` is not empty: move it away", .0.display())]
    NotEmpty(PathBuf),
    /// The clock of a local cluster was moved by hand.
    #[error("the Region follows another kind of clock than the configuration says")]
    Clock,
}

/// The state of a Region outside of its nodes, with the keys that open it.
#[derive(Debug)]
pub struct Recovered {
    pub(crate) about: About,
    pub(crate) applied: Applied,
    pub(crate) domain_keys: BTreeMap<u32, DomainKey>,
    pub(crate) left_out: Vec<LeftOut>,
}

/// What was written.
#[derive(Debug)]
pub struct Restored {
    /// Keys that did not exist and were made: the Region's other nodes need them, too.
    pub made: Vec<PathBuf>,
    /// How many keys wait for their deletion, each for its whole window from now on.
    pub scheduled: u64,
}

impl Recovered {
    /// Reads the data directory of a node that does not run.
    pub fn from_disk(dir: &Path, root_key: &FileProvider) -> Result<Self, RestoreError> {
        let node = data_dir::node_of(dir)?;
        let applied = kms_raft::read_stopped(dir, node)?;
        let none = || RestoreError::NoRegion(dir.to_owned());
        let about = backup::about(&applied).ok_or_else(none)?;
        let roots = root_key.root_keys()?;
        let domain_keys = open_domain_keys(&applied.state, &roots, root_key.path())?;
        Ok(Self {
            about,
            applied,
            domain_keys,
            left_out: Vec::new(),
        })
    }

    /// What it is a state of.
    pub fn about(&self) -> &About {
        &self.about
    }

    /// Later backups that do not open: what only they have is missing.
    pub fn left_out(&self) -> &[LeftOut] {
        &self.left_out
    }

    /// Opens every material of every key; how many there are.
    pub fn open_materials(&self) -> Result<u64, RestoreError> {
        let mut opened = 0;
        for key in self.applied.state.keys() {
            for (id, wrapped) in &key.held {
                let domain = self.domain_keys.get(&wrapped.domain_version);
                let material = domain
                    .ok_or(CryptoError::InvalidWrappedKey)
                    .and_then(|domain| domain.unwrap_key(&key.id, key.spec, id, wrapped));
                let is_named = |material: &_| material_id(&key.id, material) == *id;
                let named = material.and_then(|material| match is_named(&material) {
                    true => Ok(()),
                    false => Err(CryptoError::MaterialMismatch),
                });
                named.map_err(|source| RestoreError::Material {
                    key: key.id,
                    source,
                })?;
                opened += 1;
            }
        }
        Ok(opened)
    }

    /// Refuses what [`Self::restore`] would refuse, before anybody is asked to confirm it.
    pub fn check(&self, config: &NodeConfig) -> Result<(), RestoreError> {
        let About {
            deployment, region, ..
        } = &self.about;
        if (deployment, region) != (&config.deployment, &config.region) {
            return Err(RestoreError::OtherRegion {
                found: region.clone(),
                found_deployment: *deployment,
                region: config.region.clone(),
                deployment: config.deployment,
            });
        }
        if config.role == Role::Witness {
            return Err(RestoreError::Witness);
        }
        if self.about.incarnation == config.incarnation {
            return Err(RestoreError::SameIncarnation(config.incarnation));
        }
        let is_real = |clock| matches!(clock, RegionClock::Real);
        if is_real(self.applied.state.clock()) != is_real(config.clock()) {
            return Err(RestoreError::Clock);
        }
        check_empty(&config.data_dir)
    }

    /// Writes the data directory of the node that the configuration is for. It begins the Region
    /// anew, alone: other nodes join it.
    pub fn restore(
        &self,
        config: &NodeConfig,
        keys: RestoredKeys,
        clocks: Timestamp,
    ) -> Result<Restored, RestoreError> {
        self.check(config)?;
        let mut members = config.initial_members();
        let own = members
            .remove(&config.node)
            .ok_or(RestoreError::NotAMember)?;
        let entropy: &mut dyn Entropy = &mut OsEntropy;
        let mut made = Vec::new();
        let root = root_key(config, entropy, &mut made)?;
        let signing = signing_key(config, entropy, &mut made)?;
        let wrapped = self.domain_keys.values();
        let with = Restoration {
            history: HistoryId::from_random(entropy.array()),
            voter: Voter {
                incarnation: config.incarnation,
                verifying_key: signing.verifying(),
                role: RegionRole::Data,
            },
            place: place(config, signing.verifying())?,
            domain_keys: wrapped
                .map(|domain| root.wrap_domain_key(domain, entropy))
                .collect(),
            clocks,
            keys,
        };
        let restored = self.applied.state.restored(&with);
        let state = restored.ok_or_else(|| RestoreError::NoRegion(config.data_dir.clone()))??;
        let scheduled = state
            .keys()
            .filter(|key| key.lifecycle.is_scheduled())
            .count();
        let applied = Applied::alone(config.node, own, self.applied.index, state);
        data_dir::make_private(&config.data_dir)?;
        kms_raft::found(&config.data_dir, &applied)?;
        // Last: what was interrupted before is no node's directory.
        data_dir::claim(config)?;
        Ok(Restored {
            made,
            scheduled: u64::try_from(scheduled).unwrap_or(u64::MAX),
        })
    }
}

fn open_domain_keys(
    state: &State,
    roots: &RootKeys,
    path: &Path,
) -> Result<BTreeMap<u32, DomainKey>, RestoreError> {
    let open = |wrapped: &WrappedDomainKey| {
        let root = roots.find(wrapped.recipient)?;
        root.unwrap_domain_key(wrapped).ok()
    };
    let opened = state.domain_keys().filter_map(open);
    let opened: BTreeMap<u32, DomainKey> = opened.map(|key| (key.version(), key)).collect();
    let mut versions = state.domain_keys().map(|wrapped| wrapped.version);
    match versions.find(|version| !opened.contains_key(version)) {
        Some(version) => Err(RestoreError::OtherRootKey {
            path: path.to_owned(),
            version,
        }),
        None => Ok(opened),
    }
}

/// Among the Regions that have invited it, or alone.
fn place(config: &NodeConfig, signing: VerifyingKey) -> Result<RestoredPlace, RestoreError> {
    let Some(path) = &config.invitation else {
        return Ok(RestoredPlace::Alone);
    };
    let invitation = Invitation::read(path)?;
    invitation.check(config, signing)?;
    Ok(RestoredPlace::Among(Box::new(invitation.directory)))
}

/// The Region's root key. One that was lost with the Region is made anew: nothing lies under it.
fn root_key(
    config: &NodeConfig,
    entropy: &mut dyn Entropy,
    made: &mut Vec<PathBuf>,
) -> Result<Arc<RootKey>, RestoreError> {
    let file = config.root_key.as_ref().ok_or(RestoreError::Witness)?;
    if !file.file.exists() {
        FileProvider::create(&file.file, entropy)?;
        made.push(file.file.clone());
    }
    let opened = root_keys::open_file(config)?.ok_or(RestoreError::Witness)?;
    let keys = match opened.root_keys() {
        Err(RootKeyError::Sealed { .. }) if !file.tokens.is_empty() => {
            root_tokens::open(&opened, &file.tokens)?.root_keys()
        }
        keys => keys,
    };
    Ok(keys?.newest().clone())
}

/// The same for the key that the Region signs with. Others who have invited it know that already.
fn signing_key(
    config: &NodeConfig,
    entropy: &mut dyn Entropy,
    made: &mut Vec<PathBuf>,
) -> Result<Arc<SigningKey>, RestoreError> {
    let path = &config.signing_key;
    if !path.exists() && config.invitation.is_none() {
        let seed = Zeroizing::new(entropy.array::<32>());
        let text = Zeroizing::new(hex::encode(seed.as_slice()));
        let written = data_dir::private_file(path).and_then(|mut file| {
            file.write_all(text.as_bytes())
                .and_then(|()| file.sync_all())
        });
        written.map_err(io_error(path))?;
        made.push(path.to_owned());
    }
    let keys = read_signing_keys(path).map_err(|error| RestoreError::SigningKey {
        path: path.to_owned(),
        why: error.to_string(),
    })?;
    Ok(keys.newest())
}

fn check_empty(dir: &Path) -> Result<(), RestoreError> {
    let found = match fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found.map_err(io_error(dir))?,
    };
    for entry in found {
        // A file system of its own begins with this one.
        if entry.map_err(io_error(dir))?.file_name() != "lost+found" {
            return Err(RestoreError::NotEmpty(dir.to_owned()));
        }
    }
    Ok(())
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> RestoreError + '_ {
    |source| RestoreError::Io {
        path: path.to_owned(),
        source,
    }
}
