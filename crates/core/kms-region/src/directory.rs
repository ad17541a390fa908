//! Rule 12: changing which Regions vote. An operator lets a Region in, removes one, or tells where
//! one is reached. The next directory is agreed on by a ballot (ballot.rs), like a record.
//!
//! A change that somebody else began and did not finish is finished first. The answer of the
//! operator's command says so. An operator who withdraws a change has it voided by the next
//! generation, as long as it is not agreed on (docs/adr/0036).

pub(crate) mod announce;
mod refuse;

use kms_state::{
    Command, Directory, DirectoryAnswer, DirectoryChange, DirectoryHold, Outcome, ProposedDirectory,
};
use kms_types::{Epoch, Region};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Alarm, DirectoryResult, Force, Losses, Message,
    ballot::{self, Acceptances, Ballot, Overtaken, Phase},
    context::Context,
    pending::Pending,
};

/// How much more often a Region is asked right after its invitation, while it is starting.
const NEWCOMER_SPEEDUP: u64 = 5;

#[derive(Debug, Clone, Default)]
pub(crate) struct DirectoryChanges {
    running: Option<Change>,
    /// The highest ballot that a voter named.
    highest: Option<Epoch>,
}

#[derive(Debug, Clone)]
struct Change {
    request: Option<u64>,
    /// What the operator asked for; none for a change that a leader before has begun.
    wanted: Option<DirectoryChange>,
    force: Force,
    generation: u64,
    ballot: Ballot<DirectoryAnswer, Next>,
    /// What keeps voters from answering, for the operator.
    holds: BTreeMap<Region, DirectoryHold>,
}

/// The next directory, once it is chosen.
#[derive(Debug, Clone)]
struct Next {
    directory: Box<Directory>,
    acceptances: Acceptances,
}

impl Next {
    fn new(directory: Directory) -> Self {
        Self {
            directory: Box::new(directory),
            acceptances: Acceptances::default(),
        }
    }

    /// It is in the own log; now the others are asked.
    fn accepted_here(self, cx: &Context) -> Self {
        Self {
            acceptances: Acceptances::of_own(cx),
            ..self
        }
    }
}

