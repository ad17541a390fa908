//! The shape of a local cluster: what it consists of, and where its files are. Creates nothing; see
//! `generate`.

use kms_admin::node_file::{OidcIssuer, Role};
use kms_os::error::{FileError, damaged};
use kms_types::{DeploymentId, Incarnation, NodeId, Region};
use serde::{Deserialize, Serialize};
use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
};

use crate::{
    EmulatorUrl,
    error::{ClusterError, Error, io_error},
    node_key::NodeKey,
};

/// The version of `cluster.json` that this program writes.
pub const VERSION: u32 = 1;
/// The start of `restore`'s warning for a node that [`DataDir::of_node_config`] recognizes.
pub const RESTORE_WARNING: &str = "warning: this node belongs to the local cluster";

/// A local cluster, as remembered in `cluster.json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// The version of this file.
    pub version: u32,
    /// The deployment that all Regions belong to.
    pub deployment: DeploymentId,
    /// The port that serves all Regions.
    pub gateway: u16,
    /// How clients reach it, where that is not the usual way.
    #[serde(default)]
    pub serving: Serving,
    /// The Regions, in the order they were named; the first is the default of `env`.
    pub regions: Vec<RegionPlan>,
}

/// How clients reach a cluster, and whom it believes, beyond what every local cluster has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Serving {
    /// Where the gateway listens; on the loopback address without it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<IpAddr>,
    /// Names and addresses that its certificate is for as well.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub names: Vec<String>,
    /// The identity providers whose tokens it takes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub oidc_issuers: Vec<OidcIssuer>,
    /// Whether a Region is added when a request first names it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adds_regions: bool,
    /// The emulator that serves the other AWS services.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<EmulatorUrl>,
    /// How the cluster uses that emulator.
    #[serde(flatten)]
    pub emulator: EmulatorPlan,
    /// The account of `--account`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub account: Option<kms_types::AccountId>,
    /// Whether every access key that it has ever issued has [`kms_types::LOCAL_KEY_MARK`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub marks_access_keys: bool,
    /// Whether `local emulate` runs it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub emulates: bool,
    /// `--drop-in-remote`. It is not stored, so that no later start opens the cluster unasked.
    #[serde(skip)]
    pub trusts_remote: bool,
    /// The account at AWS that it is the twin of.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub twin_of: Option<TwinOf>,
}

/// What `meridian twin up` has made a cluster for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TwinOf {
    /// The account.
    pub account: kms_types::AccountId,
    /// The condition keys that every call has there, such as `aws:PrincipalOrgID`.
    pub conditions: std::collections::BTreeMap<String, String>,
}

/// How a cluster uses its emulator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EmulatorPlan {
    /// The command of `--emulator`.
    #[serde(rename = "emulator", skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// Whether `--drop-in` applies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drop_in: bool,
    /// Whether `--strict` applies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub strict: bool,
    /// The emulator's default account under `--drop-in`, once it has been asked.
    #[serde(rename = "emulator_account", skip_serializing_if = "Option::is_none")]
    pub account: Option<kms_types::AccountId>,
    /// The cluster's owner runs the emulator and the front, as `meridian test` does.
    #[serde(skip)]
    pub is_run_by_owner: bool,
}

impl Serving {
    /// Returns the account of the access key `test`.
    pub fn first_account(&self) -> String {
        self.account
            .or(self.emulator.account)
            .unwrap_or(kms_types::AccountId::LOCAL)
            .to_string()
    }

    /// Returns whether it is a drop-in in front of an emulator, with which it is then reset.
    pub fn has_drop_in_front(&self) -> bool {
        self.emulator.drop_in && self.services.is_some()
    }

    /// Returns whether a Region is added when a request first names it, as emulators do.
    pub fn has_any_region(&self) -> bool {
        self.adds_regions || self.emulator.drop_in && !self.emulator.is_run_by_owner
    }

    /// Where the gateway listens.
    pub fn address(&self) -> IpAddr {
        self.listen.unwrap_or(Ipv4Addr::LOCALHOST.into())
    }

    /// What the certificate of the API is for, beside the usual names.
    pub fn certified(&self) -> Vec<String> {
        let address = self.listen.filter(|address| !address.is_unspecified());
        let address = address.map(|address| address.to_string());
        let others = self
            .names
            .iter()
            .filter(|name| Some(*name) != address.as_ref());
        others.cloned().chain(address.clone()).collect()
    }

