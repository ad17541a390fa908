//! Invariant K1: what is left of a message once everything is taken out of it that nothing proves.

use kms_state::{
    AcceptAnswer, ControlRecord, Directory, Endorsements, Evidence, PromiseAnswer, Register,
    SignedOrder, State,
};
use kms_types::{KeyId, Region};
use std::{collections::BTreeMap, sync::Arc};

use super::{
    Admitted, Attachments, MOST_WAITING, Notary, Unproven, Waiting,
    changes::{Grounds, is_plausible},
    endorse::{Digest, digest, genuine},
    proven::{is_agreed_on, is_first_of_its_maker, is_forced_by},
};
use crate::{Ack, Message, Order};

/// A message that is being judged.
struct Claim<'a> {
    notary: &'a mut Notary,
    state: &'a State,
    from: &'a Region,
    evidence: BTreeMap<Digest, Evidence>,
    bases: BTreeMap<KeyId, ControlRecord>,
    orders: Vec<SignedOrder>,
    refused: Vec<Unproven>,
    /// A part of the message has to come again.
    is_full: bool,
}

impl Notary {
    /// Judges a message whose sender is proven.
    pub fn admit(
        &mut self,
        state: &State,
        from: &Region,
        message: Message,
        attached: Attachments,
    ) -> Admitted {
        if let Some(generation) = self.unproven_directory(state, from, &message, &attached) {
            return Admitted {
                message: None,
                refused: vec![Unproven::Directory { generation }],
            };
        }
        let by_digest = |evidence: Evidence| (evidence.digest, evidence);
        let by_key = |record: ControlRecord| (record.key, record);
        let mut claim = Claim {
            notary: self,
            state,
            from,
            evidence: attached.evidence.into_iter().map(by_digest).collect(),
            bases: attached.bases.into_iter().map(by_key).collect(),
            orders: attached.orders,
            refused: Vec::new(),
            is_full: false,
        };
        let message = claim.judge(message);
        let Claim {
            refused, is_full, ..
        } = claim;
        Admitted {
            message: (!is_full).then_some(message),
            refused,
        }
    }

    /// Records that not enough Regions stood for when they came, and do now. They were learned from
    /// the Region that is named.
    pub fn proven_since(&mut self, state: &State) -> Vec<(Region, ControlRecord)> {
        let mut proven = Vec::new();
        let mut waiting = std::mem::take(&mut self.waiting);
        waiting.retain(|digest, waiting| {
            let committed = state.committed(&waiting.record.key);
            if committed.is_some_and(|known| known.version >= waiting.record.version) {
                return false;
            }
            let evidence = self.known_evidence(state, &waiting.record, digest);
            let is_proven = is_agreed_on(state, &waiting.record, &evidence.endorsements);
            if is_proven {
                proven.push((waiting.from.clone(), waiting.record.clone()));
            }
            !is_proven
        });
        self.waiting = waiting;
        proven
    }

    /// True while records wait for more signatures.
    pub fn is_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The generation that the message is about, if nothing proves what it says of it.
    fn unproven_directory(
        &mut self,
        state: &State,
        from: &Region,
        message: &Message,
        attached: &Attachments,
    ) -> Option<u64> {
        let present = state.directory()?.clone();
        // Another generation is answered with the one that is in force here.
        let is_next = |generation: u64| generation == present.generation + 1;
        let mut wanted = |next: &Directory| {
            *next == present || self.is_ordered(state, &present, next, &attached.orders)
        };
        let (generation, is_proven) = match message {
            Message::DirectoryPrepare { generation, .. } => {
                let is_known = state.next_directory().is_some();
                let order = |signed| self.read_order(state, signed);
                let orders: Vec<Order> = attached.orders.iter().filter_map(order).collect();
                let mut orders = orders.iter();
                let is_ordered = orders.any(|order| order.next_directory(&present).is_some());
                (*generation, is_known || is_ordered || !is_next(*generation))
            }
            Message::DirectoryAccept { proposed } => {
                let generation = proposed.directory.generation;
                let is_proven = !is_next(generation) || wanted(&proposed.directory);
                (generation, is_proven)
            }
            Message::DirectoryPromise { answer } => {
                let accepted = answer.accepted.as_ref();
                let is_proven = accepted.is_none_or(|accepted| {
                    !is_next(accepted.directory.generation) || wanted(&accepted.directory)
                });
                (answer.generation, is_proven)
            }
            Message::DirectoryAccepted { answer } => {
                let is_proven =
                    !answer.granted || self.take_directory_acceptance(state, from, attached);
                (answer.generation, is_proven)
            }
            Message::DirectoryLearn { directory } => {
                let is_news = directory.generation > present.generation;
                let is_proven = !is_news || self.follow_directories(state, directory, attached);
                (directory.generation, is_proven)
            }
            _ => return None,
        };
        (!is_proven).then_some(generation)
    }
}

