//! Makes the files of a local cluster (identities, ports, certificates, root keys, signing keys)
//! and removes them. Starts nothing.

use kms_admin::{first_keys::write_region_keys, node_file::Role};
use kms_os::{
    error::cannot_create,
    file::{private_dir, write_private},
    system::now,
};
use kms_pki::authority::{Authority, PkiError, loopback};
use kms_types::{DeploymentId, Entropy, Incarnation, NodeId, Region, Timestamp};
use std::{fs, path::PathBuf};
use zeroize::Zeroizing;

use crate::{
    error::{ClusterError, Error, SpecError, io_error},
    layout::{Came, Cluster, DataDir, NodePlan, RegionPlan, Serving, VERSION, this_machine},
    node_key::NodeKey,
    ports,
    spec::{ClusterSpec, MOST_NODES},
};

/// Makes the cluster in `dir`, which must be empty or absent. `cluster.json` comes last: without it
/// there is no cluster.
pub fn create(
    dir: &DataDir,
    spec: &ClusterSpec,
    entropy: &mut dyn Entropy,
) -> Result<Cluster, Error> {
    spec.check()?;
    if dir.cluster_file().exists() {
        return Err(ClusterError::HoldsCluster(dir.root().to_owned()).into());
    }
    // First, so that nothing is written for a cluster that cannot have its ports.
    let mut serving = Serving {
        marks_access_keys: true,
        ..Serving::default()
    };
    spec.services.apply(&mut serving)?;
    let emulator = serving.services.as_ref().and_then(|url| url.local_port());
    let ports = ports::choose_except(spec.port, spec.port_count(), emulator, entropy)?;
    private_dir(dir.root())?;
    refuse_foreign(dir)?;
    kms_os::file::ignore_dir_in_git(dir.root())?;
    let cluster = plan(dir, spec, serving, ports.into_iter(), entropy)?;
    certificates(dir, &cluster)?;
    let seed = Zeroizing::new(hex::encode(
        Zeroizing::new(entropy.array::<32>()).as_slice(),
    ));
    write_private(&dir.recovery_key(), seed.as_bytes())?;
    cluster.save(dir)?;
    Ok(cluster)
}

/// Names a command may have left there before the cluster was complete.
const OWN_LEFTOVERS: [&str; 3] = ["supervisor.lock", "supervisor.log", "supervisor.sock"];

fn refuse_foreign(dir: &DataDir) -> Result<(), Error> {
    let entries = fs::read_dir(dir.root()).map_err(io_error("read", dir.root()))?;
    let foreign = |name: std::ffi::OsString| !OWN_LEFTOVERS.iter().any(|own| name == *own);
    if entries.flatten().any(|entry| foreign(entry.file_name())) {
        return Err(ClusterError::NotACluster(dir.root().to_owned()).into());
    }
    Ok(())
}

fn plan(
    dir: &DataDir,
    spec: &ClusterSpec,
    serving: Serving,
    mut ports: impl Iterator<Item = u16>,
    entropy: &mut dyn Entropy,
) -> Result<Cluster, Error> {
    // The order of the block: the gateway, the Regions' endpoints, then the nodes. So whoever chose
    // the first port knows where to call.
    let mut next = || ports.next().ok_or(SpecError::NoFreePorts(1));
    let first = next()?;
    let data: Vec<_> = spec
        .regions
        .iter()
        .zip(spec.sizes())
        .map(|(region, nodes)| Ok((region, Role::Data, nodes, Some(next()?))))
        .collect::<Result<_, Error>>()?;
    let witness = spec.witness.iter().map(|r| (r, Role::Witness, 1, None));
    let mut regions = Vec::new();
    for (name, role, nodes, gateway) in data.into_iter().chain(witness) {
        let nodes = (1..=nodes).map(|id| {
            Ok(NodePlan {
                id,
                host: this_machine(),
                api: next()?,
                cluster: next()?,
            })
        });
        let nodes = nodes.collect::<Result<_, Error>>()?;
        let verifying_key = region_keys(dir, name, role, entropy)?;
        let incarnation = Incarnation::from_random(entropy.array());
        regions.push(RegionPlan {
            name: name.clone(),
            role,
            incarnation,
            verifying_key,
            came: Came::Founding,
            gateway,
            nodes,
        });
    }
    let deployment = DeploymentId::from_random(entropy.array());
    Ok(Cluster {
        version: VERSION,
        deployment,
        gateway: spec.gateway.unwrap_or(first),
        serving,
        regions,
    })
}

/// Where the nodes of a Region that comes in later are to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Places {
    /// The port that serves the Region alone; none for a witness.
    pub gateway: Option<u16>,
    /// Its nodes.
    pub nodes: Vec<NodePlan>,
}

impl Places {
    /// Any free ports for `nodes` nodes.
    pub fn free(role: Role, nodes: NodeId, entropy: &mut dyn Entropy) -> Result<Self, Error> {
        if nodes == 0 || nodes > MOST_NODES {
            return Err(SpecError::NodeCount.into());
        }
        let doors = if role == Role::Data { 1 } else { 0 };
        let count = doors + 2 * u16::try_from(nodes).unwrap_or(u16::MAX);
        let mut ports = ports::choose(None, count, entropy)?;
        let mut next = || ports.next().ok_or(SpecError::NoFreePorts(count));
        let gateway = if role == Role::Data {
            Some(next()?)
        } else {
            None
        };
        let nodes = (1..=nodes).map(|id| {
            Ok(NodePlan {
                id,
                host: this_machine(),
                api: next()?,
                cluster: next()?,
            })
        });
        Ok(Self {
            gateway,
            nodes: nodes.collect::<Result<_, Error>>()?,
        })
    }
}

