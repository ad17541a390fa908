//! A Region's state outside of its nodes, and the data directory from which a restored node starts
//! (docs/adr/0035-backups.md).

mod node;
mod unfinished;

use kms_admin::{OperatorOrders, readmission};
use kms_archive::ArchiveError;
use kms_backup::{About, BackupError, Lineage};
use kms_crypto::{CryptoError, DomainKey, KeyMaterial, KeyPin, WrappedDomainKey, material_id};
use kms_node::{
    backup::{self, Authenticity, FileError},
    config::{NodeConfig, Role, invitation::InvitationError},
    host::data_dir::{self, DataDirError},
};
use kms_os::system::OsEntropy;
use kms_raft::{Applied, SnapshotError, StorageError};
use kms_rootkey::{FileProvider, RootKeyError, RootKeyProvider, RootKeys};
use kms_state::{Command, DirectoryError, Level, Origin, Proposal, RegionClock, State};
use kms_types::{
    DeploymentId, Entropy, Incarnation, KeyId, MaterialId, ModeMismatch, NodeId, ProposalId, Region,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, BufReader},
    path::{Path, PathBuf},
};

use crate::backup::{HistorySummary, LeftOut};

pub use kms_state::RestoredKeys;
pub use node::RestoredNode;
pub use unfinished::UnfinishedRestore;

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
    #[error("there is no backup{} in {places}", of_region(region.as_ref()))]
    NoBackup {
        /// The Region, if one was asked for.
        region: Option<Region>,
        /// Where it was looked for.
        places: String,
    },
    /// A backup that was asked for by its name does not exist.
    #[error("there is no file `{name}` in `{place}`")]
    NoSuchFile {
        /// The file.
        name: String,
        /// Where it was looked for.
        place: String,
    },
    /// The location did not deliver a file, so the newest state is not known.
    #[error(
        "cannot read `{path}`: {why}\nThe file may be intact, so no older state is used in its \
         place. Try again, or name the backups to use instead of their location"
    )]
    Unavailable {
        /// The file.
        path: String,
        /// Why.
        why: FileError,
    },
    /// No state can be read.
    #[error("cannot use `{path}`: {why}")]
    Unusable {
        /// The newest file that was tried.
        path: String,
        /// Why.
        why: String,
    },
    /// The operator has to choose a history.
    #[error(
        "the backups belong to {} histories; choose one with --history:{}",
        .0.len(),
        lines(.0)
    )]
    SeveralHistories(Vec<HistorySummary>),
    /// The chosen history is not among those found.
    #[error(
        "no history is named `{name}`; choose one with --history:{}",
        lines(found)
    )]
    UnknownHistory {
        /// The name as it was typed.
        name: String,
        /// The histories that exist.
        found: Vec<HistorySummary>,
    },
    /// The restore would differ from the plan that was confirmed.
    #[error(
        "nothing is restored: the plan is now {current}, not {confirmed}. Read it again, and \
         confirm it with --plan {current}"
    )]
    PlanChanged {
        /// The id that the operator has passed.
        confirmed: String,
        /// The id of what would be done now.
        current: String,
    },
    /// Later backups are unusable, and the operator has not accepted their loss.
    #[error(
        "nothing is restored: later backups cannot be used, such as `{}`: {}\nRepair them, or add \
         --plan {plan} to accept their loss",
        first.name,
        first.why
    )]
    LossUnconfirmed {
        /// The newest file that is left out.
        first: LeftOut,
        /// The id of the plan.
        plan: String,
    },
    /// A node's configuration cannot be given the Region's new identity.
    #[error("cannot update the configuration `{}`: {why}", path.display())]
    Configuration {
        /// The file.
        path: PathBuf,
        /// Why.
        why: String,
    },
    /// Another process holds the marker of the data directory.
    #[error("another restore is writing `{}`", .0.display())]
    InProgress(PathBuf),
    /// The data directory does not hold what was written to it.
    #[error(
        "`{}` does not hold the state that was written to it: check the disk, and restore again",
        .0.display()
    )]
    ReadBackDiffers(PathBuf),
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
    #[error("`{}` contains no Region data", .0.display())]
    NoRegion(PathBuf),
    /// A domain key is under another root key.
    #[error(
        "root key `{}` cannot unwrap domain key {version}: a disk needs the root key that its node \
         last ran with",
        path.display()
    )]
    OtherRootKey {
        /// The file with the root key.
        path: PathBuf,
        /// The domain key.
        version: u32,
    },
    /// A material does not open, so that what it has sealed would not, either.
    #[error("cannot unwrap key material of key `{key}`")]
    Material {
        /// The key.
        key: KeyId,
        /// Why.
        #[source]
        source: CryptoError,
    },
    /// The configuration is for another Region.
    #[error(
        "the data belongs to `{found}` of deployment {found_deployment}, but the configuration is \
         for `{region}` of {deployment}. If its node directories are lost, do not run `meridian \
         init`: `meridian recover` writes them from the backups"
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
        "a restored Region needs a new incarnation, but the configuration still has the old one, \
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
    #[error(
        "`{}` is not empty. If an earlier restore into it has finished, start the node; otherwise \
         move it away",
        .0.display()
    )]
    NotEmpty(PathBuf),
    /// The clock of a local cluster was moved by hand.
    #[error("the Region's clock type (real or virtual) does not match the configuration")]
    Clock,
    /// The configuration is for another mode than the data.
    #[error(transparent)]
    Mode(#[from] ModeMismatch),
}

