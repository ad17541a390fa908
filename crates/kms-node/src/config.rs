//! What one node is told at start. Parsed by the binary from TOML, environment and flags.
//!
//! What a configuration is refused for is in `config/check.rs`.

mod archive;
mod backup;
mod check;
mod key_stores;
mod oidc;
mod traces;

pub use archive::ArchiveConfig;
pub use backup::BackupConfig;
pub use check::ConfigError;
pub use key_stores::{
    HsmClusterConfig, RootTokenConfig, XksEndpointConfig, XksProxyConfig, XksTenantConfig,
};
pub use oidc::OidcIssuerEntry;
pub use traces::{HeaderList, TracesConfig};

use kms_crypto::{KeyPin, RecipientId, VerifyingKey};
use kms_engine::EngineConfig;
use kms_ops::Settings;
use kms_raft::Peer;
use kms_state::{Directory, Level, RegionClock, RegionRole, Voter};
use kms_transport::{ReadIndexQuestion, Release};
use kms_types::{AccountId, DeploymentId, Incarnation, Network, NodeId, Quotas, Region};
use serde::{Deserialize, Deserializer, de::Error as _};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::SocketAddr,
    path::PathBuf,
};
use zeroize::Zeroizing;

use crate::api::rates::RequestRates;

/// The configuration of one node.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The deployment that this Region belongs to.
    pub deployment: DeploymentId,
    /// The Region.
    pub region: Region,
    /// This node's number in the Region, from 1.
    pub node: NodeId,
    /// Data or witness.
    pub role: Role,
    /// The identity of the Region's history.
    pub incarnation: Incarnation,
    /// Where log, state, snapshots and audit files live.
    pub data_dir: PathBuf,
    /// Allows a new data directory on a file system that is kept in memory.
    #[serde(default)]
    pub allow_volatile_data_dir: bool,
    /// Lets this node found its Region without `meridian region found` when all nodes are empty.
    #[serde(default)]
    pub bootstrap: bool,
    /// What to log: a level, or levels per module. Read again on SIGHUP.
    #[serde(default)]
    pub log: Option<String>,
    /// Where to listen.
    pub listen: Listen,
    /// The certificate of this node and the authority that signs the deployment's certificates.
    pub tls: TlsFiles,
    /// What the API port speaks TLS with; plain HTTP without it.
    pub api_tls: Option<kms_pki::api_tls::TlsFiles>,
    /// The Region's root key; absent on a witness.
    pub root_key: Option<RootKeyConfig>,
    /// PEM file with the root certificate of attestation documents; without it a Recipient is
    /// refused.
    #[serde(default)]
    pub attestation_root: Option<PathBuf>,
    /// File with the hex seed of the Region's Ed25519 signing key.
    pub signing_key: PathBuf,
    /// The Region's initial members, this node included.
    #[serde(default, rename = "member")]
    pub members: Vec<Member>,
    /// Every voting Region, this one included.
    #[serde(default, rename = "voter")]
    pub voters: Vec<VoterEntry>,
    /// The root credential of each account.
    #[serde(default, rename = "credential")]
    pub credentials: Vec<CredentialEntry>,
    /// Other services that may call.
    #[serde(default, rename = "service")]
    pub services: Vec<ServiceEntry>,
    /// The OpenID Connect providers whose tokens this node can check.
    #[serde(default, rename = "oidc_issuer")]
    pub oidc_issuers: Vec<OidcIssuerEntry>,
    /// The tokens that custom key stores may lie in.
    #[serde(default, rename = "hsm_cluster")]
    pub hsm_clusters: Vec<HsmClusterConfig>,
    /// The proxies that external key stores may lie behind.
    #[serde(default, rename = "xks_endpoint")]
    pub xks_endpoints: Vec<XksEndpointConfig>,
    /// This node as the external key store of another KMS.
    pub xks_proxy: Option<XksProxyConfig>,
    /// Proxies in front of the API that are believed when they say who their client is, as
    /// addresses or networks.
    #[serde(default)]
    pub trusted_proxies: Vec<Network>,
    /// The Region where identity records begin; the first data Region of the voter list when
    /// absent. Counts only for the first entry of that Region's life.
    #[serde(default)]
    pub identity_home: Option<Region>,
    /// What `meridian region invite` gave for a Region that joins a deployment. Counts only for the
    /// first entry of its life; the other Regions' `[[voter]]` entries may then be left out.
    #[serde(default)]
    pub invitation: Option<PathBuf>,
    /// The keys that may open backups of this Region, by the names that `meridian backup key` gives
    /// them: 32 hex digits each.
    #[serde(default, deserialize_with = "read_recipients")]
    pub backup_recipients: BTreeSet<RecipientId>,
    /// The backups that the Region makes by itself; none without it, and none in a witness, which
    /// has nothing to lose.
    #[serde(default)]
    pub backup: Option<BackupConfig>,
    /// Present exactly on a node of a cluster for development and tests, all of whose addresses are
    /// loopback.
    pub local: Option<LocalConfig>,
    /// How much of the audit log to keep, in MiB: the oldest full files go first. Everything is
    /// kept without it, and 1024 by nodes of a local cluster.
    #[serde(default)]
    pub audit_keep_mib: Option<u64>,
    /// For how many days at most to keep a full file of the audit log, counted from its newest
    /// record.
    #[serde(default)]
    pub audit_keep_days: Option<u32>,
    /// When a file of the audit log is full, in MiB.
    #[serde(default = "default_audit_file")]
    pub audit_file_mib: u64,
    /// False to keep full files of the audit log as plain lines, for a program that ships them.
    #[serde(default = "default_audit_compress")]
    pub audit_compress: bool,
    /// Where full files of the audit log are kept as well. None is deleted here before it is there.
    #[serde(default)]
    pub audit_archive: Option<ArchiveConfig>,
    /// Who is told what single calls went through; nobody without it.
    #[serde(default)]
    pub traces: Option<TracesConfig>,
    /// How much of everything there may be; AWS's quotas unless named.
    #[serde(default)]
    pub quotas: Quotas,
    /// How many requests an account may send; not limited unless switched on.
    #[serde(default)]
    pub request_rates: RequestRates,
    /// The services that have AWS managed keys, by the name in `alias/aws/<service>`.
    #[serde(default)]
    pub aws_managed_services: BTreeSet<String>,
    /// How long a use of a key may stay in a node's memory before GetKeyLastUsage shows it, in
    /// seconds.
    #[serde(default = "default_usage_interval")]
    pub usage_interval_s: u64,
    /// False where the machine can be stopped together with its clocks, as some hypervisors do:
    /// then a majority confirms every call (docs/adr/0057-serving-leases.md).
    #[serde(default = "default_serving_leases")]
    pub serving_leases: bool,
}