    /// Whether other machines can reach it, containers of this one included.
    pub fn is_open(&self) -> bool {
        !self.address().is_loopback()
    }
}

/// One Region of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionPlan {
    /// Its name.
    pub name: Region,
    /// Data or witness.
    pub role: Role,
    /// The identity of its history.
    pub incarnation: Incarnation,
    /// The public half of its signing key, in hex.
    pub verifying_key: String,
    /// How it came to be one of the cluster's.
    #[serde(default)]
    pub came: Came,
    /// The port that serves this Region alone; none for a witness.
    pub gateway: Option<u16>,
    /// Its nodes.
    pub nodes: Vec<NodePlan>,
}

/// How a Region came to be one of a cluster's.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Came {
    /// It is there from the beginning, and its nodes' configuration lists the others that are.
    #[default]
    Founding,
    /// The others let it in, and its nodes have an invitation.
    Invited,
}

/// One node of a local cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodePlan {
    /// Its number in the Region, from 1.
    pub id: NodeId,
    /// Its machine.
    #[serde(default = "this_machine", skip_serializing_if = "IpAddr::is_loopback")]
    pub host: IpAddr,
    /// The port of its API.
    pub api: u16,
    /// The port for other nodes, Regions and operators.
    pub cluster: u16,
}

/// The loopback address.
pub fn this_machine() -> IpAddr {
    Ipv4Addr::LOCALHOST.into()
}

/// A port of this host's loopback address.
pub fn loopback(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

impl NodePlan {
    /// Returns the request that adds this node to its Region.
    pub fn add_request(&self) -> kms_admin::admin_messages::AddNodeRequest {
        kms_admin::admin_messages::AddNodeRequest {
            node: self.id,
            cluster: self.cluster().to_string(),
            api: self.api().to_string(),
        }
    }

    /// The address of its API.
    pub fn api(&self) -> SocketAddr {
        SocketAddr::new(self.host, self.api)
    }

    /// The address for other nodes, Regions and operators.
    pub fn cluster(&self) -> SocketAddr {
        SocketAddr::new(self.host, self.cluster)
    }
}

impl Cluster {
    /// The number of the account that it is the twin of, which is the access key id of its root.
    pub(crate) fn twin_account(&self) -> Option<String> {
        Some(self.serving.twin_of.as_ref()?.account.to_string())
    }

    /// The Region of this name.
    pub fn region(&self, name: &Region) -> Option<&RegionPlan> {
        self.regions.iter().find(|r| r.name == *name)
    }

    /// The same with `plan` in the place of the Region of its name, or at the end.
    #[must_use]
    pub fn with(&self, plan: RegionPlan) -> Self {
        let mut changed = self.clone();
        match changed
            .regions
            .iter_mut()
            .find(|region| region.name == plan.name)
        {
            Some(region) => *region = plan,
            None => changed.regions.push(plan),
        }
        changed
    }

    /// The same without one Region.
    #[must_use]
    pub fn without(&self, name: &Region) -> Self {
        let mut changed = self.clone();
        changed.regions.retain(|region| region.name != *name);
        changed
    }

    /// The Regions that hold material.
    pub fn data_regions(&self) -> impl Iterator<Item = &RegionPlan> {
        self.regions.iter().filter(|r| r.role == Role::Data)
    }

    /// Every node of every Region.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeKey, &NodePlan)> {
        self.regions.iter().flat_map(|region| {
            region
                .nodes
                .iter()
                .map(|node| (NodeKey::new(&region.name, node.id), node))
        })
    }

    /// The endpoint that serves all Regions.
    pub fn endpoint(&self) -> String {
        self.endpoint_at(self.gateway)
    }

    /// One of the gateway's ports, as this machine calls it.
    pub fn endpoint_at(&self, port: u16) -> String {
        format!("http://{}", SocketAddr::new(self.reached_at(), port))
    }

    /// Where this machine reaches the gateway.
    pub fn reached_at(&self) -> IpAddr {
        let address = self.serving.address();
        match address.is_unspecified() {
            true => Ipv4Addr::LOCALHOST.into(),
            false => address,
        }
    }

    /// The same over TLS, by a name: some clients take no address.
    pub fn https_endpoint(&self) -> String {
        match self.reached_at() {
            address if address.is_loopback() => format!("https://localhost:{}", self.gateway),
            address => format!("https://{}", SocketAddr::new(address, self.gateway)),
        }
    }

    /// Reads `cluster.json`, if there is one.
    pub fn load(dir: &DataDir) -> Result<Option<Self>, Error> {
        let path = dir.cluster_file();
        let text = match fs::read(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(io_error("read", &path)(error)),
        };
        // The version first, so that a later one is named as such rather than as damage.
        let found: VersionOnly = serde_json::from_slice(&text).map_err(damaged(&path))?;
        if found.version != VERSION {
            let found = found.version;
            let known = VERSION;
            return Err(FileError::UnknownVersion { path, found, known }.into());
        }
        Ok(serde_json::from_slice(&text)
            .map(Some)
            .map_err(damaged(&path))?)
    }

    /// Reads `cluster.json`, which must be there.
    pub fn open(dir: &DataDir) -> Result<Self, Error> {
        let none = || ClusterError::NoCluster(dir.root().to_owned());
        Ok(Self::load(dir)?.ok_or_else(none)?)
    }

    /// Replaces `cluster.json` atomically, because commands read it at any moment.
    pub fn save(&self, dir: &DataDir) -> Result<(), Error> {
        let path = dir.cluster_file();
        let text = serde_json::to_vec_pretty(self).map_err(damaged(&path))?;
        kms_os::file::write_output(&path, &text).map_err(io_error("write", &path))
    }
}

