//! Rule 12: which changes of the directory this Region refuses by itself.

use kms_state::{ControlRecord, Directory, DirectoryChange};
use kms_types::Region;
use std::sync::Arc;

use crate::{DirectoryResult, Force, Losses, context::Context, is_last_holder_without_copy};

pub(super) fn refused(
    cx: &Context,
    change: &DirectoryChange,
    force: Force,
    losses: Losses,
) -> Option<DirectoryResult> {
    let Some(directory) = cx.state.directory() else {
        return Some(DirectoryResult::NotVoter);
    };
    if cx.state.is_excluded() || !cx.state.has_vote() {
        return Some(DirectoryResult::NotVoter);
    }
    let is_made = match change {
        DirectoryChange::Add { region, voter, .. }
        | DirectoryChange::Renew { region, voter, .. } => {
            directory.voters.get(region) == Some(voter)
        }
        DirectoryChange::Rekey {
            region,
            verifying_key,
        } => directory.signs_with(region, verifying_key),
        _ => false,
    };
    if is_made {
        // A repeated command, whose first answer was lost.
        return Some(DirectoryResult::Changed {
            generation: directory.generation,
        });
    }
    if let Err(error) = directory.after(change) {
        return Some(DirectoryResult::Refused(error));
    }
    match change {
        DirectoryChange::Remove { region } | DirectoryChange::Renew { region, .. }
            if *region == cx.region =>
        {
            Some(DirectoryResult::Own)
        }
        DirectoryChange::Remove { region } => refused_removal(cx, region, directory, losses),
        // A holder that lost its copy with its own disks can neither lead a key nor leave it before
        // the key has its primary back.
        DirectoryChange::Renew { .. } if losses == Losses::Accepted => None,
        // It goes on with the keys that it holds alone, and nothing is lost by letting it.
        DirectoryChange::Renew { region, .. } => {
            refused_removal(cx, region, directory, Losses::Accepted)
        }
        DirectoryChange::Add { .. }
        | DirectoryChange::Link { .. }
        | DirectoryChange::Rekey { .. }
        | DirectoryChange::Withdraw => {
            (force == Force::Unsafe).then_some(DirectoryResult::OnlyRemovalIsForced)
        }
    }
}

/// A key gets another primary before its own goes. One that no other Region holds cannot, and is
/// lost (docs/adr/0018).
fn refused_removal(
    cx: &Context,
    region: &Region,
    directory: &Directory,
    losses: Losses,
) -> Option<DirectoryResult> {
    let committed = cx
        .state
        .registers()
        .filter_map(|(_, register)| register.committed.as_ref());
    let led = committed.filter(|record| record.primary == *region && !record.is_destroyed());
    let has_successor = |record: &&Arc<ControlRecord>| {
        record
            .other_holder(directory, region, cx.state.rules())
            .is_some()
            && !is_last_holder_without_copy(&cx.state, record)
    };
    let (held, lost): (Vec<_>, Vec<_>) = led.partition(has_successor);
    if !held.is_empty() {
        return Some(DirectoryResult::StillPrimary {
            region: region.clone(),
            keys: held.len(),
        });
    }
    let example = lost.first().filter(|_| losses == Losses::Refused)?.key;
    Some(DirectoryResult::LastHolder {
        region: region.clone(),
        keys: lost.len(),
        example,
    })
}
