//! Keeps the [`RegionOutage`] records up to date as the steps run.

use futures::future::join_all;
use kms_types::Region;
use meridian_local::node_key::NodeKey;
use std::time::Duration;
use tokio::time::timeout;

use crate::{
    context::Context,
    error::Error,
    failover::{IdentityHome, RegionOutage},
    figures::keep_longest,
};

const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

impl Context<'_> {
    /// Opens and closes outages according to the faults in force.
    pub(super) fn track_region_outages(&mut self) {
        let cluster = self.environment.cluster();
        for plan in cluster.data_regions() {
            let mut outages = self.region_outages.iter_mut();
            let open = outages.find(|it| it.region == plan.name && it.to_ms.is_none());
            match (open, self.faults.unavailable_since(plan, &cluster)) {
                (Some(outage), None) => outage.to_ms = Some(self.observer.now_ms()),
                (None, Some(from_ms)) => {
                    let keys = self.keys.led_by(&plan.name);
                    self.region_outages.push(RegionOutage {
                        region: plan.name.clone(),
                        from_ms,
                        to_ms: None,
                        remaining_keys: keys.into_iter().map(|key| key.id).collect(),
                        failover: None,
                        identity_home: IdentityHome::Unknown,
                    });
                }
                (Some(_), Some(_)) | (None, None) => {}
            }
        }
        if let Some(collector) = &self.collector {
            let open = self.region_outages.iter().filter(|it| it.to_ms.is_none());
            let lost = open.map(|it| (it.region.clone(), it.from_ms)).collect();
            collector
                .evidence
                .lock()
                .set_lost(&lost, self.remaining(), self.observer.now_ms());
        }
    }

    pub(super) fn is_unavailable(&self, region: &Region) -> bool {
        let mut outages = self.region_outages.iter();
        outages.any(|it| it.region == *region && it.to_ms.is_none())
    }

    /// Notes where the step that began at `from_ms` has left the identity home.
    pub(super) async fn follow_identity_home(&mut self, from_ms: u64) -> Result<(), Error> {
        let cluster = self.environment.cluster();
        let failovers = self.region_outages.iter_mut().filter(|it| {
            it.failover.is_some()
                && it.lasts_until(from_ms)
                && it.identity_home != IdentityHome::Elsewhere
        });
        for outage in failovers {
            let operator = self.environment.operator()?;
            let is_available =
                |node: &NodeKey| node.region != outage.region && self.faults.is_well(node);
            let nodes = cluster.nodes().filter(|(node, _)| is_available(node));
            let addresses = Vec::from_iter(nodes.map(|(_, node)| node.cluster().to_string()));
            let queries = addresses
                .iter()
                .map(|it| timeout(STATUS_TIMEOUT, operator.status(it)));
            let views = join_all(queries).await.into_iter().flatten().flatten();
            let homes = Vec::from_iter(views.filter_map(|view| view.identity.home));
            // One node is enough, because the others learn of a new home later.
            if homes.iter().any(|home| home != outage.region.as_str()) {
                outage.identity_home = IdentityHome::Elsewhere;
            } else if homes.is_empty() {
                outage.identity_home = IdentityHome::Unknown;
            } else {
                outage.identity_home = IdentityHome::LeftBehind;
            }
        }
        Ok(())
    }

    /// Makes control RTO and the promotion time cover every key of each failover.
    pub(super) fn measure_failovers(&mut self, end_ms: u64) {
        let promotion = &mut self.findings.stretches.promotion;
        for outage in &self.region_outages {
            outage.extend_control_rto(&mut self.findings.disturbances, end_ms);
            if let Some(failover) = &outage.failover {
                keep_longest(promotion, failover.clone());
            }
        }
        if self
            .region_outages
            .iter()
            .any(RegionOutage::is_partial_failover)
        {
            *promotion = None;
        }
    }

    pub(super) fn judge_failovers(&mut self) {
        for outage in &self.region_outages {
            self.findings.checks.extend(outage.check());
            if let Some(warning) = outage.warning() {
                self.observer.event(format!("warning: {warning}"));
                self.findings.warnings.push(warning);
            }
        }
    }
}
