//! CreateUser, PutRolePolicy and every other change of IAM: how its record reaches the other data
//! Regions (docs/adr/0013). They pull from the home, in the order of its changes.
//!
//! ```text
//!   home       ── hint(position) ──►  others
//!   home       ◄── pull(position, copy under way) ──  other
//!   home       ── changes after that position, or the next part of a whole copy ──►  other ──► its log
//! ```
//!
//! What is refused (a gap, another history, an older epoch) is refused by the state machine; here
//! only questions and answers are matched. A Region that becomes home says so by an empty change in
//! its epoch, so that nobody stays ahead of it on the history that ended with the old home.

use kms_state::{
    Command, Identity, IdentityChange, IdentityCopy, IdentityEntry, Outcome, Position, iam::Stored,
};
use kms_types::{Region, Timestamp};
use std::{collections::BTreeMap, sync::Arc};

use crate::{Message, context::Context, message::batches, pending::Pending, pull::quiet_until};

/// What the machine keeps about identity records; all of it is made anew by the next leader.
#[derive(Debug, Clone, Default)]
pub(crate) struct IdentitySync {
    next_pull: Timestamp,
    /// Until then a pull is fetching changes, which another pull would fetch again.
    fetching_until: Timestamp,
    /// The home has announced changes since the last pull.
    has_news: bool,
    /// A change is in the own log and its outcome is not known.
    proposed: bool,
    /// The home's newest position, as it said last.
    newest: Position,
    /// The position that the others were sent last.
    announced: Position,
    /// By the Region that takes it.
    copies: BTreeMap<Region, WholeCopy>,
}

/// The records as they were when a whole copy was begun.
#[derive(Debug, Clone)]
struct WholeCopy {
    position: Position,
    /// At least one: an empty copy has a part as well, which says that it is complete.
    parts: Vec<Vec<Arc<Stored>>>,
}

impl WholeCopy {
    fn of(identity: &Identity) -> Self {
        let mut parts = batches(identity.all().cloned());
        if parts.is_empty() {
            parts.push(Vec::new());
        }
        let position = identity.position().clone();
        Self { position, parts }
    }

    fn part(&self, part: u32) -> Option<IdentityCopy> {
        let records = self.parts.get(usize::try_from(part).ok()?)?;
        Some(IdentityCopy {
            position: self.position.clone(),
            part,
            parts: u32::try_from(self.parts.len()).unwrap_or(u32::MAX),
            records: records.iter().map(|stored| (**stored).clone()).collect(),
        })
    }
}

/// What operators see of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct IdentityStatus {
    /// The home, when one is known.
    pub home: Option<Region>,
    /// How many changes this Region has.
    pub sequence: u64,
    /// How many changes of the home are known to be missing here.
    pub lag: u64,
}

impl IdentitySync {
    pub(crate) fn run(&mut self, cx: &mut Context) {
        if let Some(home) = followed_home(cx).cloned() {
            return self.pull(cx, &home);
        }
        let Some((_, epoch)) = cx.state.identity_home() else {
            return;
        };
        let epoch = epoch.clone();
        let position = cx.state.identity().position().clone();
        let is_new = position.epoch.as_ref().is_some_and(|of| *of != epoch);
        // The empty change that begins this home's own history (docs/adr/0013).
        if is_new && cx.now >= self.next_pull {
            self.propose(
                cx,
                Command::ChangeIdentity(Box::<IdentityChange>::default()),
            );
        }
        if position != self.announced {
            self.announced = position;
            hint_if_home(cx);
        }
    }

    /// When the next pull is due; none at the home, on a witness, and while an answer is in the own
    /// log.
    pub(crate) fn next_at(&self, cx: &Context) -> Option<Timestamp> {
        let pulls = followed_home(cx).is_some() && cx.holds_material() && !self.proposed;
        pulls.then_some(self.next_pull)
    }

    pub(crate) fn status(&self, cx: &Context) -> IdentityStatus {
        let home = cx.state.identity_home().map(|(home, _)| home.clone());
        let sequence = cx.state.identity().position().sequence;
        // A witness stores no identities, so it lacks none.
        let known = if home.as_ref() == Some(&cx.region) || !cx.holds_material() {
            sequence
        } else {
            self.newest.sequence
        };
        IdentityStatus {
            home,
            sequence,
            lag: known.saturating_sub(sequence),
        }
    }

    fn pull(&mut self, cx: &mut Context, home: &Region) {
        if self.proposed || cx.now < self.next_pull || !cx.holds_material() {
            return;
        }
        self.next_pull = cx.now.plus_millis(cx.config.pull_ms);
        let identity = cx.state.identity();
        let position = identity.position().clone();
        if std::mem::take(&mut self.has_news) || self.newest > position {
            self.fetching_until = self.next_pull;
        }
        let copy = identity.incoming();
        cx.send(home, Message::IdentityPull { position, copy });
    }