fn default_audit_compress() -> bool {
    true
}

fn default_serving_leases() -> bool {
    true
}

fn default_usage_interval() -> u64 {
    30
}

fn default_audit_file() -> u64 {
    64
}

/// What only a cluster for development and tests may do.
#[derive(Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalConfig {
    /// Operators may move Region time forward. Decided when the Region is created (docs/adr/0008).
    #[serde(default)]
    pub virtual_clock: bool,
    /// The HTTP proxy (CONNECT) through which this node reaches every other node, so that the
    /// cluster's supervisor can cut and slow down connections (docs/adr/0016).
    #[serde(default)]
    pub exit: Option<SocketAddr>,
    /// File with the hex seed of the recovery key, which elsewhere lies on no node: a local cluster
    /// promotes without an operator who keeps it (docs/adr/0033).
    #[serde(default)]
    pub recovery_key: Option<PathBuf>,
    /// The secret of every access key id that is the number of an account, whose root calls with
    /// it, or the name of a service of AWS. A test calls as whoever it likes, as in LocalStack.
    #[serde(default)]
    pub well_known_secret: Option<Zeroizing<String>>,
    /// The newest feature level that this node says it knows, for rehearsing an upgrade to a
    /// release that does not exist yet (docs/adr/0040).
    #[serde(default)]
    pub knows_level: Option<u32>,
    /// Makes this the twin of an account at AWS, with the condition keys that every call has there
    /// (docs/adr/0053).
    #[serde(default)]
    pub twin: Option<kms_ops::SuppliedConditions>,
}

