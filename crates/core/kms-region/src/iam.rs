//! CreateUser, PutRolePolicy and every other change of IAM: how its record reaches the other data
//! Regions (docs/adr/0013). They pull from the home, in the order of its changes.
//!
//! ```text
//!   home  ── hint(position), or the new changes if the other had all earlier ones ──►  other
//!   home  ◄── pull(position, copy under way), which also confirms that position ──  other
//!   home  ── changes after that position, or the next part of a whole copy ──►  other ──► its log
//! ```
//!
//! What is refused (a gap, another history, an older epoch, a forged copy) is refused by the state
//! machine; here only requests and responses are matched. A Region that becomes home says so by an
//! empty change in its epoch, so that nobody stays ahead of it on the history that ended with the
//! old home.

mod confirmations;
mod relay;
mod revocations;
mod server;

use kms_state::{
    Command, IdentityChange, IdentityCopy, IdentityEntry, IdentityProof, Level, Outcome, Position,
};
use kms_types::{Region, Timestamp};

use crate::{Message, context::Context, pending::Pending, pull::quiet_until};
use confirmations::Confirmations;
use relay::Relays;
use revocations::Revocations;
use server::IdentityServer;
pub(crate) use server::can_serve;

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
    relays: Relays,
    pub(crate) server: IdentityServer,
    pub(crate) confirmations: Confirmations,
    pub(crate) revocations: Revocations,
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
    /// `ahead` are the Regions whose newer records a promotion here waits for.
    pub(crate) fn run(&mut self, cx: &mut Context, ahead: &[Region]) {
        if let Some(home) = followed_home(cx).cloned() {
            if !self.proposed && cx.holds_material() {
                self.relays.run(cx, &home, ahead);
                self.pull(cx, &home);
            }
            return;
        }
        self.relays = Relays::default();
        let Some((_, epoch)) = cx.state.identity_home() else {
            return;
        };
        let made_in = cx.state.identity().position().epoch.as_ref();
        // The empty change that begins this home's own history (docs/adr/0013).
        if made_in.is_some_and(|of| of != epoch) && cx.now >= self.next_pull {
            let command = Command::ChangeIdentity(Box::<IdentityChange>::default());
            self.propose(cx, command);
        }
        self.server.announce(cx);
        self.confirmations.run(cx);
        self.revocations.run(cx);
    }

    /// When the next pull is due; none at the home, on a witness, and while an answer is in the own
    /// log.
    pub(crate) fn next_at(&self, cx: &Context) -> Option<Timestamp> {
        let pulls = followed_home(cx).is_some() && cx.holds_material() && !self.proposed;
        let relay = self.relays.next_at().unwrap_or(self.next_pull);
        pulls.then_some(self.next_pull.min(relay))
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
        if cx.now < self.next_pull {
            return;
        }
        self.next_pull = cx.now.plus_millis(cx.config.pull_ms);
        if std::mem::take(&mut self.has_news) || self.newest > *cx.state.identity().position() {
            self.fetching_until = self.next_pull;
        }
        send_pull(cx, home, cx.state.identity().incoming());
    }

    fn propose(&mut self, cx: &mut Context, command: Command) {
        if !self.proposed && cx.may_propose() {
            self.proposed = true;
            cx.propose(command, Pending::Identity);
        }
    }

    pub(crate) fn concluded(&mut self, cx: &Context, outcome: Option<&Outcome>) {
        self.proposed = false;
        self.relays.concluded(cx, outcome);
        let wait_ms = match outcome {
            Some(Outcome::Applied) => 0,
            // A refusal moves nothing: the next pull asks from the same position, a little later.
            _ => cx.config.resend_ms,
        };
        let behind = self.newest != *cx.state.identity().position();
        // The home waits for the next pull, which confirms the change (rule 20).
        let confirms = cx.state.identity_proof().is_some();
        // Its response may bring further changes, so a hint meanwhile must not start another pull.
        self.has_news |= confirms;
        if behind || confirms || wait_ms > 0 {
            self.next_pull = cx.now.plus_millis(wait_ms);
        }
    }

    pub(crate) fn on_hint(&mut self, cx: &Context, from: &Region, position: Position) {
        // An upgrade or a rekey changes no record, and yet calls for a new proof.
        let lacks_proof = signs_for(cx, from) && cx.state.identity_proof().is_none();
        let is_news = lacks_proof || position != *cx.state.identity().position();
        self.hear_position(cx, from, position, is_news);
    }

    /// Notes the home's position, and pulls at once if `needs_pull`.
    pub(crate) fn hear_position(
        &mut self,
        cx: &Context,
        from: &Region,
        position: Position,
        needs_pull: bool,
    ) {
        if followed_home(cx) == Some(from) {
            self.has_news |= needs_pull;
            self.next_pull = match needs_pull {
                true => cx.now.max(self.fetching_until),
                false => quiet_until(cx, self.next_pull),
            };
            self.newest = position;
        }
    }

    pub(crate) fn on_changes(
        &mut self,
        cx: &mut Context,
        from: &Region,
        entries: Vec<IdentityEntry>,
        newest: Position,
        proof: Option<Box<IdentityProof>>,
    ) {
        let is_valid = entries
            .iter()
            .all(|entry| is_in_known_epoch(cx, &entry.position));
        if followed_home(cx) != Some(from) || !is_valid {
            return;
        }
        self.end_fetch(cx);
        self.newest = newest;
        let own = cx.state.identity().position();
        if self.newest == *own {
            self.next_pull = quiet_until(cx, self.next_pull);
        }
        // An answer that came late has nothing new (C7).
        let has_changes = entries.last().is_some_and(|last| last.position > *own);
        let is_needed = |proof: &IdentityProof| {
            cx.state.identity_proof().is_none()
                && proof.describes(cx.state.identity())
                && cx.state.is_signed_by_home(proof)
        };
        match proof.filter(|_| signs_for(cx, from)) {
            Some(proof) if has_changes || is_needed(&proof) => {
                self.propose(cx, Command::FollowSignedIdentity { entries, proof });
            }
            None if has_changes => self.propose(cx, Command::FollowIdentity { entries }),
            _ => {}
        }
    }

    fn end_fetch(&mut self, cx: &Context) {
        self.fetching_until = cx.now;
        if self.has_news {
            self.next_pull = cx.now;
        }
    }

    pub(crate) fn on_part(&mut self, cx: &mut Context, from: &Region, copy: IdentityCopy) {
        // An unsigned part must not complete a copy that a relay has begun.
        if followed_home(cx) == Some(from)
            && !signs_for(cx, from)
            && is_in_known_epoch(cx, &copy.position)
        {
            self.end_fetch(cx);
            self.newest = self.newest.clone().max(copy.position.clone());
            self.propose(cx, Command::ReplaceIdentity(Box::new(copy)));
        }
    }

    pub(crate) fn on_signed_part(
        &mut self,
        cx: &mut Context,
        from: &Region,
        copy: Box<IdentityCopy>,
        proof: Box<IdentityProof>,
    ) {
        let Some(home) = followed_home(cx).filter(|_| signs_for(cx, from)) else {
            return;
        };
        if home == from {
            self.end_fetch(cx);
            // A part that does not fit would discard the unfinished copy.
            if copy.part != 0 && !is_next_part(cx, &copy) {
                return;
            }
        } else if self.proposed || !self.relays.accept(cx, from, &copy, &proof) {
            return;
        }
        self.newest = self.newest.clone().max(copy.position.clone());
        self.propose(cx, Command::ReplaceSignedIdentity { copy, proof });
    }
}

