//! Rule 21: a promoted Region records whose keys it took, and a failback returns them.

use kms_region::{Force, Input, PromoteOptions, PromoteScope};

use super::world::{World, key_id, region, requested};

fn promote(world: &mut World, at: &str) {
    world.promote(at, Force::Safe, world.reports.len() as u64 + 1);
    world.settle(5_000);
    assert_eq!(world.committed(at).primary, region(at));
}

fn fail_back(world: &mut World, to: &str, holder: &str) {
    let input = Input::Promote {
        scope: PromoteScope::AllOf(region(holder)),
        force: Force::Safe,
        options: PromoteOptions {
            failback: Some(vec![key_id()]),
            ..PromoteOptions::default()
        },
        request: world.reports.len() as u64 + 1,
    };
    world.input(&region(to), Some(input));
    world.settle(2_000);
}

/// The Region from which `at` has taken the key, unless that has it back.
fn owed_by(world: &World, at: &str) -> Option<kms_types::Region> {
    let takeover = world.state(at).takeover(&key_id());
    takeover
        .filter(|it| !it.is_returned)
        .map(|it| it.from.clone())
}

#[test]
fn failbacks_undo_a_chain_of_promotions_and_record_none() {
    let mut world = World::replicated(&["a", "b", "c"]);
    promote(&mut world, "b");
    promote(&mut world, "c");
    assert_eq!(owed_by(&world, "c"), Some(region("b")));
    fail_back(&mut world, "b", "c");
    assert_eq!(
        ["b", "c"].map(|it| owed_by(&world, it)),
        [Some(region("a")), None]
    );
    fail_back(&mut world, "a", "b");
    assert_eq!(world.assert_converged().primary, region("a"));
    assert_eq!(
        ["a", "b", "c"].map(|it| owed_by(&world, it)),
        [None, None, None]
    );
}

#[test]
fn a_failback_moves_no_key_of_another_primary() {
    let mut world = World::replicated(&["a", "b", "c"]);
    promote(&mut world, "c");
    fail_back(&mut world, "a", "b");
    assert_eq!(world.assert_converged().primary, region("c"));
}

#[test]
fn a_candidate_that_missed_a_promotion_records_the_real_former_primary() {
    let mut world = World::replicated(&["a", "b", "c"]);
    world.cut_off("c");
    promote(&mut world, "b");
    world.stop("b");
    world.net.clear();
    world.heal();
    promote(&mut world, "c");
    assert_eq!(owed_by(&world, "c"), Some(region("b")));
}

#[test]
fn a_primary_that_the_owner_has_chosen_since_is_no_takeover() {
    let mut world = World::replicated(&["a", "b", "c"]);
    promote(&mut world, "b");
    for (from, to) in [("b", "c"), ("c", "b")] {
        let handover = world
            .committed(from)
            .update_primary(region(to), world.now, requested());
        world.propose(from, handover.unwrap(), None);
        world.settle(2_000);
    }
    assert_eq!(world.assert_converged().primary, region("b"));
    assert_eq!(["b", "c"].map(|it| owed_by(&world, it)), [None, None]);
}