fn of_region(region: Option<&Region>) -> String {
    region.map_or_else(String::new, |region| format!(" of `{region}`"))
}

fn lines(histories: &[HistorySummary]) -> String {
    let lines = histories.iter().map(|history| format!("\n  {history}"));
    lines.collect()
}

/// The state of a Region outside of its nodes, with the keys that open it.
#[derive(Debug)]
pub struct Recovered {
    /// Its position and size.
    pub about: About,
    /// The state and the members.
    pub applied: Applied,
    /// The keys that wrap its material, by version.
    pub domain_keys: BTreeMap<u32, DomainKey>,
    /// Later files that cannot be read.
    pub left_out: Vec<LeftOut>,
    /// The backup locations from which it was read.
    pub locations: BTreeSet<String>,
    /// The incarnations of all backups that were found beside this state.
    pub other_incarnations: BTreeSet<Incarnation>,
    /// Who has written it.
    pub authenticity: Authenticity,
    /// The authorities against which its signature was checked, in PEM.
    pub authorities: String,
    /// Why a backup beside it shows that it may be forged. It stays when an operator chooses it.
    pub doubt: Option<&'static str>,
}

impl Recovered {
    /// Returns a state that was read from a node or its disk.
    pub fn new(
        about: About,
        applied: Applied,
        domain_keys: impl IntoIterator<Item = DomainKey>,
    ) -> Self {
        Self {
            about,
            applied,
            domain_keys: domain_keys
                .into_iter()
                .map(|it| (it.version(), it))
                .collect(),
            left_out: Vec::new(),
            locations: BTreeSet::new(),
            other_incarnations: BTreeSet::new(),
            authenticity: Authenticity::Direct,
            authorities: String::new(),
            doubt: None,
        }
    }

