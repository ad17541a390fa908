//! Sends identity records to other Regions: the home its changes, and any Region a whole copy that
//! the home has signed (rule 19).

use kms_state::{IdentityCopy, IdentityEntry, IdentityProof, Position, iam::Stored};
use kms_types::Region;
use std::{collections::BTreeMap, sync::Arc};

use super::signs_for;
use crate::{MAX_ITEMS, Message, context::Context, message::batches};

#[derive(Debug, Clone, Default)]
pub(crate) struct IdentityServer {
    /// The position that the others were sent last.
    announced: Position,
    /// The Regions whose last pull found nothing new. They get the next change without a hint and a
    /// pull, which saves its caller a round trip.
    up_to_date: BTreeMap<Region, Position>,
    /// By the Region that takes it.
    copies: BTreeMap<Region, WholeCopy>,
    /// The home's own newest proof, because a digest visits every record.
    proof: Option<IdentityProof>,
}

/// The records as they were when a whole copy was begun.
#[derive(Debug, Clone)]
struct WholeCopy {
    proof: IdentityProof,
    /// At least one: an empty copy has a part as well, which says that it is complete.
    parts: Vec<Vec<Arc<Stored>>>,
}

impl IdentityServer {
    /// As the home: tells the others of new changes.
    pub(super) fn announce(&mut self, cx: &mut Context) {
        let position = cx.state.identity().position().clone();
        if position == self.announced {
            return;
        }
        for to in cx.others() {
            let known = self.up_to_date.remove(&to).filter(|_| signs_for(cx, &to));
            match known.and_then(|known| changes_after(cx, &known)) {
                Some(entries) => self.send_changes(cx, &to, entries),
                None => {
                    let position = position.clone();
                    cx.send(&to, Message::IdentityHint { position });
                }
            }
        }
        self.announced = position;
    }

    pub(crate) fn on_pull(
        &mut self,
        cx: &mut Context,
        from: &Region,
        position: &Position,
        copy: Option<(Position, u32)>,
    ) {
        let is_home = serves_as_home(cx, from);
        let is_relay = can_serve(cx, from) && position < cx.state.identity().position();
        if !is_home && !is_relay {
            self.copies.remove(from);
            return;
        }
        let begun = self.copies.get(from).map(|copy| &copy.proof.position);
        // A copy goes on only from the state that it was begun with: its parts count together.
        if let Some((_, part)) = copy.filter(|(of, _)| Some(of) == begun) {
            return self.send_part(cx, from, part);
        }
        // The proof covers the records, but not the changes that led to them.
        if let Some(entries) = changes_after(cx, position).filter(|_| is_home) {
            self.copies.remove(from);
            match entries.is_empty() {
                true => self.up_to_date.insert(from.clone(), position.clone()),
                false => self.up_to_date.remove(from),
            };
            return self.send_changes(cx, from, entries);
        }
        let proof = match cx.state.identity_proof().filter(|_| !is_home) {
            Some(proof) => proof.clone(),
            None => self.own_proof(cx),
        };
        let mut parts = batches(cx.state.identity().all().cloned());
        if parts.is_empty() {
            parts.push(Vec::new());
        }
        self.copies.insert(from.clone(), WholeCopy { proof, parts });
        self.send_part(cx, from, 0);
    }

    fn own_proof(&mut self, cx: &Context) -> IdentityProof {
        let identity = cx.state.identity();
        self.proof
            .take_if(|proof| proof.position != *identity.position());
        let proof = self
            .proof
            .get_or_insert_with(|| IdentityProof::unsigned(identity));
        proof.clone()
    }

    fn send_changes(&mut self, cx: &mut Context, to: &Region, entries: Vec<IdentityEntry>) {
        let message = match signs_for(cx, to) {
            true => Message::SignedIdentityChanges {
                entries,
                proof: Box::new(self.own_proof(cx)),
            },
            false => Message::IdentityChanges {
                entries,
                newest: cx.state.identity().position().clone(),
            },
        };
        cx.send(to, message);
    }

    fn send_part(&mut self, cx: &mut Context, to: &Region, part: u32) {
        let whole = self.copies.get(to);
        match whole.and_then(|whole| Some((whole.part(part)?, &whole.proof))) {
            Some((copy, proof)) if signs_for(cx, to) => {
                let copy = Box::new(copy);
                let proof = Box::new(proof.clone());
                cx.send(to, Message::SignedIdentityPart { copy, proof });
            }
            Some((copy, _)) => cx.send(to, Message::IdentityPart { copy }),
            // There is no such part: the next pull begins another copy.
            None => drop(self.copies.remove(to)),
        }
    }
}

impl WholeCopy {
    fn part(&self, part: u32) -> Option<IdentityCopy> {
        let records = self.parts.get(usize::try_from(part).ok()?)?;
        Some(IdentityCopy {
            position: self.proof.position.clone(),
            part,
            parts: u32::try_from(self.parts.len()).unwrap_or(u32::MAX),
            records: records.iter().map(|stored| (**stored).clone()).collect(),
        })
    }
}

/// Returns `true` if this Region can give `to` its records with a proof.
pub(crate) fn can_serve(cx: &Context, to: &Region) -> bool {
    signs_for(cx, to) && (serves_as_home(cx, to) || cx.state.identity_proof().is_some())
}

/// A home that has promised a higher epoch makes no more changes, and serves only the candidate.
fn serves_as_home(cx: &Context, to: &Region) -> bool {
    let record = cx.state.identity_record();
    let own = record.filter(|record| record.primary == cx.region);
    let promised = own.and_then(|record| cx.register(&record.key)?.promised.as_ref());
    let is_candidate = promised.is_some_and(|epoch| epoch.region == *to);
    cx.is_data(to) && (cx.state.is_identity_home() || is_candidate)
}

/// One message full of what follows; none when only a whole copy helps.
fn changes_after(cx: &Context, position: &Position) -> Option<Vec<IdentityEntry>> {
    let entries = cx.state.identity().entries_after(position)?;
    let few = entries
        .take(MAX_ITEMS)
        .map(|entry| IdentityEntry::clone(entry));
    Some(batches(few).into_iter().next().unwrap_or_default())
}