impl DirectoryChanges {
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_none()
    }

    /// Returns the interval between requests to a Region that has just been invited.
    pub(crate) fn newcomer_resend_ms(&self, cx: &Context) -> Option<u64> {
        let running = self.running.as_ref()?;
        (cx.now < running.ballot.deadline && running.awaits_newcomer(cx))
            .then(|| cx.config.resend_ms.div_ceil(NEWCOMER_SPEEDUP))
    }

    /// An operator's command.
    pub(crate) fn change(
        &mut self,
        cx: &mut Context,
        change: DirectoryChange,
        force: Force,
        losses: Losses,
        request: u64,
    ) {
        if let Some(result) = refuse::refused(cx, &change, force, losses) {
            return cx.report_directory(Some(request), result);
        }
        if change == DirectoryChange::Withdraw {
            return self.withdraw(cx, request);
        }
        match &mut self.running {
            Some(running) if running.request.is_some() => {
                cx.report_directory(Some(request), DirectoryResult::InProgress);
            }
            // What a leader before has begun is finished first, and answers this request.
            Some(running) => {
                running.request = Some(request);
                running.wanted = Some(change);
                running.force = force;
                running.ballot.deadline = cx.now.plus_millis(cx.config.majority_ms);
            }
            None => {
                let ballot = Ballot::new(cx, self.next_ballot(cx));
                self.begin(cx, Some(request), Some(change), force, ballot);
            }
        }
    }

    /// A higher ballot takes the place of what this Region was about to have agreed on.
    fn withdraw(&mut self, cx: &mut Context, request: u64) {
        let is_agreed_on = |change: &Change| matches!(change.ballot.phase, Phase::Committing(_));
        if self.running.as_ref().is_some_and(is_agreed_on) {
            return cx.report_directory(Some(request), DirectoryResult::InProgress);
        }
        self.finish(cx, DirectoryResult::Withdrawn);
        let ballot = Ballot::new(cx, self.next_ballot(cx));
        let wanted = Some(DirectoryChange::Withdraw);
        self.begin(cx, Some(request), wanted, Force::Safe, ballot);
    }

    fn begin(
        &mut self,
        cx: &Context,
        request: Option<u64>,
        wanted: Option<DirectoryChange>,
        force: Force,
        ballot: Ballot<DirectoryAnswer, Next>,
    ) {
        self.running = cx.state.directory().map(|directory| Change {
            request,
            wanted,
            force,
            generation: directory.generation,
            ballot,
            holds: BTreeMap::new(),
        });
    }

    fn next_ballot(&self, cx: &Context) -> Epoch {
        let promised = cx.state.next_directory_promise();
        ballot::next_number(cx, promised.into_iter().chain(&self.highest))
    }

    pub(crate) fn run(&mut self, cx: &mut Context) {
        self.resume(cx);
        self.conclude(cx);
        self.step(cx);
    }

    /// A change that this Region's leader before had accepted, and that no higher ballot has
    /// fenced.
    fn resume(&mut self, cx: &Context) {
        if self.running.is_some() {
            return;
        }
        let promised = cx.state.next_directory_promise();
        let accepted = cx
            .state
            .next_directory()
            .filter(|next| next.ballot.region == cx.region && promised == Some(&next.ballot));
        if let Some(ProposedDirectory { ballot, directory }) = accepted.cloned() {
            let mut ballot = Ballot::new(cx, ballot);
            ballot.phase = Phase::Accepting(Next::new(directory).accepted_here(cx));
            self.begin(cx, None, None, Force::Safe, ballot);
        }
    }

    fn conclude(&mut self, cx: &mut Context) {
        let Some(result) = self.running.as_ref().and_then(|change| change.result(cx)) else {
            return;
        };
        let unfinished = matches!(result, DirectoryResult::Unconfirmed { .. });
        let Some(running) = self.running.take() else {
            return;
        };
        cx.report_directory(running.request, result);
        if unfinished {
            // It goes on without anybody waiting for it.
            self.running = Some(Change {
                request: None,
                wanted: None,
                ..running
            });
        }
    }

    fn step(&mut self, cx: &mut Context) {
        let next_ballot = self.next_ballot(cx);
        let Some(Change {
            generation, ballot, ..
        }) = &mut self.running
        else {
            return;
        };
        match &ballot.phase {
            Phase::Begin if cx.may_propose() => {
                // The own promise comes first and is in the own log, as for a key (rule 3).
                ballot.phase = Phase::OwnPromise;
                let command = Command::PromiseDirectory {
                    generation: *generation + 1,
                    ballot: ballot.number.clone(),
                };
                cx.propose(command, Pending::OwnDirectory);
            }
            Phase::Promises(_) => self.collect_promises(cx),
            Phase::Accepting(_) => self.collect_acceptances(cx),
            Phase::Resting { .. } => ballot.wake(cx.now, next_ballot),
            _ => {}
        }
    }

    /// Unlike a promotion, it goes on asking while nobody waits for it: a change that is accepted
    /// somewhere has to end.
    fn collect_promises(&mut self, cx: &mut Context) {
        let Some(running) = &mut self.running else {
            return;
        };
        let late = cx.now >= running.ballot.deadline;
        let number = running.ballot.number.clone();
        let is_awaited = running.withdraws() && !running.silent_proposers().is_empty();
        let Some(promises) = running.ballot.promises_mut() else {
            return;
        };
        // Of the present voters. The next ones are asked for their acceptance only (rule 12).
        if cx.is_majority(promises.given.keys()) && !is_awaited {
            return self.choose(cx);
        }
        if late && running.force == Force::Unsafe {
            return self.force(cx);
        }
        if promises.question.is_due(cx) {
            let message = Message::DirectoryPrepare {
                generation: running.generation + 1,
                ballot: number,
            };
            for to in cx.others_without(|region| promises.given.contains_key(region)) {
                cx.send(&to, message.clone());
            }
        }
    }

    /// What was accepted under the highest ballot, or else what the operator wants.
    fn choose(&mut self, cx: &mut Context) {
        let Some(running) = &self.running else {
            return;
        };
        let promises = running.ballot.promises().into_iter();
        let accepted = promises
            .flat_map(|promises| promises.given.values())
            .filter_map(|answer| answer.accepted.as_deref());
        let highest = accepted.max_by(|a, b| a.ballot.cmp(&b.ballot));
        let next = match highest {
            // Whoever could know it to be agreed on has promised not to bring it into force.
            Some(_) if running.withdraws() => running.wanted_directory(cx),
            // It may be agreed on already: whoever comes later finishes it.
            Some(proposed) => Some(proposed.directory.clone()),
            None => running.wanted_directory(cx),
        };
        match next {
            Some(next) => self.propose(cx, next),
            // A change of an earlier leader that nobody has accepted needs no end.
            None => self.running = None,
        }
    }

    /// Rule 12 without a majority, by typed confirmation: it takes effect here and now.
    fn force(&mut self, cx: &mut Context) {
        let wanted = self
            .running
            .as_ref()
            .and_then(|change| change.wanted_directory(cx));
        if let Some(next) = wanted {
            let forced = Directory {
                forced: next.forced + 1,
                ..next
            };
            cx.alarm(Alarm::ForcedDirectory {
                region: cx.region.clone(),
                generation: forced.generation,
            });
            let command = Command::CommitDirectory(Box::new(forced.clone()));
            self.commit(cx, forced, command);
        }
    }

    fn propose(&mut self, cx: &mut Context, next: Directory) {
        let Some(running) = &mut self.running else {
            return;
        };
        let proposed = ProposedDirectory {
            ballot: running.ballot.number.clone(),
            directory: next.clone(),
        };
        running.ballot.phase = Phase::Proposing(Next::new(next));
        cx.propose(
            Command::AcceptDirectory(Box::new(proposed)),
            Pending::OwnDirectory,
        );
    }

    /// Both directories have a say: the voters of the present one, because another change could be
    /// agreed on there, and those of the next one, because they go on from it.
    fn collect_acceptances(&mut self, cx: &mut Context) {
        let resend_ms = self.newcomer_resend_ms(cx).unwrap_or(cx.config.pull_ms);
        let Some(running) = &mut self.running else {
            return;
        };
        let number = running.ballot.number.clone();
        let (Phase::Accepting(next), Some(present)) =
            (&mut running.ballot.phase, cx.state.directory())
        else {
            return;
        };
        let Acceptances { by, question } = &mut next.acceptances;
        if cx.state.rules().is_agreed_on(present, &next.directory, by) && cx.may_propose() {
            let next = (*next.directory).clone();
            let counted = ProposedDirectory {
                ballot: number,
                directory: next.clone(),
            };
            return self.commit(cx, next, Command::ConcludeDirectory(Box::new(counted)));
        }
        // An invited Region may start from a backup, and waits only briefly for its denials (H2).
        if question.is_due_within(cx, resend_ms.min(cx.config.resend_most_ms)) {
            let both = present.voters.keys().chain(next.directory.voters.keys());
            let silent = both.filter(|region| **region != cx.region && !by.contains(*region));
            let silent: BTreeSet<Region> = silent.cloned().collect();
            let proposed = Box::new(ProposedDirectory {
                ballot: number,
                directory: (*next.directory).clone(),
            });
            for to in silent {
                let proposed = proposed.clone();
                cx.send(&to, Message::DirectoryAccept { proposed });
            }
        }
    }

    fn commit(&mut self, cx: &mut Context, next: Directory, command: Command) {
        if let Some(running) = &mut self.running {
            running.ballot.phase = Phase::Committing(Next::new(next));
        }
        cx.propose(command, Pending::OwnDirectory);
    }

    /// The outcome of this Region's own promise, own acceptance, or of the entry that brings the
    /// directory into force.
    pub(crate) fn own_concluded(&mut self, cx: &mut Context, outcome: Option<Outcome>) {
        let Some(Change { ballot, .. }) = &mut self.running else {
            return;
        };
        let answer = match outcome {
            Some(Outcome::DirectoryAnswered(answer)) if answer.ballot == ballot.number => {
                Some(*answer)
            }
            _ => None,
        };
        match (&ballot.phase, answer) {
            // A higher ballot was promised before the votes were counted.
            (Phase::Committing(_), Some(answer)) => self.refused(cx, answer),
            // In force by now, or asked once more.
            (Phase::Committing(next), _) => {
                ballot.phase = Phase::Accepting(next.clone().accepted_here(cx));
            }
            (Phase::OwnPromise, Some(answer)) if answer.granted => ballot.ask_others(cx, answer),
            (Phase::Proposing(next), Some(answer)) if answer.granted => {
                ballot.phase = Phase::Accepting(next.clone().accepted_here(cx));
            }
            (Phase::OwnPromise | Phase::Proposing(_), Some(answer)) => self.refused(cx, answer),
            // Not known whether it is in the own log: the same ballot is promised once more.
            (Phase::OwnPromise | Phase::Proposing(_), None) => ballot.phase = Phase::Begin,
            _ => {}
        }
    }

    /// This Region's own register has refused: a higher ballot was promised, or it has no say now.
    fn refused(&mut self, cx: &mut Context, answer: DirectoryAnswer) {
        match answer.hold {
            Some(DirectoryHold::Step(error)) => {
                self.finish(cx, DirectoryResult::Refused(error));
            }
            Some(hold) => {
                if let Some(running) = &mut self.running {
                    running.holds.insert(cx.region.clone(), hold);
                    // Nobody has overtaken it: what holds it passes, and no attempt is counted.
                    let until = cx.now.plus_millis(cx.config.resend_ms);
                    running.ballot.phase = Phase::Resting { until };
                }
            }
            None => {
                self.highest = self.highest.take().max(answer.promised);
                self.rest(cx);
            }
        }
    }

    fn rest(&mut self, cx: &mut Context) {
        let overtaken = self.running.as_mut().map(|change| change.ballot.rest(cx));
        if overtaken == Some(Overtaken::GivesWay) {
            self.finish(cx, DirectoryResult::Superseded);
        }
    }

    fn finish(&mut self, cx: &mut Context, result: DirectoryResult) {
        if let Some(running) = self.running.take() {
            cx.report_directory(running.request, result);
        }
    }

    /// A voter has promised, or refused. The first refusal ends the attempt: one change is made at
    /// a time, so that somebody else's goes first.
    pub(crate) fn on_promise(&mut self, cx: &mut Context, from: &Region, answer: DirectoryAnswer) {
        let Some(ballot) = self.answered(cx, from, &answer) else {
            return;
        };
        let Some(promises) = ballot.promises_mut() else {
            return;
        };
        if answer.granted {
            promises.given.insert(from.clone(), answer);
        } else if answer.hold.is_none() {
            // A voter that is held up answers later. Without a hold it has promised a higher
            // ballot.
            self.rest(cx);
        }
    }

    /// A voter has accepted, or refused.
    pub(crate) fn on_accepted(
        &mut self,
        cx: &mut Context,
        from: &Region,
        answer: &DirectoryAnswer,
    ) {
        let Some(ballot) = self.answered(cx, from, answer) else {
            return;
        };
        let Phase::Accepting(next) = &mut ballot.phase else {
            return;
        };
        if answer.granted {
            next.acceptances.by.insert(from.clone());
        } else if answer.hold.is_none() {
            self.rest(cx);
        }
    }

    /// The ballot, if the answer is about it. What keeps the voter from answering is remembered for
    /// the operator.
    fn answered(
        &mut self,
        cx: &mut Context,
        from: &Region,
        answer: &DirectoryAnswer,
    ) -> Option<&mut Ballot<DirectoryAnswer, Next>> {
        if let Some(DirectoryHold::Generation(theirs)) = &answer.hold {
            let own = cx.state.directory().map(|directory| directory.generation);
            // The voter goes by a newer directory, in which this change is void.
            if own.is_some_and(|own| *theirs > own) {
                cx.send(from, Message::DirectoryAsk);
            }
        }
        self.highest = self.highest.take().max(answer.promised.clone());
        let running = self.running.as_mut()?;
        if running.ballot.number != answer.ballot || running.generation + 1 != answer.generation {
            return None;
        }
        match &answer.hold {
            Some(hold) => running.holds.insert(from.clone(), hold.clone()),
            None => running.holds.remove(from),
        };
        Some(&mut running.ballot)
    }
}