/// Without the secret.
impl fmt::Debug for LocalConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalConfig")
            .field("virtual_clock", &self.virtual_clock)
            .field("exit", &self.exit)
            .finish_non_exhaustive()
    }
}

/// `data` or `witness`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Holds material and serves the API.
    Data,
    /// Votes between Regions and holds no material.
    Witness,
}

/// The ports of a node.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Listen {
    /// The KMS API over HTTP, with TLS where `api_tls` is.
    pub api: SocketAddr,
    /// Health and metrics alone, over plain HTTP. The API port answers them as well, unless clients
    /// have taken it up.
    #[serde(default)]
    pub health: Option<SocketAddr>,
    /// Raft, forwarding, the Region link and administration over gRPC with mutual TLS.
    pub cluster: SocketAddr,
}

/// PEM files for mutual TLS.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TlsFiles {
    /// The deployment's certificate authority.
    pub ca: PathBuf,
    /// This node's certificate.
    pub cert: PathBuf,
    /// Its private key.
    pub key: PathBuf,
    /// The Region's issuer, with its key beside it (`x.pem`, `x.key`): the node renews its own
    /// certificate with it.
    #[serde(default)]
    pub issuer: Option<PathBuf>,
}

/// Where the root key is.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RootKeyConfig {
    /// The file of the file provider.
    pub file: PathBuf,
    /// A file with the passphrase that the other one is sealed for, on one line.
    pub passphrase_file: Option<PathBuf>,
    /// The tokens that open it.
    #[serde(default, rename = "token")]
    pub tokens: Vec<RootTokenConfig>,
    /// The passphrase itself, as somebody has typed it.
    #[serde(skip)]
    pub passphrase: Option<Passphrase>,
}

/// Opens a sealed root key file; never printed.
#[derive(Clone)]
pub struct Passphrase(pub Zeroizing<String>);

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase(..)")
    }
}

/// One node of this Region.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Member {
    /// Its number.
    pub id: NodeId,
    /// Its cluster address, `host:port`.
    pub cluster: String,
    /// Its API address, `host:port`.
    pub api: String,
    /// The SHA-256 of its certificate's public key, 64 hex digits. Without it the Region's first
    /// leader asks the node itself.
    #[serde(default, deserialize_with = "read_pin")]
    pub key: Option<KeyPin>,
}

fn read_pin<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<KeyPin>, D::Error> {
    let text = String::deserialize(deserializer)?;
    text.parse().map(Some).map_err(D::Error::custom)
}

fn read_recipients<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeSet<RecipientId>, D::Error> {
    let names = Vec::<String>::deserialize(deserializer)?;
    let names = names
        .iter()
        .map(|name| name.parse().map_err(D::Error::custom));
    names.collect()
}

/// One voting Region.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct VoterEntry {
    /// Its name.
    pub name: Region,
    /// Data or witness.
    pub role: Role,
    /// The identity of its history.
    pub incarnation: Incarnation,
    /// Its Ed25519 public key, 64 hex digits.
    pub verifying_key: String,
    /// Cluster addresses of its nodes.
    #[serde(default)]
    pub nodes: Vec<String>,
}

/// One account's root credential.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CredentialEntry {
    /// The access key id.
    pub access_key_id: String,
    /// The secret; never printed. Only the identity home needs it: without it this Region has what
    /// the home derives for it (docs/adr/0033).
    #[serde(default)]
    pub secret_access_key: Option<Zeroizing<String>>,
    /// The account.
    pub account: AccountId,
}

/// A service that calls for itself or for its customers, by its own credential.
#[derive(Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceEntry {
    /// Its name in policies, for example `backup.amazonaws.com`.
    pub name: String,
    /// The account that it runs in.
    pub account: AccountId,
    /// The access key id.
    pub access_key_id: String,
    /// The secret; never printed. Only the identity home needs it, as that of a root.
    #[serde(default)]
    pub secret_access_key: Option<Zeroizing<String>>,
    /// Whether it may call with the identity of whoever called it. It is trusted with whatever its
    /// callers may do.
    #[serde(default)]
    pub acts_for_callers: bool,
}

