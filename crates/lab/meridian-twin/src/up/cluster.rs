//! A local cluster with the Regions of an account, marked as its twin before its first start.

use clap::Args;
use kms_failover::account::Account;
use kms_types::{NodeId, Region};
use meridian_local::{
    layout::{DataDir, TwinOf},
    running,
    spec::ClusterSpec,
};
use std::process::Stdio;
use tokio::process::Command;

use crate::Error;

const WITNESS: &str = "twin-witness-1";

#[derive(Debug, Args)]
pub(crate) struct Shape {
    /// Nodes in each Region.
    #[arg(long, default_value_t = 1)]
    nodes: NodeId,
    /// The port that serves all Regions [default: a free one].
    #[arg(long, value_name = "PORT")]
    gateway_port: Option<u16>,
}

/// Returns its endpoint once every Region serves.
pub(super) async fn start(
    account: &Account,
    regions: &[Region],
    dir: &DataDir,
    shape: &Shape,
) -> Result<String, Error> {
    if dir.cluster_file().exists() {
        return Err(Error::ClusterExists(dir.root().to_owned()));
    }
    let spec = ClusterSpec {
        regions: regions.to_vec(),
        // Of two Regions neither is a majority, and no drill could promote one.
        witness: WITNESS.parse().ok().filter(|_| regions.len() == 2),
        nodes: vec![shape.nodes],
        port: None,
        gateway: shape.gateway_port,
        services: Default::default(),
    };
    let mut cluster = running::prepare(dir, &spec)?;
    cluster.serving.twin_of = Some(TwinOf {
        account: account.id,
        conditions: account.organization.conditions.clone(),
    });
    cluster.save(dir)?;
    kms_os::say_err!("starting a cluster in `{}`", dir.root().display());
    let program = meridian_runner::own_program()?;
    let mut up = Command::new(&program);
    up.args(["local", "up", "--detach", "--data-dir"])
        .arg(dir.root());
    let output = up
        .stdin(Stdio::null())
        .output()
        .await
        .map_err(Error::file(&program))?;
    if !output.status.success() {
        return Err(Error::NotStarted(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        ));
    }
    meridian_local::identities::everywhere(dir, &cluster, super::PATIENCE).await?;
    Ok(cluster.endpoint())
}
