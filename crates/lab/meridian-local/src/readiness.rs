//! Decides whether the wait for a cluster's nodes is over.

use std::time::{Duration, Instant};

use crate::{
    error::{ClusterError, Error},
    layout::DataDir,
    node_key::NodeKey,
    process::last_words,
    report::{ProcessState, Report},
};

const TAIL_LINES: usize = 20;

/// Whether waiting is over: all serve, one has died, or the time is up.
pub fn readiness(
    dir: &DataDir,
    report: &Report,
    until: Instant,
    wait: Duration,
) -> Option<Result<(), Error>> {
    if report.serves() {
        return Some(Ok(()));
    }
    let died = report
        .nodes()
        .find_map(|(region, node)| match &node.process {
            ProcessState::Exited { how } => {
                Some((NodeKey::new(&region.name, node.id), how.clone()))
            }
            _ => None,
        });
    // Nobody starts it again: waiting longer would only hide why.
    if let Some((key, exit)) = died {
        let log = dir.node_log(&key);
        let tail = last_words(&log, TAIL_LINES);
        let failed = ClusterError::NodeFailed {
            region: key.region,
            id: key.id,
            exit,
            log,
            tail,
        };
        return Some(Err(failed.into()));
    }
    let waiting = report
        .nodes()
        .filter(|(_, node)| !node.ready)
        .map(|(region, node)| format!("{}/{}", region.name, node.id));
    let nodes = || waiting.collect::<Vec<_>>().join(", ");
    (Instant::now() >= until).then(|| {
        let late = ClusterError::NotServing {
            seconds: wait.as_secs(),
            nodes: nodes(),
            dir: dir.root().to_owned(),
        };
        Err(late.into())
    })
}