impl Change {
    /// Returns `true` if no new majority exists without a Region that has not accepted yet.
    fn awaits_newcomer(&self, cx: &Context) -> bool {
        let (Phase::Accepting(next), Some(present)) = (&self.ballot.phase, cx.state.directory())
        else {
            return false;
        };
        next.acceptances.by.iter().eq(present.voters.keys())
            && !next.directory.is_majority(&next.acceptances.by)
    }

    fn withdraws(&self) -> bool {
        self.wanted == Some(DirectoryChange::Withdraw)
    }

    /// Who may have counted enough votes for an earlier proposal, and has not promised to leave it.
    /// Every majority that could have accepted one has a voter that tells of it.
    fn silent_proposers(&self) -> Vec<Region> {
        let Some(promises) = self.ballot.promises() else {
            return Vec::new();
        };
        let answers = promises.given.values();
        let proposers: BTreeSet<&Region> = answers.flat_map(|answer| &answer.proposers).collect();
        let silent = proposers
            .into_iter()
            .filter(|region| !promises.given.contains_key(*region));
        silent.cloned().collect()
    }

    /// The present directory with the operator's change.
    fn wanted_directory(&self, cx: &Context) -> Option<Directory> {
        let wanted = self.wanted.as_ref()?;
        cx.state.directory()?.after(wanted).ok()
    }