/// Makes a Region that comes into a cluster later: a new history, with keys and certificates.
/// Nobody knows it yet.
pub fn newcomer(
    dir: &DataDir,
    name: &Region,
    role: Role,
    places: Places,
    entropy: &mut dyn Entropy,
) -> Result<RegionPlan, Error> {
    let verifying_key = region_keys(dir, name, role, entropy)?;
    let incarnation = Incarnation::from_random(entropy.array());
    for node in &places.nodes {
        certificate(dir, &NodeKey::new(name, node.id))?;
    }
    Ok(RegionPlan {
        name: name.clone(),
        role,
        incarnation,
        verifying_key,
        came: Came::Invited,
        gateway: places.gateway,
        nodes: places.nodes,
    })
}

/// A node that comes in later, on any free ports.
pub fn free_node(id: NodeId, entropy: &mut dyn Entropy) -> Result<NodePlan, Error> {
    let mut ports = ports::choose(None, 2, entropy)?;
    let mut next = || ports.next().ok_or(SpecError::NoFreePorts(2));
    Ok(NodePlan {
        id,
        host: this_machine(),
        api: next()?,
        cluster: next()?,
    })
}

/// Makes the directory and the certificate of a node that comes in later.
pub fn certificate(dir: &DataDir, node: &NodeKey) -> Result<(), Error> {
    private_dir(&dir.node(node))?;
    let failed = || cannot_create::<PkiError>(format!("the certificate of {node}"));
    let authority = Authority::load(&dir.pki()).map_err(failed())?;
    let issued = authority
        .issue_node(&node.region, node.id, now())
        .map_err(failed())?;
    Ok(issued.write(&dir.node(node), "node").map_err(failed())?)
}

/// Makes what the API ports speak TLS with; anew at every start, so that it never ends while a
/// cluster is kept.
pub fn api_certificate(dir: &DataDir, names: &[String]) -> Result<(), Error> {
    Ok(loopback::renew(&dir.pki(), names, now())
        .map_err(cannot_create("the certificate of the API"))?)
}

fn region_keys(
    dir: &DataDir,
    region: &Region,
    role: Role,
    entropy: &mut dyn Entropy,
) -> Result<String, Error> {
    private_dir(&dir.region(region))?;
    let root_key = dir.root_key(region);
    let root_key = (role == Role::Data).then_some(root_key.as_path());
    Ok(write_region_keys(
        &dir.signing_key(region),
        root_key,
        entropy,
    )?)
}

/// One authority for the deployment, a certificate for every node and one for the operator. The
/// authority's key stays, so that nodes can be added later.
fn certificates(dir: &DataDir, cluster: &Cluster) -> Result<(), Error> {
    private_dir(&dir.pki())?;
    cluster
        .nodes()
        .try_for_each(|(key, _)| private_dir(&dir.node(&key)))?;
    Ok(issue(dir, cluster, now()).map_err(cannot_create("the cluster's certificates"))?)
}

fn issue(dir: &DataDir, cluster: &Cluster, now: Timestamp) -> Result<(), PkiError> {
    let authority = Authority::generate(now)?;
    authority.write(&dir.pki())?;
    authority
        .issue_operator(now)?
        .write(&dir.pki(), "operator")?;
    cluster.nodes().try_for_each(|(key, _)| {
        authority
            .issue_node(&key.region, key.id, now)?
            .write(&dir.node(&key), "node")
    })
}

/// Removes what belongs to the cluster, and the directory if nothing else is in it. `cluster.json`
/// goes first, so that a half-wiped cluster is never taken for a whole one.
pub fn wipe(dir: &DataDir, cluster: &Cluster) -> Result<(), Error> {
    let known = dir.cluster_file();
    let socket = dir.socket(&cluster.deployment);
    fs::remove_file(&known).map_err(io_error("remove", &known))?;
    let trees = cluster.regions.iter().map(|r| dir.region(&r.name)).chain([
        dir.pki(),
        dir.aws(),
        dir.services(),
        dir.snapshot(),
        dir.ready_snapshot(),
        dir.unfinished_snapshot(),
    ]);
    for tree in trees.chain(unfinished(dir)).filter(|tree| tree.exists()) {
        fs::remove_dir_all(&tree).map_err(io_error("remove", &tree))?;
    }
    for file in [
        dir.lock_file(),
        dir.supervisor_log(),
        dir.emulator_log(),
        dir.drop_in_seed_hash(),
        dir.console_file(),
        dir.control_file(),
        dir.key_order(),
        dir.unfinished_reset(),
        dir.persistence_marker(),
        dir.root().join(kms_os::file::GITIGNORE),
        socket,
    ] {
        // Not every cluster has each of them: only one in the background has a log.
        let _ = fs::remove_file(file);
    }
    // Not ours if somebody keeps other files here.
    let _ = fs::remove_dir(dir.root());
    Ok(())
}

/// Regions that were made and never let in.
fn unfinished(dir: &DataDir) -> Vec<PathBuf> {
    dir.region_directories()
        .unwrap_or_default()
        .into_iter()
        .filter(|region| dir.prepared(region).exists())
        .map(|region| dir.region(&region))
        .collect()
}

#[cfg(test)]
mod tests;
