//! Finds what is absent from the status of a Region: nodes that do not respond, a leader, backups.

use kms_admin::operator::{MemberView, NodeView};
use kms_types::NodeId;
use serde::Serialize;

/// A leader hears a running node several times in this period, also in an idle Region.
const HEARD_WITHIN_MS: u64 = 5_000;

/// The view of one node, with what only the responses of all nodes together show.
#[derive(Debug, Serialize)]
pub(super) struct Report {
    #[serde(flatten)]
    pub(super) view: NodeView,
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
    /// The node does not lead, or its release does not report whether backups are configured.
    Unknown,
}

impl Report {
    /// `responses` has the view of every node that responded, in all Regions.
    pub(super) fn new(mut view: NodeView, responses: &[NodeView], missing: MissingRegions) -> Self {
        let peers = || responses.iter().filter(|other| other.region == view.region);
        let mut alarms = Vec::new();
        let mut warnings = Vec::new();
        let is_unreachable = |member: &&MemberView| peers().all(|other| other.node != member.node);
        let unreachable: Vec<&MemberView> = view.members.iter().filter(is_unreachable).collect();
        for member in &unreachable {
            let what = format!(
                "node {} at {} does not respond",
                member.node, member.cluster
            );
            match member.last_heard_ms {
                Some(ms) if ms < HEARD_WITHIN_MS => warnings.push(format!(
                    "{what} to this command and was not checked; the leader had contact with it \
                     {ms} ms ago"
                )),
                Some(ms) => alarms.push(format!("{what}; last contact {} s ago", ms / 1_000)),
                None => alarms.push(what),
            }
        }
        if !view.is_leader() {
            alarms.push("no node that responds is the leader of this Region".to_owned());
        }
        let backup_state = BackupState::of(&view);
        warnings.extend(backup_state.warning(&view));
        if view.backups_configured == Some(true) {
            let without = peers().filter(|other| other.backups_configured == Some(false));
            warnings.extend(without.map(|NodeView { node, .. }| {
                format!("node {node} has no [backup] section: backups stop when it leads")
            }));
        }
        let unreachable_nodes = unreachable.iter().map(|member| member.node).collect();
        view.alarms.extend(alarms);
        Self {
            view,
            unreachable_nodes,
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
                "no backup has succeeded since node {} became the leader; its log says why",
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
