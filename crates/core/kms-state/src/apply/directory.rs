//! Rule 12: one voter's part in the agreement on the next directory, and in the survey that follows
//! a change.
//!
//! The next generation is a register of its own, voted on by the present one. A value is chosen
//! when a majority of the present voters and one of the next have accepted it. A Region does not
//! vote on it before it has read what the voters of the generation before may have agreed on, so
//! that no agreement falls between two changes (docs/adr/0018).

use kms_types::{Epoch, KeyId};

use super::registers;
use crate::{
    Directory, DirectoryAnswer, DirectoryChange, DirectoryError, DirectoryHold, Outcome,
    ProposedDirectory, Refusal, Register, State, state::Meta,
};

/// Asked by a Region that wants to change the directory.
pub(super) fn promise(
    state: &mut State,
    generation: u64,
    ballot: &Epoch,
) -> Result<Outcome, Refusal> {
    let mut meta = state.meta().ok_or(Refusal::NotBootstrapped)?.clone();
    let hold = hold(&meta, generation);
    // Rule 3, for ballots of the directory: only a higher one than any before.
    if hold.is_none() && meta.next.promised.as_ref() < Some(ballot) {
        meta.next.promised = Some(ballot.clone());
        state.put_meta(meta.clone());
    }
    Ok(answer(&meta, generation, ballot, hold))
}

/// The value of a ballot, from the Region that the ballot names, itself included.
pub(super) fn accept(state: &mut State, proposed: &ProposedDirectory) -> Result<Outcome, Refusal> {
    let mut meta = state.meta().ok_or(Refusal::NotBootstrapped)?.clone();
    let generation = proposed.directory.generation;
    if meta.directory == proposed.directory {
        // It is in force here: a Region that joins with it, or one that has learned it meanwhile.
        let held = DirectoryAnswer {
            granted: true,
            ..blank(&meta, generation, &proposed.ballot)
        };
        return Ok(Outcome::DirectoryAnswered(Box::new(held)));
    }
    let hold =
        hold(&meta, generation).or_else(|| check_step(state, &meta, &proposed.directory).err());
    // Rule 3: nothing below the promised ballot.
    let overtaken = meta.next.promised.as_ref() > Some(&proposed.ballot);
    if hold.is_none() && !overtaken {
        meta.next.promised = Some(proposed.ballot.clone());
        meta.next.accepted = Some(Box::new(proposed.clone()));
        meta.next.proposers.insert(proposed.ballot.region.clone());
        state.put_meta(meta.clone());
    }
    Ok(answer(&meta, generation, &proposed.ballot, hold))
}

fn hold(meta: &Meta, generation: u64) -> Option<DirectoryHold> {
    if generation != meta.directory.generation + 1 {
        return Some(DirectoryHold::Generation(meta.directory.generation));
    }
    // What the generation before agreed on must be with a majority here before the next change.
    meta.survey_open.then_some(DirectoryHold::Reading)
}

fn check_step(state: &State, meta: &Meta, next: &Directory) -> Result<(), DirectoryHold> {
    match next
        .step_from(&meta.directory)
        .map_err(DirectoryHold::Step)?
    {
        DirectoryChange::Add { region, .. } => {
            // Each voter looks at its own registers: the proposer may not have heard of the key.
            let member = state
                .registers()
                .find(|(_, register)| state.rules().is_listed(register, &region));
            match member {
                Some((key, _)) => Err(DirectoryHold::Step(DirectoryError::StillMember {
                    region,
                    key: *key,
                })),
                None => Ok(()),
            }
        }
        // A renewed Region stays listed: it has what it had, or asks for it, or leaves the key.
        DirectoryChange::Renew { .. }
        | DirectoryChange::Remove { .. }
        | DirectoryChange::Link { .. }
        | DirectoryChange::Rekey { .. }
        | DirectoryChange::Withdraw => Ok(()),
    }
}

fn blank(meta: &Meta, generation: u64, ballot: &Epoch) -> DirectoryAnswer {
    DirectoryAnswer {
        generation,
        ballot: ballot.clone(),
        granted: false,
        promised: meta.next.promised.clone(),
        accepted: None,
        proposers: meta.next.proposers.clone(),
        hold: None,
    }
}

