//! Who leads a Region after its leader was hurt. Watched from that moment on, so that the time
//! until then does not depend on when a step asks.

use kms_admin::operator::{NodeView, Operator};
use kms_types::{NodeId, Region};
use meridian_local::node_key::NodeKey;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

use crate::{context::Context, error::Error, succession::Succession};

/// Somebody who is frozen does not answer, and must not keep the others waiting.
const TIMEOUT: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(50);
/// An election is over by then. After that nobody is in a hurry to know.
const SOON: Duration = Duration::from_secs(10);
const LATER: Duration = Duration::from_secs(1);

impl Context<'_> {
    /// Watches from now on who leads `region` in the place of `old`.
    pub(super) fn succession(
        &self,
        region: &Region,
        old: Option<NodeId>,
    ) -> Result<Succession, Error> {
        let operator = self.environment.operator()?;
        let plan = self.plan_of(region)?;
        let others = plan.nodes.iter().filter(|node| {
            Some(node.id) != old && self.faults.is_well(&NodeKey::new(region, node.id))
        });
        let addresses: Vec<String> = others.map(|node| node.cluster().to_string()).collect();
        let mut watch = JoinSet::new();
        watch.spawn(async move {
            let begin = Instant::now();
            loop {
                if let Some(leader) = leader(&operator, &addresses).await {
                    return (leader, Instant::now());
                }
                let pause = if begin.elapsed() < SOON { POLL } else { LATER };
                tokio::time::sleep(pause).await;
            }
        });
        Ok(Succession(watch))
    }
}

async fn leader(operator: &Operator, addresses: &[String]) -> Option<NodeId> {
    let asked = addresses
        .iter()
        .map(|address| tokio::time::timeout(TIMEOUT, operator.status(address)));
    let answers = futures::future::join_all(asked).await;
    let views = answers.into_iter().flatten().flatten();
    let leaders = views.filter(NodeView::is_leader);
    leaders.max_by_key(|view| view.term).map(|view| view.node)
}
