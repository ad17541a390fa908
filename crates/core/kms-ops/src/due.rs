//! What the Region's leader proposes by itself when Region time, the replicated
//! median of the voters' clocks, has come: what EnableKeyRotation,
//! ScheduleKeyDeletion and the ValidTo of ImportKeyMaterial lead to. `apply` refuses whatever is
//! not due, so that a proposal made twice, or on an old view, does nothing. It is asked by
//! `kms-engine/src/timers.rs`.

use kms_state::{Command, Deadline, Key, Lifecycle, Origin, Proposal, State};
use kms_types::{NodeId, ProposalId, Region, RotationType, Timestamp};

use crate::{Env, cryptography::material, key_stores, keys::shared_properties};

/// Expiries of one round, and its other proposals. The rest waits for the next, so that a backlog
/// costs no unbounded work.
const MOST: usize = 64;
/// Deadlines that one round looks at. A key stays due for as long as it waits for other Regions.
const MOST_LOOKED_AT: usize = 4096;
/// Rotations between the same Regions, beyond which no automatic one begins: it would wait for the
/// same Region that is away, and the leaders would look after each of them all the time.
const MOST_ROTATIONS: usize = 256;

/// Automatic rotations, deletions of single-Region keys and expiries of imported material that are
/// due in Region time. The deletion of multi-Region keys is agreed between the Regions and not
/// proposed here: `kms-region/src/delete.rs`.
///
/// `after` is where this round begins, and is moved to where the next one has to: none when
/// all that is due was looked at.
pub fn due_proposals(
    view: &State,
    env: &mut Env<'_>,
    node: NodeId,
    after: &mut Option<Deadline>,
) -> Vec<Proposal> {
    let Some(region) = view.region() else {
        return Vec::new();
    };
    let now = view.region_time();
    let mut commands = key_stores::due(view, env);
    // ValidTo is a promise (`kms-state/src/apply/import.rs`): it waits for no other deadline.
    let expired = view.due_expiries(now).take(MOST);
    commands.extend(expired.map(|key| Command::ExpireMaterials { key }));
    // A key with two deadlines is listed twice; `apply` refuses the second proposal.
    let most = commands.len() + MOST;
    for (looked_at, deadline) in (1..).zip(view.due_after(after.take(), now)) {
        let key = view.key(&deadline.1);
        commands.extend(key.and_then(|key| due_command(view, region, key, now, env)));
        if commands.len() == most || looked_at == MOST_LOOKED_AT {
            *after = Some(deadline);
            break;
        }
    }
    let proposal = |command| Proposal {
        id: ProposalId::from_random(env.entropy.array()),
        origin: Origin::Service { node },
        // Nobody was authorized, so there is nothing to expect: `apply` compares the deadlines
        // itself.
        expect: None,
        command,
    };
    commands.into_iter().map(proposal).collect()
}

fn due_command(
    view: &State,
    region: &Region,
    key: &Key,
    now: Timestamp,
    env: &mut Env<'_>,
) -> Option<Command> {
    match key.lifecycle {
        Lifecycle::PendingDeletion { delete_at, .. }
            if delete_at <= now && key.multi_region.is_none() =>
        {
            Some(Command::DestroyKey { key: key.id })
        }
        // A disabled key keeps its schedule, and catches up once it is enabled again (section 5.2).
        Lifecycle::Enabled if key.rotation.automatic.is_some_and(|a| a.next_at <= now) => {
            rotation(view, region, key, RotationType::Automatic, env)
        }
        _ => None,
    }
}

/// Rotates a key whatever its policy and quota say. Returns `None` while that has to wait.
pub fn forced_rotation(view: &State, key: &Key, env: &mut Env<'_>) -> Option<Command> {
    rotation(view, view.region()?, key, RotationType::OnDemand, env)
}

/// A node without a domain key draws nothing: another leader will.
fn rotation(
    view: &State,
    region: &Region,
    key: &Key,
    trigger: RotationType,
    env: &mut Env<'_>,
) -> Option<Command> {
    let now = view.region_time();
    if key.multi_region.is_none() {
        let material = material::draw(env, &key.id, key.spec).ok()?;
        return Some(Command::Rotate {
            key: key.id,
            material,
            trigger,
            most_on_demand: u32::MAX,
        });
    }
    // One record at a time (rule 2). What is not proposed now is still due in the next round.
    let register = view.register(&key.id).filter(|r| !r.has_outstanding())?;
    let base = register
        .committed
        .as_deref()
        // Only the primary proposes, and one rotation ends before the next begins (rule 4).
        .filter(|r| r.primary == *region && r.staged().is_none())
        .filter(|r| view.rotations_like(r) < MOST_ROTATIONS)?;
    let material = material::draw(env, &key.id, key.spec).ok()?;
    // Refused while the key changes its primary (rule 8): whoever is primary then will find it due.
    let record = base
        .stage(shared_properties::announce(&material, now, trigger), now)
        .ok()?;
    Some(Command::ProposeRecord {
        record: Box::new(record),
        base: base.version.clone(),
        material: Some(material),
    })
}