fn answer(meta: &Meta, generation: u64, ballot: &Epoch, hold: Option<DirectoryHold>) -> Outcome {
    let granted = hold.is_none() && meta.next.promised.as_ref() == Some(ballot);
    let accepted = meta.next.accepted.clone();
    let answer = DirectoryAnswer {
        granted,
        accepted,
        hold,
        ..blank(meta, generation, ballot)
    };
    Outcome::DirectoryAnswered(Box::new(answer))
}

/// This Region has counted the votes for its own proposal. It does not count them any more once it
/// has promised a higher ballot: with that promise an operator may have withdrawn the change
/// (docs/adr/0036).
pub(super) fn conclude(
    state: &mut State,
    proposed: &ProposedDirectory,
) -> Result<Outcome, Refusal> {
    let meta = state.meta().ok_or(Refusal::NotBootstrapped)?;
    let generation = proposed.directory.generation;
    let is_next = generation == meta.directory.generation + 1;
    if is_next && meta.next.promised.as_ref() > Some(&proposed.ballot) {
        return Ok(answer(meta, generation, &proposed.ballot, None));
    }
    commit(state, &proposed.directory)
}

/// A directory that others have agreed on, or that an operator forced here.
pub(super) fn commit(state: &mut State, directory: &Directory) -> Result<Outcome, Refusal> {
    let meta = state.meta().ok_or(Refusal::NotBootstrapped)?;
    // C7: an older one that arrives late changes nothing.
    if directory.generation <= meta.directory.generation {
        return Ok(Outcome::Applied);
    }
    // The agreement on this generation is over, and the one on the next generation begins empty.
    let moved = Meta {
        // Who has no vote yet goes on reading, from the voters of now.
        survey_open: state.rules().must_survey(&meta.directory, directory) || !meta.votes,
        next: Default::default(),
        directory: directory.clone(),
        ..meta.clone()
    };
    state.put_meta(moved);
    // What was remembered of a Region that left must not be held against its next incarnation (A5).
    state.forget_peer_positions();
    state.note_lockouts();
    Ok(Outcome::Applied)
}

/// What a voter of the generation before has promised, accepted and learned.
pub(super) fn merge(
    state: &mut State,
    index: u64,
    copies: &[(KeyId, Register)],
) -> Result<Outcome, Refusal> {
    copies
        .iter()
        .filter(|(key, _)| key.is_multi_region())
        .try_for_each(|(key, copy)| {
            registers::merge(state, key, copy);
            // A committed record takes effect as if it had been pulled (rule 10).
            let committed = copy.committed.as_deref().cloned();
            registers::commit(state, index, committed.as_slice()).map(|_| ())
        })?;
    Ok(Outcome::Applied)
}

/// An operator's decision about messages; votes and keys are untouched.
pub(super) fn isolate(
    state: &mut State,
    region: &kms_types::Region,
    isolated: bool,
) -> Result<Outcome, Refusal> {
    let mut meta = state.meta().ok_or(Refusal::NotBootstrapped)?.clone();
    // To resume messages is possible after the Region has left, too.
    if !meta.directory.voters.contains_key(region) && isolated {
        return Err(Refusal::UnknownRegion(region.clone()));
    }
    let changed = if isolated {
        meta.isolated.insert(region.clone())
    } else {
        meta.isolated.remove(region)
    };
    if changed {
        state.put_meta(meta);
    }
    Ok(Outcome::Applied)
}

/// Enough voters of the generation before were read.
pub(super) fn finish_survey(state: &mut State, generation: u64) -> Result<Outcome, Refusal> {
    let meta = state.meta().ok_or(Refusal::NotBootstrapped)?;
    // A survey that was overtaken by the next change says nothing about that one.
    if meta.directory.generation == generation && meta.survey_open {
        let read = Meta {
            survey_open: false,
            votes: true,
            ..meta.clone()
        };
        let is_newcomer = !meta.votes;
        state.put_meta(read);
        if is_newcomer {
            registers::return_to_keys(state);
        }
    }
    Ok(Outcome::Applied)
}

#[cfg(test)]
mod tests;
