//! A Region loses its disks, and goes on in its old place from what is left
//! (docs/adr/0035-backups.md): by the commands that an operator would type.

use kms_admin::{OperatorError, admin_messages as messages, backup, operator::Operator};
use kms_crypto::RecoveryKey;
use kms_os::{error::cannot_create, system::OsEntropy};
use kms_procedures::{Remainder, membership::Membership};
use kms_types::{Entropy, Incarnation, Region};
use meridian_runner::own_program;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};
use tokio::process::Command;
use zeroize::Zeroizing;

use super::{Admission, ended, invite, takes_part};
use crate::{
    control,
    error::{Error, RegionError, RequestError, io_error},
    layout::{Came, Cluster, DataDir, RESTORE_WARNING, RegionPlan},
    node_config::{self, Exits},
    node_key::NodeKey,
    operator::{self, LocalOperator},
    protocol::Request,
};

/// Takes a backup of a Region that runs; the cluster's recovery key opens it.
pub async fn back_up(dir: &DataDir, region: &Region, to: &Path) -> Result<(), Error> {
    let path = dir.recovery_key();
    let text = fs::read_to_string(&path).map_err(io_error("read", &path))?;
    let mut seed = Zeroizing::new([0; 32]);
    let what = "the recipient of a backup";
    hex::decode_to_slice(text.trim(), seed.as_mut_slice()).map_err(cannot_create(what))?;
    let key = RecoveryKey::from_seed(&seed).map_err(cannot_create(what))?;
    let request = messages::BackupRequest {
        recipients: vec![key.public().bytes().to_vec()],
        earlier_positions: Vec::new(),
    };
    let cluster = Cluster::open(dir)?;
    let plan = cluster.region(region);
    let plan = plan.ok_or_else(|| RequestError::NoRegion(region.clone()))?;
    let mut leader = Operator::of_cluster(dir)?.connect_leader(plan).await?;
    let parts = leader.backup(request).await;
    let (file, _) = backup::receive(parts.map_err(OperatorError::Refused)?, to, |_| {}).await?;
    file.replace().map_err(io_error("write", to))?;
    Ok(())
}

/// What a Region goes on from.
#[derive(Debug, Clone)]
pub enum Source {
    /// A backup; everything else is gone.
    Backup(PathBuf),
    /// The data directory of a node that is left, and the root key.
    Disk(PathBuf),
}

/// Kills a Region's nodes and deletes what they had, with the Region's root key. The others are not
/// told: it is lost, and not removed.
pub async fn lose_disks(dir: &DataDir, region: &Region) -> Result<RegionPlan, Error> {
    let plan = end(dir, region).await?;
    for node in &plan.nodes {
        remove_data(dir, &NodeKey::new(region, node.id))?;
    }
    let root_key = dir.root_key(region);
    fs::remove_file(&root_key).map_err(io_error("remove", &root_key))?;
    Ok(plan)
}

/// The same, but for the disk of the last node, which is put aside, and the root key.
pub async fn lose_majority(dir: &DataDir, region: &Region) -> Result<(RegionPlan, PathBuf), Error> {
    let plan = end(dir, region).await?;
    let none = || RequestError::NoRegion(region.clone());
    let (left, lost) = plan.nodes.split_last().ok_or_else(none)?;
    for node in lost {
        remove_data(dir, &NodeKey::new(region, node.id))?;
    }
    let home = dir.node(&NodeKey::new(region, left.id));
    let aside = home.join("data.old");
    // A drill may lose the same Region again.
    if aside.exists() {
        fs::remove_dir_all(&aside).map_err(io_error("remove", &aside))?;
    }
    fs::rename(home.join("data"), &aside).map_err(io_error("move", &aside))?;
    Ok((plan.clone(), aside))
}

async fn end(dir: &DataDir, region: &Region) -> Result<RegionPlan, Error> {
    let plan = Cluster::open(dir)?.region(region).cloned();
    let plan = plan.ok_or_else(|| RequestError::NoRegion(region.clone()))?;
    let request = Request::DropRegion {
        region: region.clone(),
    };
    control::request(dir, &request).await?;
    let nodes = plan.nodes.iter().map(|node| NodeKey::new(region, node.id));
    ended(dir, &nodes.collect::<Vec<_>>()).await?;
    Ok(plan)
}

