//! Remembers a node that is being removed or replaced. Its Region forgets its addresses, and cannot
//! tell its number from a typing error.
//!
//! The operator directory may be read-only or absent, which must not stop a removal. Without the
//! journal, only the repetition of an interrupted job fails.

use kms_admin::{
    access::Access,
    admin_messages::{Member, NodeStatus},
};
use kms_types::{NodeId, Region};
use serde::{Deserialize, Serialize};

use crate::files::JournalFile;

pub(super) struct RemovalJournal {
    file: Option<JournalFile>,
    node: NodeId,
}

#[derive(Serialize, Deserialize)]
struct Addresses {
    /// A recovered Region has other nodes under the same numbers.
    incarnation: Option<String>,
    cluster: String,
    api: String,
}

impl RemovalJournal {
    pub(super) fn new(access: &Access, leader: &NodeStatus, node: NodeId) -> Self {
        // The name comes from a node, and becomes part of a path.
        let region = leader.region.parse::<Region>().ok();
        let dir = access.folder().or(access.local());
        let path = dir.zip(region);
        let path = path.map(|(dir, region)| dir.join(format!(".removing-{region}-node-{node}")));
        Self {
            file: path.map(JournalFile),
            node,
        }
    }

    /// Returns the member and records it, or else the one that an interrupted job has recorded.
    pub(super) fn member(&self, leader: &NodeStatus) -> Option<Member> {
        if let Some(member) = leader.members.iter().find(|it| it.node == self.node) {
            let addresses = Addresses {
                incarnation: leader.incarnation.clone(),
                cluster: member.cluster.clone(),
                api: member.api.clone(),
            };
            _ = self.file.as_ref().map(|file| file.write(&addresses));
            return Some(member.clone());
        }
        let known: Addresses = self.file.as_ref()?.read().ok()??;
        (known.incarnation == leader.incarnation).then(|| Member {
            node: self.node,
            cluster: known.cluster,
            api: known.api,
            ..Member::default()
        })
    }

    pub(super) fn finish(self) {
        _ = self.file.map(|file| file.remove());
    }
}
