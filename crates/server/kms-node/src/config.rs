//! What one node is told at start. Parsed by the binary from TOML, environment and flags.
//!
//! What a configuration is refused for is in `config/check.rs`.

mod archive;
mod backup;
mod check;
mod date;
pub mod delivered;
pub mod invitation;
mod key_stores;
mod oidc;
mod traces;

pub use archive::ArchiveConfig;
pub use backup::BackupConfig;
pub use check::ConfigError;
pub use date::UtcDate;
pub use key_stores::{
    HsmClusterConfig, RootTokenConfig, XksEndpointConfig, XksProxyConfig, XksTenantConfig,
};
pub use oidc::OidcIssuerEntry;
pub use traces::{HeaderList, TracesConfig};

use kms_crypto::{KeyPin, RecipientId, VerifyingKey};
use kms_engine::{EngineConfig, group::LevelPolicy};
use kms_ops::Settings;
use kms_raft::Peer;
use kms_state::{Directory, Level, RegionClock, RegionRole, Voter};
use kms_transport::{ReadIndexQuestion, Release};
use kms_types::{
    AccountId, DeploymentId, Incarnation, Network, NodeId, Quotas, Region, RegionMode,
};
use serde::{Deserialize, Deserializer, de::Error as _};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::SocketAddr,
    path::PathBuf,
    time::Duration,
};
use zeroize::Zeroizing;

use crate::rates::RequestRates;

