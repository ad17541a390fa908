//! The configuration files of nodes. Those of a local cluster are written anew at every `up`, so
//! that its plan is the truth.

use kms_types::NodeId;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    path::{Path, PathBuf},
};

use crate::{
    credentials::{
        ACCESS_KEY_ID, ACCOUNT, RootCredential, SECOND_ACCESS_KEY, SECOND_ACCOUNT,
        SECRET_ACCESS_KEY,
    },
    error::{Error, RequestError, cannot_create},
    files::replace_private,
    layout::{Came, Cluster, DataDir, NodePlan, OidcIssuer, RegionPlan, Role},
    node_key::NodeKey,
};

/// The configuration file of a node.
#[derive(Debug, Serialize)]
#[expect(missing_docs, reason = "deploy/meridian.toml explains every option")]
pub struct NodeFile {
    pub deployment: String,
    pub region: String,
    pub node: NodeId,
    pub role: Role,
    pub incarnation: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_recipients: Vec<String>,
    pub data_dir: PathBuf,
    pub bootstrap: bool,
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
#[expect(missing_docs, reason = "deploy/meridian.toml explains every option")]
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
#[expect(missing_docs, reason = "deploy/meridian.toml explains every option")]
pub struct Listen {
    pub api: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<String>,
    pub cluster: String,
}

/// The node's certificate.
#[derive(Debug, Serialize)]
#[expect(missing_docs, reason = "deploy/meridian.toml explains every option")]
pub struct Tls {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<PathBuf>,
}

/// The certificate that clients see.
#[derive(Debug, Serialize)]
#[expect(missing_docs, reason = "deploy/meridian.toml explains every option")]
pub struct ApiTls {
    pub cert: PathBuf,
    pub key: PathBuf,
    pub plain_http: bool,
}

/// Where the root key is.
#[derive(Debug, Serialize)]
#[expect(missing_docs, reason = "deploy/meridian.toml explains every option")]
pub struct RootKey {
    pub file: PathBuf,
}

/// One node of the Region.
#[derive(Debug, Clone, Serialize)]
#[expect(missing_docs, reason = "deploy/meridian.toml explains every option")]
pub struct Member {
    pub id: NodeId,
    pub cluster: String,
    pub api: String,
}

/// One voting Region.
#[derive(Debug, Clone, Serialize)]
#[expect(missing_docs, reason = "deploy/meridian.toml explains every option")]
pub struct Voter {
    pub name: String,
    pub role: Role,
    pub incarnation: String,
    pub verifying_key: String,
    pub nodes: Vec<String>,
}

/// The root credential of an account.
#[derive(Clone, Serialize)]
#[expect(missing_docs, reason = "deploy/meridian.toml explains every option")]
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
    pub fn write(&self, path: &Path) -> Result<(), Error> {
        let text = toml::to_string(self).map_err(cannot_create(format!("`{}`", path.display())))?;
        replace_private(path, text.as_bytes())
    }
}

/// Each node's way out to others; without one it connects directly.
pub type Exits = BTreeMap<NodeKey, SocketAddr>;

/// Writes the configuration of every node.
pub fn write_all(dir: &DataDir, cluster: &Cluster, exits: &Exits) -> Result<(), Error> {
    let credentials = credentials(dir, cluster)?;
    cluster.regions.iter().try_for_each(|region| {
        region.nodes.iter().try_for_each(|node| {
            let exit = exits.get(&key(region, node)).copied();
            let path = dir.node_config(&key(region, node));
            file(dir, cluster, &credentials, (region, node), exit).write(&path)
        })
    })
}

/// Writes the configuration of these nodes of `cluster`.
pub fn write_some(
    dir: &DataDir,
    cluster: &Cluster,
    wanted: &[NodeKey],
    exits: &Exits,
) -> Result<(), Error> {
    let credentials = credentials(dir, cluster)?;
    wanted.iter().try_for_each(|wanted| {
        let unknown = || RequestError::NoNode(wanted.clone());
        let region = cluster.region(&wanted.region).ok_or_else(unknown)?;
        let node = region
            .nodes
            .iter()
            .find(|node| node.id == wanted.id)
            .ok_or_else(unknown)?;
        let exit = exits.get(wanted).copied();
        file(dir, cluster, &credentials, (region, node), exit).write(&dir.node_config(wanted))
    })
}