/// Tells everybody how far the records have come, and asks for the confirmations that are missing.
pub(crate) fn hint_if_home(cx: &mut Context) {
    if !cx.state.is_identity_home() {
        return;
    }
    for to in cx.others() {
        let position = cx.state.identity().position().clone();
        let message = match signs_for(cx, &to) && !confirmations::has_confirmed(cx, &to) {
            true => Message::ConfirmIdentities { position },
            false => Message::IdentityHint { position },
        };
        cx.send(&to, message);
    }
}

/// Returns `true` if this Region and `peer` are data Regions that exchange signed identities.
pub(crate) fn signs_for(cx: &Context, peer: &Region) -> bool {
    let level = cx.peers.get(peer).and_then(|peer| peer.level);
    cx.holds_material() && cx.is_data(peer) && level >= Some(Level::SIGNED_IDENTITIES)
}

/// No later home could replace records whose epoch a stolen home has invented.
fn is_in_known_epoch(cx: &Context, position: &Position) -> bool {
    position.epoch.as_ref() <= cx.state.identity_record().map(|it| &it.version.epoch)
}

fn is_next_part(cx: &Context, copy: &IdentityCopy) -> bool {
    cx.state.identity().incoming() == Some((copy.position.clone(), copy.part))
}

/// `copy` is the unfinished copy to continue, and its next part.
fn send_pull(cx: &mut Context, to: &Region, copy: Option<(Position, u32)>) {
    let position = cx.state.identity().position().clone();
    let message = match signs_for(cx, to) {
        true => Message::SignedIdentityPull {
            position,
            copy,
            confirms: confirmations::may_confirm(cx),
        },
        false => Message::IdentityPull { position, copy },
    };
    cx.send(to, message);
}

/// Goes by this Region's own committed record: what a former home says counts nothing (C6).
///
/// A promise of a higher epoch does not end the following. It may never be used, as that of a
/// restored former home, and the home's revocations must arrive meanwhile.
fn followed_home(cx: &Context) -> Option<&Region> {
    let record = cx.state.identity_record()?;
    Some(&record.primary).filter(|home| **home != cx.region)
}