    /// What the operator is told, once there is something to tell.
    fn result(&self, cx: &Context) -> Option<DirectoryResult> {
        let directory = cx.state.directory()?;
        let generation = directory.generation;
        // A change has taken effect, by this attempt or by somebody else's.
        if generation != self.generation {
            let wanted = self.wanted.as_ref();
            let made = wanted.is_none_or(|wanted| self.is_made(directory, wanted));
            return Some(match made {
                true => DirectoryResult::Changed { generation },
                false => DirectoryResult::OtherFirst { generation },
            });
        }
        // The newcomer cannot start before the operator has its invitation.
        let is_invitation = self.awaits_newcomer(cx)
            && self
                .wanted
                .as_ref()
                .zip(cx.state.next_directory())
                .is_some_and(|(wanted, next)| {
                    matches!(wanted, DirectoryChange::Add { .. })
                        && self.is_made(&next.directory, wanted)
                });
        if (cx.now < self.ballot.deadline && !is_invitation) || self.request.is_none() {
            return None;
        }
        match &self.ballot.phase {
            Phase::Accepting(next) => {
                let asked = directory.voters.keys().chain(next.directory.voters.keys());
                let missing = asked.filter(|region| !next.acceptances.by.contains(*region));
                let missing: BTreeSet<Region> = missing.cloned().collect();
                let missing = missing.into_iter().collect();
                Some(DirectoryResult::Unconfirmed { missing })
            }
            // The change is forced now instead (`force`).
            Phase::Promises(_) if self.force == Force::Unsafe => None,
            Phase::Committing(_) => None,
            Phase::Promises(promises)
                if self.withdraws() && cx.is_majority(promises.given.keys()) =>
            {
                let by = self.silent_proposers();
                Some(DirectoryResult::ProposerSilent { by })
            }
            _ => {
                let promises = self.ballot.promises();
                let promised =
                    |region: &Region| promises.is_some_and(|p| p.given.contains_key(region));
                Some(DirectoryResult::NoMajority {
                    missing: cx.others_without(promised),
                    holds: self.holds.clone(),
                })
            }
        }
    }

    /// True when the directory is what the change wanted.
    fn is_made(&self, directory: &Directory, change: &DirectoryChange) -> bool {
        match change {
            DirectoryChange::Add { region, voter, .. }
            | DirectoryChange::Renew { region, voter, .. } => {
                directory.voters.get(region) == Some(voter)
            }
            DirectoryChange::Remove { region } => !directory.voters.contains_key(region),
            DirectoryChange::Link { region, nodes } => directory.links.get(region) == Some(nodes),
            DirectoryChange::Rekey {
                region,
                verifying_key,
            } => directory.signs_with(region, verifying_key),
            // Only what was put to the vote here tells it from a change that went first.
            DirectoryChange::Withdraw => match &self.ballot.phase {
                Phase::Accepting(next) | Phase::Committing(next) => *next.directory == *directory,
                _ => false,
            },
        }
    }
}
