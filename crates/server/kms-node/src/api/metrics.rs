//! The `/metrics` page, to which each service writes its own metrics.

use std::sync::Arc;

use super::{service::Service, unidentified};
use crate::{
    audit::{countersigned::Covered, scrub::AuditScrub},
    backup::{self, BackupPlan},
    host::space::Space,
    keys::{
        certificates::Certificates, domain_keys, restricted_keys::RestrictedKeys,
        root_tokens::RootTokens,
    },
    region::metrics::RegionMetrics,
    telemetry::{alarm_count::AlarmCount, metrics::Page},
};

/// The sources of metrics that the API does not use otherwise.
pub(crate) struct Metrics {
    pub(crate) region: RegionMetrics,
    pub(crate) alarms: Arc<AlarmCount>,
    pub(crate) audit_scrub: Arc<AuditScrub>,
    pub(crate) space: Arc<Space>,
    pub(crate) covered: Arc<Covered>,
    pub(crate) root_tokens: Arc<RootTokens>,
    pub(crate) certificates: Arc<Certificates>,
    pub(crate) backups: Option<Arc<BackupPlan>>,
    pub(crate) needs_manual_backups: bool,
}

impl Metrics {
    pub(super) fn page(&self, api: &Service) -> String {
        let mut page = Page::default();
        let group = &self.region.group;
        let state = group.applied().state.clone();
        self.region.write_metrics(&mut page, &state);
        self.alarms.write_metrics(&mut page);
        self.space.write_metrics(&mut page);
        self.root_tokens.write_metrics(&mut page);
        self.certificates.write_metrics(&mut page);
        domain_keys::write_metrics(&mut page, &state);
        RestrictedKeys::of(group).write_metrics(&mut page);
        let is_manual_overdue = (self.needs_manual_backups && group.is_leader())
            .then(|| backup::manual::alarm(&state, group.record_time()).is_some());
        let watch = self.backups.as_ref().map(|plan| &plan.watch);
        backup::write_metrics(&mut page, watch, is_manual_overdue);
        self.audit_scrub.write_metrics(&mut page);
        self.covered.write_metrics(&mut page);
        api.calls.write_metrics(&mut page);
        unidentified::write_metrics(&mut page, &api.unidentified.tallies());
        if let Some(traces) = &api.traces {
            traces.write_metrics(&mut page);
        }
        page.text
    }
}
