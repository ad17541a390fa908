//! The state to which a running local cluster returns: every node runs, and only the faults from
//! before the drill remain. Unlike a list of the drill's steps, that covers a runbook's faults too.

use meridian_local::{
    control,
    error::{ClusterError, Error},
    fault::FaultRecord,
    fault_meter::FaultId,
    faults,
    layout::DataDir,
    node_key::NodeKey,
    report::ProcessState,
};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LocalUndo {
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    /// Faults end with their supervisor, and the next one reuses their ids.
    pub(crate) supervisor_pid: u32,
    last_earlier_fault: FaultId,
}

impl LocalUndo {
    pub(crate) async fn of(dir: &DataDir, supervisor_pid: u32) -> Result<Self, Error> {
        Ok(Self {
            name: dir.name(),
            data_dir: dir.root().to_owned(),
            supervisor_pid,
            last_earlier_fault: faults::list(dir).await?.last().map_or(0, |it| it.id),
        })
    }

    /// Returns the faults to heal, and the nodes to start or resume.
    pub(crate) async fn remaining(&self) -> Result<(Vec<FaultRecord>, Vec<NodeKey>), Error> {
        let dir = DataDir::new(&self.data_dir)?;
        let report = match control::report(&dir).await {
            Ok(report) if report.pid == self.supervisor_pid => report,
            Ok(_)
            | Err(Error::Cluster(ClusterError::NotRunning(_) | ClusterError::NoCluster(_))) => {
                return Ok(Default::default());
            }
            Err(error) => return Err(error),
        };
        let mut faults = faults::list(&dir).await?;
        faults.retain(|it| it.active && it.id > self.last_earlier_fault);
        let down = report.nodes().filter(|(_, node)| {
            matches!(node.process, ProcessState::Killed | ProcessState::Paused)
        });
        let down = down.map(|(region, node)| NodeKey::new(&region.name, node.id));
        Ok((faults, down.collect()))
    }
}