/// What every version of `cluster.json` has.
#[derive(Deserialize)]
struct VersionOnly {
    version: u32,
}

/// The directory of a local cluster.
#[derive(Debug, Clone)]
pub struct DataDir(PathBuf);

impl DataDir {
    /// The directory at `path`, made absolute: nodes run with another working directory in mind.
    pub fn new(path: &Path) -> Result<Self, Error> {
        std::path::absolute(path)
            .map(Self)
            .map_err(io_error("resolve", path))
    }

    /// Returns the cluster that rewrites the node configuration at `path` at every `up`, if any.
    pub fn of_node_config(path: &Path) -> Option<Self> {
        let path = path.canonicalize().ok()?;
        let dir = Self(path.ancestors().nth(3)?.to_owned());
        let is_listed = match Cluster::load(&dir) {
            Ok(cluster) => cluster?.nodes().any(|it| dir.node_config(&it.0) == path),
            // The file may also be another program's, so the layout decides.
            Err(_) => {
                let node_dir = path.parent()?.file_name()?.to_str()?;
                node_dir.starts_with("node-") && path.ends_with("meridian.toml")
            }
        };
        is_listed.then_some(dir)
    }

    /// The directory itself.
    pub fn root(&self) -> &Path {
        &self.0
    }

    /// What a person calls the cluster.
    pub fn name(&self) -> String {
        let name = self.0.file_name().unwrap_or(self.0.as_os_str());
        name.to_string_lossy().into_owned()
    }

    /// What the cluster consists of.
    pub fn cluster_file(&self) -> PathBuf {
        self.0.join("cluster.json")
    }

    /// Certificates that belong to no single node.
    pub fn pki(&self) -> PathBuf {
        self.0.join("pki")
    }

    /// The deployment's certificate authority.
    pub fn ca(&self) -> PathBuf {
        self.pki().join("ca.pem")
    }

    /// What opens the secrets of access keys when their home is lost; every node has it, as only
    /// those of a local cluster do (docs/adr/0033).
    pub fn recovery_key(&self) -> PathBuf {
        self.pki().join("recovery.key")
    }

    /// The credential that calls from other machines need.
    pub fn drawn_credential(&self) -> PathBuf {
        self.pki().join("credential.json")
    }

    /// The operator's certificate.
    pub fn operator_cert(&self) -> PathBuf {
        self.pki().join("operator.pem")
    }

    /// The operator's private key.
    pub fn operator_key(&self) -> PathBuf {
        self.pki().join("operator.key")
    }

    /// The authority of the API ports, for clients that are to trust it.
    pub fn api_ca(&self) -> PathBuf {
        self.pki().join("api-ca.pem")
    }

    /// The certificate of the API ports.
    pub fn api_cert(&self) -> PathBuf {
        self.pki().join("api.pem")
    }

    /// Its private key.
    pub fn api_key(&self) -> PathBuf {
        self.pki().join("api.key")
    }

    /// Where the console is, and what opens it.
    pub fn console_file(&self) -> PathBuf {
        self.0.join("console.json")
    }

