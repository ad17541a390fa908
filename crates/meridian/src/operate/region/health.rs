//! The report on a Region: one node's view, the verdict, and the state of its backups.

use kms_admin::{health::Observations, operator::NodeView};
use kms_types::{Availability, NodeId};
use serde::Serialize;

/// The view of one node, with what only the responses of all nodes together show.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    #[serde(flatten)]
    pub(super) view: NodeView,
    pub(super) availability: Availability,
    /// Members of the Region that did not respond to this command.
    pub(super) unreachable_nodes: Vec<NodeId>,
    #[serde(flatten)]
    missing: MissingRegions,
    backup_state: BackupState,
    /// Risks and things that could not be checked. Unlike alarms, they may be intended.
    pub(super) warnings: Vec<String>,
}

/// The Regions of the deployment for which there is no report.
#[derive(Debug, Clone, Serialize)]
pub(super) struct MissingRegions {
    /// None of their nodes responded to this command.
    pub(super) unreachable_regions: Vec<String>,
    /// The operator directory does not have their addresses.
    pub(super) unchecked_regions: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum BackupState {
    /// A backup has succeeded under the present leader.
    Succeeded,
    NoneSucceeded,
    NotConfigured,
    /// A witness holds no keys.
    NotApplicable,
    /// The node does not lead.
    Unknown,
}

impl Report {
    pub(super) fn new(mut view: NodeView, seen: &Observations, missing: MissingRegions) -> Self {
        let health = seen.judge(&view.region);
        let mut warnings = health.unchecked;
        let backup_state = BackupState::of(&view);
        warnings.extend(backup_state.warning(&view));
        if view.stopped_keys > 0 {
            let ids = view.stopped_key_ids.join(", ");
            warnings.push(format!("stopped keys ({}): {ids}", view.stopped_keys));
        }
        let unconfirmed = view.identity.unconfirmed.filter(|count| *count > 0);
        warnings.extend(unconfirmed.map(|count| {
            format!("unconfirmed IAM changes ({count}): a promotion could lose them until more Regions have them")
        }));
        if view.backups_configured == Some(true) {
            let without = seen
                .views_of(&view.region)
                .filter(|other| other.backups_configured == Some(false));
            warnings.extend(without.map(|NodeView { node, .. }| {
                format!("node {node} has no [backup] section: backups stop when it leads")
            }));
        }
        view.alarms = health.alarms;
        view.level_wait = seen.level_wait(&view.region).cloned();
        Self {
            view,
            availability: health.availability,
            unreachable_nodes: health.unreachable,
            missing,
            backup_state,
            warnings,
        }
    }
}

impl BackupState {
    fn of(view: &NodeView) -> Self {
        match view.backups_configured {
            _ if view.backup.is_some() => Self::Succeeded,
            _ if view.directory.is_some() && view.root_keys.is_empty() => Self::NotApplicable,
            Some(false) => Self::NotConfigured,
            Some(true) if view.is_leader() => Self::NoneSucceeded,
            Some(true) | None => Self::Unknown,
        }
    }

    fn warning(self, view: &NodeView) -> Option<String> {
        match self {
            Self::Succeeded | Self::NotApplicable => None,
            Self::NoneSucceeded => Some(format!(
                "no backup has succeeded since node {} became the leader; the first is in \
                 progress, unless an alarm says otherwise",
                view.node
            )),
            Self::NotConfigured => Some(
                "no scheduled backups are configured: add a [backup] section to the \
                 configuration of every node"
                    .to_owned(),
            ),
            Self::Unknown => Some("could not check whether any backup has succeeded".to_owned()),
        }
    }
}
