//! Refuses to start a node in another mode than that of its Region's data.

use kms_engine::group::Group;

use super::NodeError;
use crate::{config::NodeConfig, host::data_dir};

pub(super) async fn check(config: &NodeConfig, group: &Group) -> Result<(), NodeError> {
    // An empty node may still change its mode. The founder or the leader checks it when it joins.
    if group.applied().state.is_bootstrapped() || group.positions().own().last.is_some() {
        let (_, recorded) = data_dir::node_of(&config.data_dir)?;
        config.mode().check_data(recorded)?;
        // The data of an earlier release has no mode, but the nodes that were upgraded first do.
        // Silent ones cannot be waited for: a Region must start with a minority of them down.
        if recorded.is_none()
            && let Some((node, mode)) = group.node_in_other_mode(config.initial_members()).await
        {
            return Err(NodeError::MemberMode { node, mode });
        }
    }
    // The nodes of `meridian local` have a supervisor, and their users expect test mode.
    if config
        .local
        .as_ref()
        .is_some_and(|local| local.exit.is_none())
    {
        tracing::warn!("[local] puts this node in test mode: do not use it for real keys");
    }
    Ok(())
}