/// The configuration of one node.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeConfig {
    /// The deployment that this Region belongs to.
    pub deployment: DeploymentId,
    /// The name of this node's Region.
    pub region: Region,
    /// This node's number in the Region, from 1.
    pub node: NodeId,
    /// Whether the Region holds keys (`data`) or only votes (`witness`).
    pub role: Role,
    /// The UUID of this lifetime of the Region. A restored or rebuilt Region gets a new one.
    pub incarnation: Incarnation,
    /// The directory for the Raft log, state, snapshots and audit files.
    pub data_dir: PathBuf,
    /// Allows a new data directory on a file system that is kept in memory.
    #[serde(default)]
    pub allow_volatile_data_dir: bool,
    /// In test mode, lets this node found its Region when all nodes are empty. A production Region
    /// is founded only by `meridian region found`.
    #[serde(default)]
    pub bootstrap: bool,
    /// The signed public part of the recovery kit, from `kit.pub` beside the configuration.
    #[serde(skip)]
    pub kit_registration: Option<kms_state::SignedOrder>,
    /// Where the node keeps what the kit delivers, beside the configuration.
    #[serde(skip)]
    pub delivered: delivered::Delivered,
    /// The settings and accounts that backups carry for `meridian recover`.
    #[serde(skip)]
    pub profile: Option<ProfileSource>,
    /// The log level, or levels per module. Reloaded on SIGHUP.
    #[serde(default)]
    pub log: Option<String>,
    /// The addresses to listen on.
    pub listen: Listen,
    /// The certificate of this node and the authority that signs the deployment's certificates.
    pub tls: TlsFiles,
    /// TLS settings of the API port. If absent, the port serves plain HTTP, on loopback only.
    pub api_tls: Option<kms_pki::api_tls::TlsFiles>,
    /// Lets an API port without `[api_tls]` listen beyond loopback, where the network can read
    /// plaintexts and data keys. Also ends the alarms about `plain_http` and an `http://` address in
    /// `keys_url`.
    #[serde(default)]
    pub allow_plaintext_api: bool,
    /// The Region's root key; absent on a witness.
    pub root_key: Option<RootKeyConfig>,
    /// PEM file with the root certificate of attestation documents. If absent, requests with a
    /// Recipient are rejected.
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
    /// Service principals that may call the API.
    #[serde(default, rename = "service")]
    pub services: Vec<ServiceEntry>,
    /// The OpenID Connect providers whose tokens this node can verify.
    #[serde(default, rename = "oidc_issuer")]
    pub oidc_issuers: Vec<OidcIssuerEntry>,
    /// The PKCS#11 tokens available to custom key stores.
    #[serde(default, rename = "hsm_cluster")]
    pub hsm_clusters: Vec<HsmClusterConfig>,
    /// The XKS proxies available to external key stores.
    #[serde(default, rename = "xks_endpoint")]
    pub xks_endpoints: Vec<XksEndpointConfig>,
    /// Makes this node an external key store for another KMS.
    pub xks_proxy: Option<XksProxyConfig>,
    /// Addresses or networks of reverse proxies that are trusted to report the client's address in
    /// `X-Forwarded-For`.
    #[serde(default)]
    pub trusted_proxies: Vec<Network>,
    /// Addresses or networks of load balancers that pass TLS through. Each of their connections
    /// must begin with the client's address, in version 2 of the PROXY protocol.
    #[serde(default)]
    pub proxy_protocol_from: Vec<Network>,
    /// The initial identity home. Defaults to the first data Region of the voter list. Used only
    /// when that Region is founded.
    #[serde(default)]
    pub identity_home: Option<Region>,
    /// The file from `meridian region invite`, for a Region that joins a deployment. Used only when
    /// the Region is founded. With it, the other Regions' `[[voter]]` entries are optional.
    #[serde(default)]
    pub invitation: Option<PathBuf>,
    /// The ids of the keys that backups of this Region may be encrypted for, as printed by
    /// `meridian backup key`: 32 hex digits each.
    #[serde(default, deserialize_with = "read_recipients")]
    pub backup_recipients: BTreeSet<RecipientId>,
    /// Automatic backups. Disabled if absent, and on a witness.
    #[serde(default)]
    pub backup: Option<BackupConfig>,
    /// Accepts that lost disks lose the keys, and so ends the alarm about keys without a backup.
    #[serde(default)]
    pub no_backups: bool,
    /// Settings of a local cluster for development and tests. All addresses must be loopback. The
    /// table cannot be added or removed once the Region is founded.
    pub local: Option<LocalConfig>,
    /// Audit log retention in MiB. The oldest full files are deleted first. Defaults to unlimited,
    /// or to 1024 in a local cluster.
    #[serde(default)]
    pub audit_keep_mib: Option<u64>,
    /// Deletes a full audit file once its newest record is this many days old.
    #[serde(default)]
    pub audit_keep_days: Option<u32>,
    /// The size at which an audit file is full and a new one starts, in MiB.
    #[serde(default = "default_audit_file")]
    pub audit_file_mib: u64,
    /// Compresses full audit files. Set to false if a log shipper needs plain text.
    #[serde(default = "default_audit_compress")]
    pub audit_compress: bool,
    /// An archive for full audit files. A local file is deleted only after it is archived.
    #[serde(default)]
    pub audit_archive: Option<ArchiveConfig>,
    /// Exports request traces to an OpenTelemetry collector. Disabled if absent.
    #[serde(default)]
    pub traces: Option<TracesConfig>,
    /// Keeps RSA and ECDSA private keys in memory for up to two seconds after their use, which
    /// makes signing and RSA decryption faster.
    #[serde(default = "default_private_key_cache")]
    pub private_key_cache: bool,
    /// Resource quotas. The defaults are those of AWS.
    #[serde(default)]
    pub quotas: Quotas,
    /// Request rate limits per account. Disabled by default.
    #[serde(default)]
    pub request_rates: RequestRates,
    /// The services that have AWS managed keys, by the name in `alias/aws/<service>`.
    #[serde(default)]
    pub aws_managed_services: BTreeSet<String>,
    /// The maximum delay before GetKeyLastUsage shows a use of a key, in seconds.
    #[serde(default = "default_usage_interval")]
    pub usage_interval_s: u64,
    /// Saves most requests a round trip to a quorum. It accepts that a virtual machine which is
    /// paused or migrated can miss a revocation for 20 ms (docs/adr/0004-reads.md).
    #[serde(default)]
    pub serving_leases: bool,
    /// Keeps the Region from raising its feature level by itself until this date has ended in UTC,
    /// so that its nodes can still go back to the previous release.
    #[serde(default)]
    pub raise_level_after: Option<UtcDate>,
    /// The timing of leader elections.
    #[serde(default)]
    pub election: kms_raft::ElectionTiming,
}

/// Returns the node's profile. It reads the files that the node reloads, and so may block.
#[derive(Clone)]
pub struct ProfileSource(pub std::sync::Arc<dyn Fn() -> Option<String> + Send + Sync>);

impl fmt::Debug for ProfileSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ProfileSource(..)")
    }
}

fn default_audit_compress() -> bool {
    true
}

