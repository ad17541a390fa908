//! Views without a round trip, under a serving lease (invariant B1). Why they are never stale is in
//! `kms-raft/src/leases.rs`.
//!
//! A lease comes with the confirmation of a read (read.rs), and calls renew it: a node that nobody
//! calls holds none, and holds up nothing.

use super::{Group, GroupParts, ReadError, View, rules};
use kms_raft::{Grantor, Leases};
use kms_transport::{ReadIndexAnswer, ReadIndexQuestion};
use kms_types::NodeId;
use std::time::Duration;

impl Group {
    /// A linearizable view for a call of the API. Unlike [`Group::read_view`] it does not show that
    /// a majority answers at this moment.
    pub async fn leased_view(&self) -> Result<View, ReadError> {
        match self.view_under_lease().await {
            Some(view) => Ok(view),
            // Boxed: every call would carry room for it.
            None => Box::pin(self.read_view()).await,
        }
    }

    async fn view_under_lease(&self) -> Option<View> {
        let leases = &self.core.leases;
        let read = leases.read(|| self.core.lease_time())?;
        if read.is_to_renew {
            self.reads.confirm_soon();
        }
        // An entry that is known here may wait for a lost holder, or never be committed; then the
        // leader is asked.
        let applied = self.applied_within(read.index, leases.length() / 4).await?;
        Leases::bind(&applied.membership).then(|| View::of(&applied))
    }
}

impl GroupParts {
    /// What leases are measured by.
    pub(super) fn lease_time(&self) -> Duration {
        rules::lease_time(&*self.clock)
    }

    /// Confirms a read of a node, which may be this one, if this one leads.
    pub(super) async fn confirm_for(
        &self,
        node: NodeId,
        question: ReadIndexQuestion,
    ) -> ReadIndexAnswer {
        if !self.wake().await {
            return match self.is_leader() {
                true => ReadIndexAnswer::Unconfirmed,
                false => ReadIndexAnswer::NotLeader(self.leader_id()),
            };
        }
        // Before the confirmation: no entry gets past the holder between the two. The leader itself
        // knows of all that is committed.
        let is_leased = question == ReadIndexQuestion::IndexAndLease
            && (node == self.node || self.leases.grant(node));
        match rules::confirm_leadership(self).await {
            ReadIndexAnswer::Index(index) if is_leased => ReadIndexAnswer::Leased(index),
            answer => answer,
        }
    }

    /// The read index of an answer to what was asked at `asked_at`. Keeps the lease that came with
    /// it.
    pub(super) fn take_answer(
        &self,
        answer: ReadIndexAnswer,
        grantor: Grantor,
        asked_at: Duration,
    ) -> Option<u64> {
        match answer {
            ReadIndexAnswer::Index(index) => Some(index),
            ReadIndexAnswer::Leased(index) => {
                let start = rules::lease_start(asked_at, self.lease_time());
                self.leases.hold(grantor, start, index);
                Some(index)
            }
            ReadIndexAnswer::NotLeader(_) | ReadIndexAnswer::Unconfirmed => None,
        }
    }
}
