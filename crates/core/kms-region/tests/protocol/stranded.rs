//! Rule 9: keys whose primary is lost and whose only other holder cannot be promoted.

use kms_region::{DirectoryResult, Force, KeyResult, Message};
use kms_state::{Command, DirectoryChange};

use super::{
    renewal::lose_and_renew,
    unheld::{a_is_let_in, a_is_removed},
    world::{World, key_id, region},
};

const ALL: [&str; 3] = ["a", "b", "w"];

/// `b` accepts its own removal from the key, and `a` never hears of that.
fn b_accepts_its_removal(world: &mut World) {
    for _ in 0..200 {
        for parcel in std::mem::take(&mut world.net) {
            let is_lost = match parcel.2 {
                Message::Accept { .. } => parcel.1 != region("b"),
                Message::Accepted { .. } => true,
                _ => false,
            };
            if !is_lost {
                world.deliver(parcel);
            }
        }
        world.pass(20);
    }
    let register = world.state("b").register(&key_id()).unwrap();
    assert!(!register.accepted.as_ref().unwrap().is_member(&region("b")));
    assert!(world.committed("b").is_active_member(&region("b")));
}

fn lose_a(world: &mut World) {
    world.stop("a");
    world.net.clear();
    world.settle(10_000);
}

fn promote_b(world: &mut World, force: Force, request: u64) -> KeyResult {
    world.promote("b", force, request);
    world.settle(3_000);
    world.result(request).clone()
}

/// Neither a promotion nor the removal of `a` is possible, until the promotion is unsafe.
fn b_is_promoted_only_unsafely(world: &mut World) {
    assert_eq!(
        promote_b(world, Force::Safe, 10),
        KeyResult::NotActiveMember
    );
    world.remove_losing_keys("b", "a", 11);
    let refused = &world.directory_reports[&11];
    assert!(matches!(refused, DirectoryResult::StillPrimary { .. }));

    let result = promote_b(world, Force::Unsafe, 12);
    assert!(
        matches!(result, KeyResult::PromotedUnsafely { .. }),
        "{result}"
    );
    let record = world.assert_converged();
    assert!(record.primary == region("b") && record.unsafe_promotions == 1);
    assert!(world.holds("b", 1));
    a_is_removed(world, "b", 13);
    world.assert_settled();
}

#[test]
fn rule_9_an_unfinished_eviction_of_the_last_holder_is_undone() {
    let mut world = World::replicated(&ALL);
    world.evict("a", "b", 1);
    b_accepts_its_removal(&mut world);
    lose_a(&mut world);
    b_is_promoted_only_unsafely(&mut world);
    a_is_let_in(&mut world, "b", 20);
}

#[test]
fn rule_9_an_unfinished_deletion_of_the_last_replica_is_carried_out_by_that_replica() {
    let mut world = World::replicated(&ALL);
    let schedule = Command::ScheduleDeletion {
        key: key_id(),
        window_days: 7,
    };
    world.run("b", schedule);
    world.pass_days(8);
    b_accepts_its_removal(&mut world);
    lose_a(&mut world);
    b_is_promoted_only_unsafely(&mut world);
    // As the primary it waits for a window of its own (D1).
    assert!(world.holds("b", 1));
    world.pass_days(8);
    world.settle(3_000);
    let record = world.assert_converged();
    assert!(record.is_destroyed() && !record.is_given_up());
}

#[test]
fn rule_9_an_eviction_stands_while_its_primary_runs() {
    let mut world = World::replicated(&ALL);
    world.evict("a", "b", 1);
    b_accepts_its_removal(&mut world);
    let result = promote_b(&mut world, Force::Unsafe, 2);
    assert!(!matches!(result, KeyResult::PromotedUnsafely { .. }));
    world.settle(30_000);
    assert!(!world.assert_converged().is_member(&region("b")));
}

#[test]
fn rule_9_an_eviction_stands_if_another_region_holds_the_key() {
    let mut world = World::replicated(&["a", "b", "c"]);
    world.evict("a", "b", 1);
    b_accepts_its_removal(&mut world);
    lose_a(&mut world);
    let result = promote_b(&mut world, Force::Unsafe, 2);
    assert_eq!(result, KeyResult::NotActiveMember);
}

#[test]
fn rule_12_a_last_holder_without_a_copy_gives_the_key_up_on_command() {
    let mut world = World::new(&["a", "b", "c", "w"]);
    let backup = world.state("b").clone();
    world.replicate("a", "b");
    world.settle(2_000);
    lose_and_renew(&mut world, "b", "c", &backup, Force::Safe);
    lose_a(&mut world);
    assert!(world.committed("c").is_active_member(&region("b")));
    // The material may come back with `a`, as long as that is not removed.
    let result = promote_b(&mut world, Force::Unsafe, 1);
    assert_eq!(result, KeyResult::NotActiveMember);
    let remove = DirectoryChange::Remove {
        region: region("a"),
    };
    world.change_directory("b", remove, Force::Safe, 2);
    let unconfirmed = &world.directory_reports[&2];
    assert!(matches!(unconfirmed, DirectoryResult::LastHolder { .. }));

    a_is_removed(&mut world, "b", 3);
    let result = promote_b(&mut world, Force::Safe, 4);
    assert_eq!(result, KeyResult::NotActiveMember);
    let result = promote_b(&mut world, Force::Unsafe, 5);
    assert_eq!(result, KeyResult::Destroyed);
    assert!(world.assert_converged().is_given_up());
    a_is_let_in(&mut world, "c", 6);
}