fn remove_data(dir: &DataDir, node: &NodeKey) -> Result<(), Error> {
    let data = dir.node(node).join("data");
    fs::remove_dir_all(&data).map_err(io_error("remove", &data))
}

/// The others agree that the Region goes on, its first node is restored, and its
/// other nodes join that one.
pub async fn restore(
    dir: &DataDir,
    lost: RegionPlan,
    source: &Source,
    wait: Duration,
) -> Result<RegionPlan, Error> {
    let until = Instant::now() + wait;
    let nodes = lost.nodes.clone();
    let alone = restore_first(dir, lost, source, until).await?;
    let plan = RegionPlan {
        nodes,
        ..alone.clone()
    };
    control::request(dir, &Request::SetRegion { plan: plan.clone() }).await?;
    let access = operator::access(dir, &[alone])?;
    for node in plan.nodes.iter().skip(1) {
        let added = Membership::new(&access, None).add(node.add_request(), true);
        Remainder::conclude(&added.await?.remainders)?;
    }
    takes_part(dir, &plan, until).await?;
    Ok(plan)
}

/// The same for the first node alone, which serves.
pub async fn restore_first(
    dir: &DataDir,
    lost: RegionPlan,
    source: &Source,
    until: Instant,
) -> Result<RegionPlan, Error> {
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let cluster = Cluster::open(dir)?;
    let is_alone = cluster
        .regions
        .iter()
        .all(|region| region.name == lost.name);
    let plan = RegionPlan {
        incarnation: Incarnation::from_random(entropy.array()),
        came: match is_alone {
            true => Came::Founding,
            false => Came::Invited,
        },
        ..lost
    };
    if !is_alone {
        // With the addresses of all its nodes: the others join soon.
        invite(dir, &cluster, &plan, Admission::Renewed, until).await?;
    }
    let alone = RegionPlan {
        nodes: plan.nodes.iter().take(1).cloned().collect(),
        ..plan
    };
    run_restore(dir, &cluster, &alone, source).await?;
    control::request(
        dir,
        &Request::SetRegion {
            plan: alone.clone(),
        },
    )
    .await?;
    takes_part(dir, &alone, until).await?;
    Ok(alone)
}

/// `meridian restore`, for the Region's only node in `alone`.
async fn run_restore(
    dir: &DataDir,
    cluster: &Cluster,
    alone: &RegionPlan,
    source: &Source,
) -> Result<(), Error> {
    let region = &alone.name;
    let keys = alone.nodes.iter().map(|node| NodeKey::new(region, node.id));
    let keys: Vec<NodeKey> = keys.collect();
    node_config::write_some(dir, &cluster.with(alone.clone()), &keys, &Exits::new())?;
    let node = keys
        .first()
        .ok_or_else(|| RequestError::NoRegion(region.clone()))?;
    let program = own_program()?;
    let mut command = Command::new(&program);
    command.arg("restore");
    match source {
        Source::Backup(path) => command.arg(path).arg("--key").arg(dir.recovery_key()),
        Source::Disk(path) => command.arg("--from-disk").arg(path),
    };
    let ran = command
        .arg("--config")
        .arg(dir.node_config(node))
        .args(["--confirm", region.as_str()])
        .stdin(Stdio::null())
        .output()
        .await;
    let ran = ran.map_err(io_error("run", &program))?;
    match ran.status.success() {
        true => Ok(()),
        false => Err(RegionError::NotRestored {
            region: region.clone(),
            why: why_not_restored(&String::from_utf8_lossy(&ran.stderr)),
        }
        .into()),
    }
}

/// The warning about local clusters does not apply here, because the caller updates `cluster.json`.
fn why_not_restored(stderr: &str) -> String {
    let lines = stderr.lines().filter(|it| !it.starts_with(RESTORE_WARNING));
    Vec::from_iter(lines).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_restore_keeps_every_other_warning() {
        let stderr = format!("{RESTORE_WARNING} `a`, which\nwarning: unsigned\nerror: damaged\n");
        assert_eq!(
            why_not_restored(&stderr),
            "warning: unsigned\nerror: damaged"
        );
    }
}
