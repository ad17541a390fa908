//! Invariant K1: the signatures, records and orders by which this Region proves its messages.

use kms_crypto::SigningKey;
use kms_state::{ControlRecord, Endorsement, Evidence, State};
use kms_types::{KeyId, Region};
use std::collections::BTreeMap;

use super::{
    Attachments, Notary, drop_safe_promotion,
    endorse::{self, Digest, digest},
    proven::present,
};
use crate::Message;

/// Own signatures that are kept for the next peer.
const MOST_SIGNED: usize = 4_096;

/// Gathers attachments, each once.
struct Attaching<'a> {
    notary: &'a mut Notary,
    state: &'a State,
    signing: &'a SigningKey,
    evidence: BTreeMap<Digest, Evidence>,
    bases: BTreeMap<KeyId, ControlRecord>,
}

impl Notary {
    /// The proofs of a message of the machine.
    pub fn attach(
        &mut self,
        state: &State,
        signing: &SigningKey,
        message: &Message,
    ) -> Attachments {
        let orders = match message {
            Message::Prepare { epochs } => self.orders_for(state, epochs),
            Message::DirectoryPrepare { .. }
            | Message::DirectoryAccept { .. }
            | Message::DirectoryPromise { .. } => self.directory_orders(state),
            _ => Vec::new(),
        };
        let directories = self.attached_directories(state, signing, message);
        let mut attaching = Attaching {
            notary: self,
            state,
            signing,
            evidence: BTreeMap::new(),
            bases: BTreeMap::new(),
        };
        match message {
            // Who has an operator's word needs no record that names it.
            Message::Prepare { epochs } if orders.is_empty() => {
                epochs.iter().for_each(|(key, _)| attaching.base(key));
            }
            Message::Accept { records } => {
                for record in records {
                    attaching.own(record);
                    attaching.base(&record.key);
                }
            }
            Message::Accepted { answers } => {
                for answer in answers.iter().filter(|answer| answer.accepted) {
                    let register = state.register(&answer.key);
                    let accepted = register.and_then(|register| register.accepted.as_ref());
                    let accepted = accepted.filter(|record| record.version == answer.version);
                    accepted
                        .into_iter()
                        .for_each(|record| attaching.own(record));
                }
                attaching
                    .evidence
                    .values_mut()
                    .for_each(drop_safe_promotion);
            }
            Message::Prepare { .. } => {}
            _ => {
                for record in message.records() {
                    attaching.record(record);
                }
            }
        }
        let Attaching {
            evidence, bases, ..
        } = attaching;
        Attachments {
            evidence: evidence.into_values().collect(),
            bases: bases.into_values().collect(),
            orders,
            directories,
        }
    }

    /// What is known to stand for a record, without this Region's word.
    pub(super) fn known_evidence(
        &self,
        state: &State,
        record: &ControlRecord,
        digest: &Digest,
    ) -> Evidence {
        let mut evidence = Evidence {
            digest: *digest,
            ..Evidence::default()
        };
        let stored = state.evidence(&record.key, &record.version);
        let verified = self.verified.get(digest).map(|known| &known.evidence);
        for known in stored.into_iter().chain(verified) {
            evidence.merge(known.clone());
        }
        endorse::drop_replaced(state, digest, &mut evidence.endorsements);
        evidence
    }

    /// What this Region has signed lately, with the key that it is known by.
    pub(super) fn own_endorsement(
        &self,
        state: &State,
        digest: &Digest,
    ) -> Option<(Region, Endorsement)> {
        let signed = self.signed.get(digest)?;
        let region = state.region()?;
        let key = state
            .directory()?
            .verifying_key(region, signed.incarnation)?;
        (self.signed_with == Some(key)).then(|| (region.clone(), signed.clone()))
    }

    pub(super) fn endorse(
        &mut self,
        state: &State,
        signing: &SigningKey,
        digest: &Digest,
    ) -> Option<Endorsement> {
        // This Region may have got another key.
        let key = signing.verifying();
        if self.signed_with.replace(key) != Some(key) {
            self.signed.clear();
        }
        if let Some(signed) = self.signed.get(digest) {
            return Some(signed.clone());
        }
        let signed = endorse::endorse(state, signing, digest)?;
        if self.signed.len() >= MOST_SIGNED {
            self.signed.clear();
        }
        self.signed.insert(*digest, signed.clone());
        Some(signed)
    }
}

impl Attaching<'_> {
    /// Who stands for the record. This Region adds its word where that of the others is not enough:
    /// a signature costs more than the rest of a message.
    fn record(&mut self, record: &ControlRecord) {
        let digest = digest(record);
        // A promise names the same record twice, as accepted and as committed.
        if self.evidence.contains_key(&digest) {
            return;
        }
        let mut evidence = self.notary.known_evidence(self.state, record, &digest);
        if self
            .state
            .committed(&record.key)
            .is_some_and(|known| **known == *record)
        {
            drop_safe_promotion(&mut evidence);
        }
        let directory = self.state.directory();
        let is_enough = directory.is_some_and(|directory| {
            directory.is_majority(present(directory, &evidence.endorsements))
        });
        self.evidence.insert(digest, evidence);
        let is_own = self.state.region() == Some(&record.version.epoch.region);
        // What this Region has proposed it has accepted, whatever it has promised since.
        if !is_enough && (is_own || self.state.stands_for(record)) {
            self.sign(digest);
        }
    }

    /// A record that this Region has proposed or accepted: its own word is what is asked for.
    fn own(&mut self, record: &ControlRecord) {
        let digest = digest(record);
        let evidence = self.notary.known_evidence(self.state, record, &digest);
        self.evidence.insert(digest, evidence);
        self.sign(digest);
    }

    fn sign(&mut self, digest: Digest) {
        let signed = self.notary.endorse(self.state, self.signing, &digest);
        let own = self.state.region().cloned().zip(signed);
        if let Some(evidence) = self.evidence.get_mut(&digest) {
            evidence.endorsements.extend(own);
        }
    }

    /// The committed record from which a change starts: a voter may not have heard of it.
    fn base(&mut self, key: &KeyId) {
        if let Some(committed) = self.state.committed(key) {
            self.record(committed);
            self.bases.insert(*key, (**committed).clone());
        }
    }
}
