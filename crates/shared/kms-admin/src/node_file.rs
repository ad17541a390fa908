//! Writes the configuration file of a node.

use kms_os::{
    error::{FileError, cannot_create},
    file::replace_private,
};
use kms_types::NodeId;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
};

/// The configuration file of a node.
#[derive(Debug, Serialize)]
pub struct NodeFile {
    pub deployment: String,
    pub region: String,
    pub node: NodeId,
    pub role: Role,
    pub incarnation: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_recipients: Vec<String>,
    pub data_dir: PathBuf,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub bootstrap: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub serving_leases: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub usage_interval_s: Option<u64>,
    pub signing_key: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invitation: Option<PathBuf>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub trusted_proxies: Vec<String>,
    pub listen: Listen,
    pub tls: Tls,
    pub api_tls: ApiTls,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub root_key: Option<RootKey>,
    pub member: Vec<Member>,
    pub voter: Vec<Voter>,
    pub credential: Vec<Credential>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub oidc_issuer: Vec<OidcIssuer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<Local>,
}

/// What only a local cluster may do.
#[derive(Debug, Serialize)]
pub struct Local {
    pub virtual_clock: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exit: Option<SocketAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<PathBuf>,
    pub well_known_secret: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub twin: Option<BTreeMap<String, String>>,
}

/// The ports.
#[derive(Debug, Serialize)]
pub struct Listen {
    pub api: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<String>,
    pub cluster: String,
}

/// The node's certificate.
#[derive(Debug, Serialize)]
pub struct Tls {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<PathBuf>,
}

/// The certificate that clients see.
#[derive(Debug, Serialize)]
pub struct ApiTls {
    pub cert: PathBuf,
    pub key: PathBuf,
    pub plain_http: bool,
}

/// Where the root key is.
#[derive(Debug, Serialize)]
pub struct RootKey {
    pub file: PathBuf,
}

/// One node of the Region.
#[derive(Debug, Clone, Serialize)]
pub struct Member {
    pub id: NodeId,
    pub cluster: String,
    pub api: String,
}

/// One voting Region.
#[derive(Debug, Clone, Serialize)]
pub struct Voter {
    pub name: String,
    pub role: Role,
    pub incarnation: String,
    pub verifying_key: String,
    pub nodes: Vec<String>,
}

/// The root credential of an account.
#[derive(Clone, Serialize)]
pub struct Credential {
    pub access_key_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_access_key: Option<String>,
    pub account: String,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({}, ..)", self.access_key_id)
    }
}

impl NodeFile {
    /// Writes the file, in the place of an earlier one. It may have the accounts' secrets.
    pub fn write(&self, path: &Path) -> Result<(), FileError> {
        let text = toml::to_string(self).map_err(cannot_create(format!("`{}`", path.display())))?;
        replace_private(path, text.as_bytes())
    }
}

/// Whether a Region holds material.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Holds material and serves the API.
    Data,
    /// Only votes between Regions.
    Witness,
}

/// An identity provider, as nodes are configured with it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcIssuer {
    /// `iss` of its tokens.
    pub issuer: String,
    /// File with its public keys.
    pub keys: PathBuf,
}