fn default_private_key_cache() -> bool {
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
    /// File with the hex seed of the recovery key, so that a local cluster can promote without an
    /// operator supplying it. Other deployments keep this key offline (docs/adr/0033).
    #[serde(default)]
    pub recovery_key: Option<PathBuf>,
    /// The secret for any access key id that is an account number (which acts as that account's
    /// root) or an AWS service name. Lets tests choose their caller, as in LocalStack.
    #[serde(default)]
    pub well_known_secret: Option<Zeroizing<String>>,
    /// Overrides the highest feature level that this node reports, to rehearse an upgrade to a
    /// future release (docs/adr/0040).
    #[serde(default)]
    pub knows_level: Option<u32>,
    /// Replaces the day that every member must have run before the feature level rises, in seconds.
    #[serde(default)]
    pub raise_level_uptime_s: Option<u64>,
    /// Makes this cluster the twin of an AWS account, and sets the condition keys that every
    /// request has there (docs/adr/0053).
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
    /// The KMS API over HTTP, or HTTPS if `api_tls` is set.
    pub api: SocketAddr,
    /// A separate plain HTTP port for health checks and metrics. The API port also serves them,
    /// unless clients have saturated it.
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
    /// The certificate's private key.
    pub key: PathBuf,
    /// The Region's issuing certificate, with its key beside it (`x.pem`, `x.key`). The node uses
    /// it to renew its own certificate.
    #[serde(default)]
    pub issuer: Option<PathBuf>,
}

/// Where the root key is.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RootKeyConfig {
    /// The root key file.
    pub file: PathBuf,
    /// A file with the passphrase of a sealed root key, on one line.
    pub passphrase_file: Option<PathBuf>,
    /// Accept swap, or a passphrase on the sealed file's file system or among the backups. Each is
    /// otherwise an alarm unless the node listens on loopback. A stolen disk may then open the
    /// Region.
    #[serde(default)]
    pub allow_weak_seal: bool,
    /// The PKCS#11 tokens that can unlock the root key.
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
    /// The node's number.
    pub id: NodeId,
    /// Its cluster address, `host:port`.
    pub cluster: String,
    /// Its API address, `host:port`.
    pub api: String,
    /// The SHA-256 of its certificate's public key, 64 hex digits. If absent, the Region's first
    /// leader gets it from the node.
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
    /// The Region's name.
    pub name: Region,
    /// Whether the Region holds keys (`data`) or only votes (`witness`).
    pub role: Role,
    /// The Region's incarnation UUID.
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
    /// The secret; never printed. Only the identity home needs it. If absent, this Region uses keys
    /// that the identity home derives for it (docs/adr/0033).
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
    /// The secret; never printed. Only the identity home needs it.
    #[serde(default)]
    pub secret_access_key: Option<Zeroizing<String>>,
    /// Whether the service may send requests on behalf of its callers, with all their permissions.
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
    /// Only a node in test mode believes its supervisor's claim that the test has passed (E5).
    pub(crate) fn needs_self_test(&self, claim: Option<&std::ffi::OsStr>) -> bool {
        self.local.is_none() || claim.is_none_or(|it| it != "1")
    }

    /// An unmounted volume looks like a first start, which only a test can afford.
    pub(crate) fn founds_by_itself(&self) -> bool {
        self.bootstrap && self.local.is_some()
    }

    /// Returns `true` if only manual backups can keep this node's keys from being lost.
    pub(crate) fn needs_manual_backups(&self) -> bool {
        self.role == Role::Data && self.local.is_none() && self.backup.is_none() && !self.no_backups
    }

    pub(crate) fn proxies(&self) -> kms_http::TrustedProxies {
        kms_http::TrustedProxies::new(self.trusted_proxies.clone())
            .with_proxy_protocol(self.proxy_protocol_from.clone())
    }

    /// Returns the settings that the engine uses.
    pub(crate) fn engine(&self) -> Result<EngineConfig, ConfigError> {
        Ok(EngineConfig {
            deployment: self.deployment,
            region: self.region.clone(),
            node: self.node,
            incarnation: self.incarnation,
            bootstrap: self.founds_by_itself(),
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

    /// Returns the mode that this configuration asks for.
    pub fn mode(&self) -> RegionMode {
        match self.local {
            Some(_) => RegionMode::Test,
            None => RegionMode::Production,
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
            mode: Some(self.mode()),
            raise_level_after: self.raise_level_after.map(|date| date.end),
            ..present
        }
    }

    pub(crate) fn level_policy(&self) -> LevelPolicy {
        let mut policy = LevelPolicy::default();
        if let Some(local) = &self.local {
            // A local cluster runs one program on all nodes, and tests expect its newest behavior.
            if local.virtual_clock {
                policy.floor = self.release().knows;
            }
            policy.uptime = local
                .raise_level_uptime_s
                .map_or(policy.uptime, Duration::from_secs);
        }
        policy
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
