//! Rule 22: the identity home fetches the lost changes of former homes, page by page. Its state
//! machine decides which of them it repeats.

use kms_state::{
    Command, Level, Outcome,
    iam::{IdentityPart, LostChange},
};
use kms_types::{Epoch, Region, Timestamp};
use std::collections::BTreeMap;

use crate::{MAX_ITEMS, Message, context::Context, message::batches, pending::Pending};

#[derive(Debug, Clone, Default)]
pub(crate) struct Revocations {
    /// The epoch of the home that the cursors belong to.
    epoch: Option<Epoch>,
    /// The last part of each former home that has been considered.
    cursors: BTreeMap<Region, IdentityPart>,
    next_ask: Timestamp,
    is_proposed: bool,
}

impl Revocations {
    /// As the home: asks every former home that responds.
    pub(super) fn run(&mut self, cx: &mut Context) {
        let Some(epoch) = followed_epoch(cx) else {
            return;
        };
        if self.epoch.replace(epoch.clone()).as_ref() != Some(&epoch) {
            self.cursors.clear();
        }
        if self.is_proposed || cx.now < self.next_ask {
            return;
        }
        for from in Vec::from_iter(cx.state.former_homes().cloned()) {
            let after = self.cursors.get(&from).cloned();
            let level = cx.peers.get(&from).and_then(|peer| peer.level);
            if from == cx.region {
                let changes = next_page(cx, after.as_ref());
                self.on_changes(cx, from, &epoch, after, changes);
            } else if cx.is_heard(&from) && level >= Some(Level::REPEATED_REVOCATIONS) {
                self.next_ask = cx.now.plus_millis(cx.config.resend_ms);
                cx.send(&from, Message::AskLostChanges { after });
            }
        }
    }

    /// As a former home. Its lost changes are known only once it has the asker's records.
    pub(crate) fn on_ask(&mut self, cx: &mut Context, from: &Region, after: Option<IdentityPart>) {
        let Some(epoch) = followed_epoch(cx).filter(|epoch| epoch.region == *from) else {
            return;
        };
        let changes = next_page(cx, after.as_ref());
        if changes.is_empty() && cx.state.former_homes().any(|it| *it == cx.region) {
            // A later home might not see the conflict for which this one has declined a change.
            self.propose(cx, cx.region.clone(), changes);
        } else {
            let reply = Message::LostChanges {
                epoch,
                after,
                changes,
            };
            cx.send(from, reply);
        }
    }

    pub(crate) fn on_changes(
        &mut self,
        cx: &mut Context,
        from: Region,
        epoch: &Epoch,
        after: Option<IdentityPart>,
        changes: Vec<LostChange>,
    ) {
        let is_awaited = cx.state.is_identity_home()
            && followed_epoch(cx).as_ref() == Some(epoch)
            && cx.state.former_homes().any(|it| *it == from)
            && self.cursors.get(&from) == after.as_ref();
        if is_awaited {
            self.propose(cx, from, changes);
        }
    }

    pub(crate) fn concluded(
        &mut self,
        cx: &Context,
        from: Region,
        last: Option<IdentityPart>,
        outcome: Option<&Outcome>,
    ) {
        self.is_proposed = false;
        if outcome != Some(&Outcome::Applied) {
            self.next_ask = cx.now.plus_millis(cx.config.resend_ms);
            return;
        }
        self.next_ask = cx.now;
        match last {
            Some(last) => self.cursors.insert(from, last),
            None => self.cursors.remove(&from),
        };
    }

    /// An empty page is the last.
    fn propose(&mut self, cx: &mut Context, from: Region, changes: Vec<LostChange>) {
        if self.is_proposed || !cx.may_propose() {
            return;
        }
        self.is_proposed = true;
        let pending = Pending::Revocations {
            from: from.clone(),
            last: changes.last().map(|change| change.part.clone()),
        };
        let command = match changes.is_empty() {
            true => Command::FinishRevocations { from },
            false => Command::RepeatRevocations { from, changes },
        };
        cx.propose(command, pending);
    }
}

/// Returns the epoch of the present home, if this Region's records have reached it.
fn followed_epoch(cx: &Context) -> Option<Epoch> {
    let epoch = &cx.state.identity_record()?.version.epoch;
    let reached = cx.state.identity().position().epoch.as_ref();
    reached.filter(|reached| *reached == epoch).cloned()
}

fn next_page(cx: &Context, after: Option<&IdentityPart>) -> Vec<LostChange> {
    let changes = cx.state.lost_changes_after(after).take(MAX_ITEMS).cloned();
    batches(changes).into_iter().next().unwrap_or_default()
}