    fn propose(&mut self, cx: &mut Context, command: Command) {
        if !self.proposed && cx.may_propose() {
            self.proposed = true;
            cx.propose(command, Pending::Identity);
        }
    }

    pub(crate) fn concluded(&mut self, cx: &Context, outcome: Option<&Outcome>) {
        self.proposed = false;
        let wait_ms = match outcome {
            Some(Outcome::Applied) => 0,
            // A refusal moves nothing: the next pull asks from the same position, a little later.
            _ => cx.config.resend_ms,
        };
        let behind = self.newest != *cx.state.identity().position();
        if behind || wait_ms > 0 {
            self.next_pull = cx.now.plus_millis(wait_ms);
        }
    }

    pub(crate) fn on_hint(&mut self, cx: &Context, from: &Region, position: Position) {
        if followed_home(cx) == Some(from) {
            let is_news = position != *cx.state.identity().position();
            self.has_news |= is_news;
            self.next_pull = match is_news {
                true => cx.now.max(self.fetching_until),
                false => quiet_until(cx, self.next_pull),
            };
            self.newest = position;
        }
    }

    pub(crate) fn on_pull(
        &mut self,
        cx: &mut Context,
        from: &Region,
        position: &Position,
        copy: Option<(Position, u32)>,
    ) {
        if !cx.state.is_identity_home() {
            return;
        }
        let begun = self.copies.get(from);
        let begun = begun.map(|copy| copy.position.clone());
        // A copy goes on only from the state that it was begun with: its parts count together.
        match copy.filter(|(of, _)| Some(of) == begun.as_ref()) {
            Some((_, part)) => self.send_part(cx, from, part),
            None => match changes_after(cx, position) {
                Some(entries) => {
                    self.copies.remove(from);
                    let newest = cx.state.identity().position().clone();
                    cx.send(from, Message::IdentityChanges { entries, newest });
                }
                None => {
                    let copy = WholeCopy::of(cx.state.identity());
                    self.copies.insert(from.clone(), copy);
                    self.send_part(cx, from, 0);
                }
            },
        }
    }

    fn send_part(&mut self, cx: &mut Context, to: &Region, part: u32) {
        match self.copies.get(to).and_then(|copy| copy.part(part)) {
            Some(copy) => cx.send(to, Message::IdentityPart { copy }),
            // There is no such part: the next pull begins another copy.
            None => drop(self.copies.remove(to)),
        }
    }

    pub(crate) fn on_changes(
        &mut self,
        cx: &mut Context,
        from: &Region,
        entries: Vec<IdentityEntry>,
        newest: Position,
    ) {
        if followed_home(cx) != Some(from) {
            return;
        }
        self.end_fetch(cx);
        self.newest = newest;
        let own = cx.state.identity().position();
        if self.newest == *own {
            self.next_pull = quiet_until(cx, self.next_pull);
        }
        // An answer that came late has nothing new (C7).
        if entries.last().is_some_and(|last| last.position > *own) {
            self.propose(cx, Command::FollowIdentity { entries });
        }
    }

    fn end_fetch(&mut self, cx: &Context) {
        self.fetching_until = cx.now;
        if self.has_news {
            self.next_pull = cx.now;
        }
    }

    pub(crate) fn on_part(&mut self, cx: &mut Context, from: &Region, copy: IdentityCopy) {
        if followed_home(cx) == Some(from) {
            self.end_fetch(cx);
            self.newest = self.newest.clone().max(copy.position.clone());
            self.propose(cx, Command::ReplaceIdentity(Box::new(copy)));
        }
    }
}

/// Tells everybody how far the records have come.
pub(crate) fn hint_if_home(cx: &mut Context) {
    if cx.state.is_identity_home() {
        for to in cx.others() {
            let position = cx.state.identity().position().clone();
            cx.send(&to, Message::IdentityHint { position });
        }
    }
}

/// One message full of what follows; none when only a whole copy helps.
fn changes_after(cx: &Context, position: &Position) -> Option<Vec<IdentityEntry>> {
    let entries = cx.state.identity().entries_after(position)?;
    let few = entries
        .take(crate::MAX_ITEMS)
        .map(|entry| IdentityEntry::clone(entry));
    Some(batches(few).into_iter().next().unwrap_or_default())
}

/// Goes by this Region's own committed record: what a former home says counts nothing (C6).
///
/// A promise of a higher epoch does not end the following. It may never be used, as that of a
/// restored former home, and the home's revocations must arrive meanwhile.
fn followed_home(cx: &Context) -> Option<&Region> {
    let record = cx.state.identity_record()?;
    Some(&record.primary).filter(|home| **home != cx.region)
}