fn key(region: &RegionPlan, node: &NodePlan) -> NodeKey {
    NodeKey::new(&region.name, node.id)
}

/// The roots of the accounts that have a name here; others need none.
fn credentials(dir: &DataDir, cluster: &Cluster) -> Result<Vec<Credential>, Error> {
    let mut credentials = vec![
        credential(ACCESS_KEY_ID, SECRET_ACCESS_KEY, ACCOUNT),
        credential(SECOND_ACCESS_KEY, SECOND_ACCESS_KEY, SECOND_ACCOUNT),
    ];
    if cluster.serving.is_open() {
        let root = RootCredential::of(dir, cluster)?;
        credentials.push(credential(
            &root.access_key_id,
            &root.secret_access_key,
            cluster.twin_account().as_deref().unwrap_or(ACCOUNT),
        ));
    }
    Ok(credentials)
}

fn file(
    dir: &DataDir,
    cluster: &Cluster,
    credentials: &[Credential],
    (region, node): (&RegionPlan, &NodePlan),
    exit: Option<SocketAddr>,
) -> NodeFile {
    let home = dir.node(&key(region, node));
    let is_data = region.role == Role::Data;
    // Who came in later is known by the directory, also after it went and came back.
    let is_invited = region.came == Came::Invited;
    let founders = cluster
        .regions
        .iter()
        .filter(|region| region.came == Came::Founding);
    NodeFile {
        deployment: cluster.deployment.to_string(),
        region: region.name.to_string(),
        node: node.id,
        role: region.role,
        incarnation: region.incarnation.to_string(),
        // They know the cluster's recovery key as one.
        backup_recipients: Vec::new(),
        data_dir: home.join("data"),
        // Exactly one node may create the Region; it counts only while its log is empty.
        bootstrap: node.id == 1,
        // GetKeyLastUsage is to show what a test has just done.
        usage_interval_s: Some(1),
        signing_key: dir.signing_key(&region.name),
        invitation: is_invited.then(|| dir.invitation(&region.name)),
        // The gateway says who calls. So may a test that calls a node directly.
        trusted_proxies: vec!["127.0.0.0/8".to_owned()],
        listen: Listen {
            api: node.api().to_string(),
            health: None,
            cluster: node.cluster().to_string(),
        },
        tls: Tls {
            ca: dir.ca(),
            cert: home.join("node.pem"),
            key: home.join("node.key"),
            issuer: None,
        },
        api_tls: ApiTls {
            cert: dir.api_cert(),
            key: dir.api_key(),
            plain_http: true,
        },
        root_key: is_data.then(|| RootKey {
            file: dir.root_key(&region.name),
        }),
        member: region.nodes.iter().map(member).collect(),
        voter: if is_invited {
            Vec::new()
        } else {
            founders.map(voter).collect()
        },
        // A witness serves no calls.
        credential: if is_data {
            credentials.to_vec()
        } else {
            Vec::new()
        },
        oidc_issuer: cluster.serving.oidc_issuers.clone(),
        local: Some(Local {
            virtual_clock: true,
            exit,
            // A cluster that an older program made has none.
            recovery_key: Some(dir.recovery_key()).filter(|path| path.exists()),
            well_known_secret: SECRET_ACCESS_KEY.to_owned(),
            twin: cluster.serving.twin_of.clone().map(|of| of.conditions),
        }),
    }
}

fn credential(id: &str, secret: &str, account: &str) -> Credential {
    Credential {
        access_key_id: id.to_owned(),
        secret_access_key: Some(secret.to_owned()),
        account: account.to_owned(),
    }
}

fn member(node: &NodePlan) -> Member {
    Member {
        id: node.id,
        cluster: node.cluster().to_string(),
        api: node.api().to_string(),
    }
}

fn voter(region: &RegionPlan) -> Voter {
    Voter {
        name: region.name.to_string(),
        role: region.role,
        incarnation: region.incarnation.to_string(),
        verifying_key: region.verifying_key.clone(),
        nodes: region
            .nodes
            .iter()
            .map(|n| n.cluster().to_string())
            .collect(),
    }
}