impl fmt::Debug for ServiceEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "ServiceEntry({} as {}, ..)",
            self.name, self.access_key_id
        )
    }
}

impl fmt::Debug for CredentialEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "CredentialEntry({} of {}, ..)",
            self.access_key_id, self.account
        )
    }
}

impl From<Role> for RegionRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Data => Self::Data,
            Role::Witness => Self::Witness,
        }
    }
}

impl NodeConfig {
    /// Returns the settings that the engine uses.
    pub(crate) fn engine(&self) -> Result<EngineConfig, ConfigError> {
        Ok(EngineConfig {
            deployment: self.deployment,
            region: self.region.clone(),
            node: self.node,
            incarnation: self.incarnation,
            bootstrap: self.bootstrap,
            members: self.initial_members(),
            directory: self.directory()?,
            identity_home: self.identity_home().cloned(),
            has_root_key: self.root_key.is_some(),
            release: self.release(),
            clock: self.clock(),
        })
    }

    /// What decisions about calls depend on, but for the attestation root, which is a file.
    pub fn settings(&self) -> Settings {
        Settings {
            quotas: self.quotas,
            managed_services: self.aws_managed_services.clone(),
            attestation_root: None,
            is_local: self.local.is_some(),
            twin: self.twin().cloned(),
        }
    }

    /// Only a local cluster can be a twin.
    pub(crate) fn twin(&self) -> Option<&kms_ops::SuppliedConditions> {
        self.local.as_ref()?.twin.as_ref()
    }

    /// Which clock Region time follows.
    pub fn clock(&self) -> RegionClock {
        match &self.local {
            Some(LocalConfig {
                virtual_clock: true,
                ..
            }) => RegionClock::VIRTUAL,
            _ => RegionClock::Real,
        }
    }

    /// What this node asks its leader for when it needs a view.
    pub(crate) fn read_index_question(&self) -> ReadIndexQuestion {
        match self.serving_leases {
            true => ReadIndexQuestion::IndexAndLease,
            false => ReadIndexQuestion::Index,
        }
    }

    /// What this node runs, as others are told.
    pub fn release(&self) -> Release {
        let present = Release::present();
        let rehearsed = self.local.as_ref().and_then(|local| local.knows_level);
        Release {
            knows: rehearsed.map_or(present.knows, Level::from),
            ..present
        }
    }

    /// Where identity records begin.
    pub fn identity_home(&self) -> Option<&Region> {
        let first = || {
            self.voters
                .iter()
                .find(|v| v.role == Role::Data)
                .map(|v| &v.name)
        };
        self.identity_home.as_ref().or_else(first)
    }

    /// The first directory of the deployment, generation 1.
    pub fn directory(&self) -> Result<Directory, ConfigError> {
        let voters = self.voters.iter().map(|v| Ok((v.name.clone(), v.voter()?)));
        Ok(Directory::first(
            voters.collect::<Result<_, ConfigError>>()?,
        ))
    }

    /// The Region's first Raft members.
    pub fn initial_members(&self) -> BTreeMap<NodeId, Peer> {
        let peer = |m: &Member| Peer {
            cluster: m.cluster.clone(),
            api: m.api.clone(),
            key: m.key,
            // The first members have no earlier incarnation that anybody could remember: theirs is
            // zero.
            ..Peer::default()
        };
        self.members.iter().map(|m| (m.id, peer(m))).collect()
    }

    /// Cluster addresses of the other Regions' nodes.
    pub fn peer_regions(&self) -> BTreeMap<Region, Vec<String>> {
        let others = self.voters.iter().filter(|v| v.name != self.region);
        others.map(|v| (v.name.clone(), v.nodes.clone())).collect()
    }
}

impl VoterEntry {
    fn voter(&self) -> Result<Voter, ConfigError> {
        let invalid = || ConfigError::VerifyingKey(self.name.clone());
        let mut bytes = [0; 32];
        hex::decode_to_slice(&self.verifying_key, &mut bytes).map_err(|_| invalid())?;
        Ok(Voter {
            incarnation: self.incarnation,
            verifying_key: VerifyingKey(bytes),
            role: self.role.into(),
        })
    }
}

#[cfg(test)]
mod tests;