impl Claim<'_> {
    fn judge(&mut self, message: Message) -> Message {
        match message {
            Message::Prepare { mut epochs } => {
                epochs.retain(|(key, epoch)| {
                    let may_lead = self.may_lead(key, epoch);
                    if !may_lead {
                        let key = *key;
                        let epoch = epoch.clone();
                        self.refused.push(Unproven::Leader { key, epoch });
                    }
                    may_lead
                });
                Message::Prepare { epochs }
            }
            Message::Promise { mut answers } => {
                answers.retain_mut(|answer| self.is_promise_proven(answer));
                Message::Promise { answers }
            }
            Message::IdentityPromise { mut answer, claim } => {
                match self.is_promise_proven(&mut answer) {
                    true => Message::IdentityPromise { answer, claim },
                    false => Message::Promise {
                        answers: Vec::new(),
                    },
                }
            }
            Message::Accept { mut records } => {
                records.retain(|record| self.may_be_accepted(record));
                Message::Accept { records }
            }
            Message::Accepted { mut answers } => {
                answers.retain(|answer| {
                    let counts = !answer.accepted || self.take_acceptance(answer);
                    if !counts {
                        self.refused.push(Unproven::Acceptance(answer.key));
                    }
                    counts
                });
                Message::Accepted { answers }
            }
            Message::Records {
                since,
                cursor,
                sequence,
                mut records,
            } => {
                records.retain(|record| self.is_committed(record));
                Message::Records {
                    since,
                    cursor,
                    sequence,
                    records,
                }
            }
            Message::Learn { mut records } => {
                records.retain(|record| self.is_committed(record));
                Message::Learn { records }
            }
            Message::SurveyPage {
                after,
                registers,
                last,
            } => {
                let proven = registers
                    .into_iter()
                    .map(|(key, register)| (key, self.register(register)));
                Message::SurveyPage {
                    after,
                    registers: proven.collect(),
                    last,
                }
            }
            Message::Unfinished { mut epochs } => {
                epochs.retain(|(key, epoch)| is_plausible(self.state, key, epoch));
                Message::Unfinished { epochs }
            }
            Message::Pull { cursor, acks } => Message::Pull {
                cursor,
                acks: self.acks(acks),
            },
            Message::DigestPull {
                cursor,
                acks,
                digest,
            } => Message::DigestPull {
                cursor,
                acks: self.acks(acks),
                digest,
            },
            other => other,
        }
    }

    fn is_promise_proven(&mut self, answer: &mut PromiseAnswer) -> bool {
        let highest = answer.highest.as_ref();
        if highest.is_some_and(|epoch| !is_plausible(self.state, &answer.key, epoch)) {
            return false;
        }
        answer.committed = self.committed(answer.committed.take());
        self.is_accepted(answer.accepted.as_ref())
    }

    /// Rule 9: only an unsafe promotion displaces anything.
    fn acks(&self, mut acks: Vec<Ack>) -> Vec<Ack> {
        for ack in &mut acks {
            let committed = self.state.committed(&ack.key);
            if committed.is_none_or(|committed| committed.unsafe_promotions == 0) {
                ack.displaced.clear();
            }
        }
        acks
    }

    /// The signatures under a value that are genuine, with what was known before.
    fn endorsements(&self, record: &ControlRecord, digest: &Digest) -> Endorsements {
        let known = self.notary.known_evidence(self.state, record, digest);
        let mut all = known.endorsements;
        if let Some(claimed) = self.evidence.get(digest) {
            // Peers bring this Region's own signature back with theirs.
            let mut known = all.clone();
            known.extend(self.notary.own_endorsement(self.state, digest));
            all.extend(genuine(self.state, digest, &claimed.endorsements, &known));
        }
        all
    }

    /// The operators' commands that speak for a record, or for the whole message.
    fn orders(&mut self, digest: &Digest) -> Vec<Order> {
        let of_record = self.evidence.get(digest);
        let of_record = of_record.and_then(|evidence| evidence.order.as_deref());
        let signed = self.orders.iter().chain(of_record);
        let read = signed.filter_map(|signed| self.notary.read_order(self.state, signed));
        read.collect()
    }

    fn keep(&mut self, record: &ControlRecord, digest: Digest, endorsements: Endorsements) {
        let claimed = self.evidence.get(&digest);
        let claimed = claimed.and_then(|evidence| evidence.order.clone());
        // What speaks for the record already stays: the last to bring it may bring nothing.
        let known = self.notary.known_evidence(self.state, record, &digest);
        let order = claimed.filter(|signed| {
            let read = self.notary.read_order(self.state, signed);
            known.order.is_none() && read.is_some_and(|order| order.speaks_for(record))
        });
        let evidence = Evidence {
            digest,
            endorsements,
            order,
        };
        self.notary.keep(self.state, record, evidence);
    }

    /// K1: a committed record counts with a majority behind it.
    fn is_committed(&mut self, record: &ControlRecord) -> bool {
        // No news, so that nothing has to be proven.
        if self.state.committed(&record.key).map(Arc::as_ref) == Some(record) {
            return true;
        }
        let digest = digest(record);
        let endorsements = self.endorsements(record, &digest);
        let order = self.orders(&digest).pop();
        let is_proven = is_agreed_on(self.state, record, &endorsements)
            || is_first_of_its_maker(self.state, record, &endorsements, self.notary.key_ids)
            || is_forced_by(self.state, record, &endorsements, order.as_ref());
        self.keep(record, digest, endorsements);
        if !is_proven {
            self.wait_for_more(record, digest);
        }
        is_proven
    }

    /// Other Regions may stand for it as well, and say so when they are read. Peers send a record
    /// once.
    fn wait_for_more(&mut self, record: &ControlRecord, digest: Digest) {
        let waiting = &mut self.notary.waiting;
        let of_sender = waiting
            .values()
            .filter(|waiting| waiting.from == *self.from);
        if waiting.contains_key(&digest) {
            return;
        }
        if of_sender.count() >= MOST_WAITING {
            self.is_full = true;
            return;
        }
        waiting.insert(
            digest,
            Waiting {
                record: record.clone(),
                from: self.from.clone(),
            },
        );
        // Of a new key others may hear before its maker tells them: that is no lie.
        let version = &record.version;
        if version.epoch.counter > 1 || version.n > 1 {
            self.refused.push(Unproven::Record {
                key: record.key,
                version: version.clone(),
            });
        }
    }

    fn committed(&mut self, record: Option<Arc<ControlRecord>>) -> Option<Arc<ControlRecord>> {
        record.filter(|record| self.is_committed(record))
    }

    /// A record that a voter says to have accepted was proposed by the Region of its epoch.
    fn is_accepted(&mut self, record: Option<&Arc<ControlRecord>>) -> bool {
        let Some(record) = record else {
            return true;
        };
        let register = self.state.register(&record.key);
        let is = |known: &Option<Arc<ControlRecord>>| known.as_ref() == Some(record);
        if register.is_some_and(|known| is(&known.accepted) || is(&known.committed)) {
            return true;
        }
        let digest = digest(&**record);
        let endorsements = self.endorsements(record, &digest);
        // A candidate that carries the record on has to show what it follows from.
        drop(self.orders(&digest));
        let is_proposed = endorsements.contains_key(&record.version.epoch.region)
            || is_agreed_on(self.state, record, &endorsements);
        self.keep(record, digest, endorsements);
        if !is_proposed {
            self.refused.push(Unproven::Accepted {
                key: record.key,
                version: record.version.clone(),
            });
        }
        is_proposed
    }

    /// Rule 12: what a voter of the generation before knows, as far as it is proven.
    fn register(&mut self, mut register: Register) -> Register {
        register.committed = self.committed(register.committed.take());
        if !self.is_accepted(register.accepted.as_ref()) {
            register.accepted = None;
        }
        register
    }

    /// The newest record of a key that is known to be committed: here, or by the message's proof.
    fn newest_committed(&mut self, key: &KeyId) -> Option<ControlRecord> {
        let own = self.state.committed(key).map(|record| (**record).clone());
        let newer = self.bases.get(key).cloned().filter(|base| {
            let known = own.as_ref().map(|own| &own.version);
            Some(&base.version) > known
        });
        let proven = newer.filter(|base| self.is_committed(base));
        proven.or(own)
    }

    fn may_lead(&mut self, key: &KeyId, epoch: &kms_types::Epoch) -> bool {
        // Nothing follows a tombstone: the answer is that (D3).
        if self.is_destroyed(key) {
            return true;
        }
        let committed = self.newest_committed(key);
        let orders = self.orders(&Digest::default());
        let grounds = Grounds {
            state: self.state,
            committed: committed.as_ref(),
            orders: &orders,
        };
        grounds.may_lead(self.from, key, epoch)
    }

    fn is_destroyed(&self, key: &KeyId) -> bool {
        let register = self.state.register(key);
        register.is_some_and(|register| register.is_destroyed())
    }

    fn may_be_accepted(&mut self, record: &ControlRecord) -> bool {
        let register = self.state.register(&record.key);
        let promised = register.and_then(|register| register.promised.as_ref());
        // The own log refuses these, and its answer says why (rule 3 and D3).
        if self.is_destroyed(&record.key) || promised > Some(&record.version.epoch) {
            return true;
        }
        let digest = digest(record);
        let endorsements = self.endorsements(record, &digest);
        let judged = self.judge_change(record, &digest, &endorsements);
        let is_accepted = judged.is_ok();
        match judged {
            Ok(()) => self.keep(record, digest, endorsements),
            Err(why) => self.refused.push(Unproven::Change {
                key: record.key,
                version: record.version.clone(),
                why,
            }),
        }
        is_accepted
    }

    fn judge_change(
        &mut self,
        record: &ControlRecord,
        digest: &Digest,
        endorsements: &Endorsements,
    ) -> Result<(), String> {
        if !endorsements.contains_key(self.from) {
            return Err("its primary has not signed it".to_owned());
        }
        let epoch = &record.version.epoch;
        let committed = self.newest_committed(&record.key);
        let register = self.state.register(&record.key);
        let orders = self.orders(digest);
        let grounds = Grounds {
            state: self.state,
            committed: committed.as_ref(),
            orders: &orders,
        };
        // Who leads the epoch was judged when it was promised; a voter that was away judges now.
        let promised = register.and_then(|register| register.promised.as_ref());
        let leads = promised == Some(epoch)
            || committed
                .as_ref()
                .is_some_and(|known| known.version.epoch == *epoch)
            || grounds.may_lead(self.from, &record.key, epoch);
        if !leads {
            return Err("its primary is not authorized for the key".to_owned());
        }
        // Rule 12: a candidate that holds nothing ends a key of which nobody holds anything.
        if committed.is_none() && record.is_given_up() {
            return Ok(());
        }
        grounds.may_follow(record, endorsements)
    }

    /// A voter has accepted this Region's record: its signature goes with the record from now on.
    fn take_acceptance(&mut self, answer: &AcceptAnswer) -> bool {
        let register = self.state.register(&answer.key);
        let accepted = register.and_then(|register| register.accepted.clone());
        let Some(accepted) = accepted.filter(|record| record.version == answer.version) else {
            // Nobody waits for it any more.
            return true;
        };
        let digest = digest(&*accepted);
        let endorsements = self.endorsements(&accepted, &digest);
        let counts = endorsements.contains_key(self.from);
        self.keep(&accepted, digest, endorsements);
        counts
    }
}