    /// Says why `later` cannot be believed to follow this state, whatever it claims.
    pub fn distrust(&self, later: &Self) -> Option<&'static str> {
        // A restored node keeps its key, and signs before its Region has pinned that again.
        self.distrust_unless(later, |node| self.authenticity.signer() == Some(*node))
    }

    /// `may_sign` excepts some of the nodes that this state knows as removed.
    fn distrust_unless(
        &self,
        later: &Self,
        may_sign: impl Fn(&KeyPin) -> bool,
    ) -> Option<&'static str> {
        if later.trust_level() < self.trust_level() {
            return later.authenticity.weakness();
        }
        let Authenticity::Signed { node, authority } = &later.authenticity else {
            return None;
        };
        // A forger must not be able to discredit a signed state.
        if self.authenticity != Authenticity::Direct && self.trust_level() < later.trust_level() {
            return None;
        }
        if self.state().is_former_node(node)
            && !may_sign(node)
            && !self.is_readmitted_in(later, node)
        {
            return Some("is signed by a node that was removed");
        }
        let is_retired = self
            .state()
            .trust_root()
            .zip(authority.as_ref())
            .is_some_and(|(root, it)| kms_admin::is_retired(root, it));
        is_retired.then_some("is signed under a retired authority")
    }

    /// A removed node can write any state, so only an operator's order proves that it is back.
    fn is_readmitted_in(&self, later: &Self, node: &KeyPin) -> bool {
        let Some(order) = later.state().readmission_order(node) else {
            return false;
        };
        // Nothing can be verified without the authority, and a forger could then use any new key.
        let is_authentic = later.authenticity.has_unknown_authority()
            || OperatorOrders::from_pem(later.authorities.as_bytes())
                .is_ok_and(|operators| readmission::is_authentic(self.state(), &operators, &order));
        is_authentic && readmission::covers(self.state(), node, &order)
    }

    /// Says why this state may be forged, given `other`. Every successor knows its predecessor's
    /// nodes as replaced, which is no reason to doubt the predecessor.
    pub fn doubt_beside(&self, other: &Self) -> Option<&'static str> {
        other.distrust_unless(self, |node| {
            let mut seen = other.state().seen_states_of(self.about.incarnation);
            other.authenticity.signer() == Some(*node) || seen.any(|it| it.nodes.contains(node))
        })
    }

    /// Says why it may be forged, and by whom, as the end of a sentence about it.
    pub fn forgery_risk(&self) -> Option<String> {
        let weakness = self.authenticity.weakness();
        let weakness =
            weakness.map(|it| format!("{it}: anyone who can write there could have made it"));
        weakness.or(self.doubt.map(|it| format!("{it}, and may be forged")))
    }

    /// Returns how well a backup must be authenticated to follow this state; higher is better.
    pub fn trust_level(&self) -> u8 {
        match &self.authenticity {
            Authenticity::Unsigned => 0,
            Authenticity::Direct if self.state().level() < Level::SIGNED_BACKUPS => 0,
            Authenticity::Signed {
                authority: None, ..
            } => 1,
            Authenticity::Direct | Authenticity::Signed { .. } => 2,
        }
    }

    /// Reads the data directory of a node that does not run. A witness has no root key.
    pub fn from_disk(dir: &Path, root_key: Option<&FileProvider>) -> Result<Self, RestoreError> {
        let (node, mode) = data_dir::node_of(dir)?;
        let applied = kms_raft::read_stopped(dir, node)?;
        let none = || RestoreError::NoRegion(dir.to_owned());
        let about = backup::about(&applied, None, mode).ok_or_else(none)?;
        let open =
            |file: &FileProvider| open_domain_keys(&applied.state, &file.root_keys()?, file.path());
        let domain_keys = root_key.map(open).transpose()?.unwrap_or_default();
        Ok(Self::new(about, applied, domain_keys.into_values()))
    }

    /// Returns the state.
    pub fn state(&self) -> &State {
        &self.applied.state
    }

    /// Returns the number, cluster address and API address of each of the Region's nodes.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &str, &str)> {
        let nodes = self.applied.membership.nodes();
        nodes.map(|(id, peer)| (*id, peer.cluster.as_str(), peer.api.as_str()))
    }

    /// Returns `true` if this state's log went through the other state.
    pub fn continues(&self, other: &Self) -> bool {
        let has_been_at = |position: &_| self.state().has_been_at(position);
        self.about.lineage(&other.about, has_been_at) == Lineage::Continues
    }

    /// Unwraps one material of a key.
    pub fn material(&self, key: &KeyId, id: &MaterialId) -> Option<KeyMaterial> {
        let key = self.state().key(key)?;
        let wrapped = key.held.get(id)?;
        let domain = self.domain_keys.get(&wrapped.domain_version)?;
        let material = domain.unwrap_key(&key.id, key.spec, id, wrapped).ok()?;
        (material_id(&key.id, &material) == *id).then_some(material)
    }

    /// What it is a state of.
    pub fn about(&self) -> &About {
        &self.about
    }

    /// Returns the backup locations from which the state was read.
    pub fn locations(&self) -> &BTreeSet<String> {
        &self.locations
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

    /// Checks that this state can be restored for the node of `config`.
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
        if self.about.incarnation == config.incarnation
            || self.other_incarnations.contains(&config.incarnation)
            || self.state().replaces(config.incarnation)
        {
            return Err(RestoreError::SameIncarnation(config.incarnation));
        }
        config.mode().check_data(self.about.provenance().mode)?;
        let is_real = |clock| matches!(clock, RegionClock::Real);
        if is_real(self.applied.state.clock()) != is_real(config.clock()) {
            return Err(RestoreError::Clock);
        }
        if !config.initial_members().contains_key(&config.node) {
            return Err(RestoreError::NotAMember);
        }
        data_dir::check_persistent(config)?;
        unfinished::check_available(&config.data_dir)
    }
}

/// Writes the snapshot from which a node starts, and reads it back. Returns the created key files.
pub fn write_data_dir(
    target: UnfinishedRestore,
    config: &NodeConfig,
    applied: &Applied,
) -> Result<Vec<PathBuf>, RestoreError> {
    target.remove_earlier_attempt()?;
    data_dir::make_private(&config.data_dir)?;
    kms_raft::found(&config.data_dir, applied)?;
    data_dir::claim_during_restore(config)?;
    data_dir::record_mode(config)?;
    let differs = || RestoreError::ReadBackDiffers(config.data_dir.clone());
    let snapshots = config.data_dir.join("snapshots");
    let mut entries = fs::read_dir(&snapshots).map_err(io_error(&snapshots))?;
    let entry = entries.next().ok_or_else(differs)?;
    let path = entry.map_err(io_error(&snapshots))?.path();
    let file = File::open(&path).map_err(io_error(&path))?;
    let found = Applied::read_from(BufReader::new(file)).map_err(|_| differs())?;
    match found.index == applied.index && found.state.hash() == applied.state.hash() {
        true => target.finish(),
        false => Err(differs()),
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

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> RestoreError + '_ {
    |source| RestoreError::Io {
        path: path.to_owned(),
        source,
    }
}

/// Applies a command offline, as the entry after `index`.
pub fn apply(state: &mut State, index: &mut u64, command: Command) {
    let proposal = Proposal {
        id: ProposalId::from_random((&mut OsEntropy as &mut dyn Entropy).array()),
        origin: Origin::Operator { node: 1 },
        expect: None,
        command,
    };
    *index += 1;
    state.apply(*index, &proposal);
}
