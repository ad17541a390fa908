//! Rule 3: answering other Regions that ask for promises and acceptances. An answer leaves only
//! after the own Region's log holds what it says.

use kms_state::{AcceptAnswer, Command, ControlRecord, Outcome, PromiseAnswer, ProposedDirectory};
use kms_types::{Epoch, KeyId, RecordVersion, Region};
use std::collections::BTreeSet;

use crate::{
    Alarm, IdentityClaim, Message,
    context::Context,
    iam, learn,
    message::batches,
    pending::{DirectoryQuestion, Pending},
};

/// Questions that are in the own log already; their repeats wait for the same answer.
#[derive(Debug, Clone, Default)]
pub(crate) struct Voter {
    accepts: BTreeSet<(KeyId, RecordVersion)>,
    promises: BTreeSet<(KeyId, Epoch)>,
}

impl Voter {
    /// A primary asks to accept its next records.
    pub(crate) fn on_accept(
        &mut self,
        cx: &mut Context,
        from: Region,
        mut records: Vec<ControlRecord>,
    ) {
        drop_foreign(cx, &from, "accept", &mut records, |r| &r.version.epoch);
        learn::send_tombstones(cx, &from, records.iter().map(|r| r.key));
        let mut known = Vec::new();
        records.retain(|record| match known_answer(cx, record) {
            Some(answer) => {
                known.push(answer);
                false
            }
            // A repeat of a question that is in the own log waits for the answer to the first.
            None => self.accepts.insert((record.key, record.version.clone())),
        });
        send_accepted(cx, &from, known);
        if !records.is_empty() {
            let asked = records.iter().map(|r| (r.key, r.version.clone())).collect();
            let pending = Pending::Accept { to: from, asked };
            cx.propose(Command::AcceptRecords { records }, pending);
        }
    }

    /// A candidate asks for promises.
    pub(crate) fn on_prepare(
        &mut self,
        cx: &mut Context,
        from: Region,
        mut epochs: Vec<(KeyId, Epoch)>,
    ) {
        drop_foreign(cx, &from, "prepare", &mut epochs, |(_, epoch)| epoch);
        learn::send_tombstones(cx, &from, epochs.iter().map(|(key, _)| *key));
        epochs.retain(|question| self.promises.insert(question.clone()));
        if !epochs.is_empty() {
            let asked = epochs.clone();
            let pending = Pending::Promise { to: from, asked };
            cx.propose(Command::PromiseEpochs { epochs }, pending);
        }
    }

    pub(crate) fn answer_accept(
        &mut self,
        cx: &mut Context,
        to: &Region,
        asked: &[(KeyId, RecordVersion)],
        outcome: Option<Outcome>,
    ) {
        for question in asked {
            self.accepts.remove(question);
        }
        // Without a known outcome there is nothing to say (rule 3); the primary asks again.
        if let Some(Outcome::Accepted(answers)) = outcome {
            send_accepted(cx, to, answers);
        }
    }

    pub(crate) fn answer_promise(
        &mut self,
        cx: &mut Context,
        to: &Region,
        asked: &[(KeyId, Epoch)],
        outcome: Option<Outcome>,
    ) {
        for question in asked {
            self.promises.remove(question);
        }
        if let Some(Outcome::Promised(mut answers)) = outcome {
            // Rule 19: the state is at least as new as the promise, so the claim covers every
            // change that this Region has confirmed.
            let identity_key = cx.state.identity_key_id();
            let identity_key = identity_key.filter(|_| iam::signs_for(cx, to));
            for answer in answers.extract_if(.., |answer| Some(answer.key) == identity_key) {
                let claim = IdentityClaim {
                    position: cx.state.identity().position().clone(),
                    has_proof: iam::can_serve(cx, to),
                };
                let answer = Box::new(answer);
                cx.send(to, Message::IdentityPromise { answer, claim });
            }
            for answers in batches::<PromiseAnswer>(answers) {
                cx.send(to, Message::Promise { answers });
            }
        }
    }
}

/// An answer that the applied state has already and that no later entry can change.
fn known_answer(cx: &Context, record: &ControlRecord) -> Option<AcceptAnswer> {
    let register = cx.register(&record.key)?;
    let epoch = &record.version.epoch;
    let same = register
        .accepted
        .as_ref()
        .is_some_and(|accepted| accepted.version == record.version);
    // What was only read from another voter is for the log to judge (rule 12).
    let holds = register.promised.as_ref() == Some(epoch);
    // A tombstone is, too: it is judged by Region time (D1).
    let accepted = same && holds && cx.state.has_vote() && !record.is_destroyed();
    let refused = cx
        .state
        .rules()
        .is_overtaken(epoch, register.promised.as_ref());
    (accepted || refused).then(|| AcceptAnswer {
        key: record.key,
        version: record.version.clone(),
        accepted,
        promised: register.promised.clone(),
    })
}

fn send_accepted(cx: &mut Context, to: &Region, answers: Vec<AcceptAnswer>) {
    for answers in batches(answers) {
        cx.send(to, Message::Accepted { answers });
    }
}

/// Nobody asks in another Region's epoch: two Regions with one epoch could agree on two records of
/// one version (C2).
fn drop_foreign<T>(
    cx: &mut Context,
    from: &Region,
    message: &'static str,
    items: &mut Vec<T>,
    epoch: impl Fn(&T) -> &Epoch,
) {
    let before = items.len();
    items.retain(|item| epoch(item).region == *from);
    if items.len() < before {
        cx.alarm(Alarm::ForeignEpoch {
            from: from.clone(),
            message,
        });
    }
}

/// Rule 12: a Region that changes the directory asks for a promise.
pub(crate) fn on_directory_prepare(cx: &mut Context, from: Region, generation: u64, ballot: Epoch) {
    // As for epochs: a ballot names who proposes, and only that Region asks with it (C2).
    if ballot.region == from {
        let asked = DirectoryQuestion::Promise;
        let pending = Pending::AnswerDirectory { to: from, asked };
        cx.propose(Command::PromiseDirectory { generation, ballot }, pending);
    }
}

/// Rule 12: a Region that changes the directory asks to accept the next one.
pub(crate) fn on_directory_accept(
    cx: &mut Context,
    from: Region,
    proposed: Box<ProposedDirectory>,
) {
    if proposed.ballot.region == from {
        let asked = DirectoryQuestion::Accept;
        let pending = Pending::AnswerDirectory { to: from, asked };
        cx.propose(Command::AcceptDirectory(proposed), pending);
    }
}

pub(crate) fn answer_directory(
    cx: &mut Context,
    to: &Region,
    asked: DirectoryQuestion,
    outcome: Option<Outcome>,
) {
    let Some(Outcome::DirectoryAnswered(answer)) = outcome else {
        return;
    };
    let message = match asked {
        DirectoryQuestion::Promise => Message::DirectoryPromise { answer },
        DirectoryQuestion::Accept => Message::DirectoryAccepted { answer },
    };
    cx.send(to, message);
}