    /// The address and the token of the control API.
    pub fn control_file(&self) -> PathBuf {
        self.0.join("control.json")
    }

    /// The copy that `local reset` returns to.
    pub fn snapshot(&self) -> PathBuf {
        self.0.join("snapshot")
    }

    /// The next snapshot, while it is written.
    pub fn unfinished_snapshot(&self) -> PathBuf {
        self.0.join("snapshot.partial")
    }

    /// The copy from the end of the hooks, if an emulator's own reset returns to an earlier one.
    pub fn ready_snapshot(&self) -> PathBuf {
        self.0.join("snapshot.ready")
    }

    /// Returns the Regions that have files here, whether or not the cluster has them.
    pub(crate) fn region_directories(&self) -> Result<Vec<Region>, Error> {
        let entries = fs::read_dir(&self.0)
            .map_err(io_error("read", &self.0))?
            .flatten();
        Ok(entries
            .filter_map(|it| it.file_name().to_str()?.parse().ok())
            .collect())
    }

    /// Names the snapshot to which a persistent cluster is being reset.
    pub fn unfinished_reset(&self) -> PathBuf {
        self.0.join("reset.partial")
    }

    /// Exists if `MERIDIAN_PERSIST` has created the cluster.
    pub fn persistence_marker(&self) -> PathBuf {
        self.0.join("persistent")
    }

    /// The ARNs of the keys of `local emulate`, in the order of their creation.
    pub fn key_order(&self) -> PathBuf {
        self.0.join("key-order")
    }

    /// The log of a supervisor in the background.
    pub fn supervisor_log(&self) -> PathBuf {
        self.0.join("supervisor.log")
    }

    /// Held for as long as a supervisor runs.
    pub fn lock_file(&self) -> PathBuf {
        self.0.join("supervisor.lock")
    }

    /// Where the supervisor of `deployment` listens. The path of a Unix socket is limited to about
    /// 100 bytes, and `TMPDIR` may be long, or another one in the shell that calls next.
    pub fn socket(&self, deployment: &DeploymentId) -> PathBuf {
        let near = self.0.join("supervisor.sock");
        // A container's volume may be on a file system that has no sockets.
        if near.as_os_str().len() <= 100 && !self.persistence_marker().exists() {
            near
        } else {
            Path::new("/tmp").join(format!("meridian-{deployment}.sock"))
        }
    }

    /// Identifies the seed that the snapshot of a drop-in was taken with.
    pub fn drop_in_seed_hash(&self) -> PathBuf {
        self.0.join("drop-in-seed.hash")
    }

    /// The output of the command of `--emulator`.
    pub fn emulator_log(&self) -> PathBuf {
        self.0.join("emulator.log")
    }

    /// The encrypted data keys of the emulator's resources.
    pub fn services(&self) -> PathBuf {
        self.0.join("services")
    }

    /// AWS configuration files.
    pub fn aws(&self) -> PathBuf {
        self.0.join("aws")
    }

    /// Everything of one Region.
    pub fn region(&self, region: &Region) -> PathBuf {
        self.0.join(region.as_str())
    }

    /// The root key of a data Region.
    pub fn root_key(&self, region: &Region) -> PathBuf {
        self.region(region).join("root.key")
    }

    /// The seed of a Region's signing key.
    pub fn signing_key(&self, region: &Region) -> PathBuf {
        self.region(region).join("signing.key")
    }

    /// The plan of a Region that was made and not let in yet.
    pub fn prepared(&self, region: &Region) -> PathBuf {
        self.region(region).join("prepared.json")
    }

    /// What an invited Region's nodes are started with.
    pub fn invitation(&self, region: &Region) -> PathBuf {
        self.region(region).join("invitation.json")
    }

    /// Everything of one node.
    pub fn node(&self, node: &NodeKey) -> PathBuf {
        self.region(&node.region).join(format!("node-{}", node.id))
    }

    /// A node's configuration.
    pub fn node_config(&self, node: &NodeKey) -> PathBuf {
        self.node(node).join("meridian.toml")
    }

    /// A node's log.
    pub fn node_log(&self, node: &NodeKey) -> PathBuf {
        self.node(node).join("log").join("node.log")
    }

    /// The process id of a running node.
    pub fn node_pid(&self, node: &NodeKey) -> PathBuf {
        self.node(node).join("node.pid")
    }
}
