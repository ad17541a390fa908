//! Rule 10 among Regions that have nothing new.

use super::{
    identity::put,
    world::{World, region},
};
use kms_region::{Alarm, Config};

fn quiet(mut world: World) -> World {
    world.settle(5_000);
    world.delivered.clear();
    world
}

#[test]
fn quiet_regions_hardly_pull_and_yet_hear_each_other() {
    let mut world = quiet(World::with_identity(&["a", "b", "w"]));
    for _ in 0..1_000 {
        world.settle(100);
        let status = world.site("b").machine.as_ref().unwrap().status();
        for peer in status.peers.values() {
            let oldest = peer.last_heard.unwrap().min(peer.level_at);
            assert!(world.now.millis_since(oldest) < Config::default().silence_ms / 2);
        }
    }
    let count = |name| world.delivered.get(name).copied().unwrap_or_default();
    assert!(count("pull") * 10 < count("hint"), "{:?}", world.delivered);
    assert_eq!(count("identity-pull"), 0);
    assert_eq!(world.alarms, []);
}

#[test]
fn a_lost_hint_is_made_up_for_by_the_next() {
    let mut world = quiet(World::replicated(&["a", "b", "w"]));
    world.cut_off("w");
    world.rotate("a").unwrap();
    world.settle(400);
    assert_ne!(world.committed("w"), world.committed("a"));
    world.heal();
    world.settle(Config::default().hint_ms);
    assert_eq!(world.committed("w"), world.committed("a"));
}

#[test]
fn a_lost_hint_of_the_identity_home_is_made_up_for_by_the_next() {
    let mut world = quiet(World::with_identity(&["a", "b", "w"]));
    world.cut_off("b");
    put(&mut world, "a", "ann", "1");
    world.settle(200);
    assert!(world.state("b").identity().is_empty());
    world.heal();
    world.settle(Config::default().hint_ms + 200);
    assert_eq!(world.state("b").identity().len(), 1);
}

/// As an earlier release does not.
#[test]
fn a_peer_that_repeats_no_hints_is_pulled_from() {
    let mut world = quiet(World::replicated(&["a", "b", "w"]));
    world.cut.insert((region("a"), region("b")));
    world.settle(Config::default().quiet_pull_ms + 200);
    assert!(world.delivered.contains_key("pull"));
}

#[test]
fn a_peer_that_hints_and_does_not_hear_raises_the_alarm() {
    let mut world = quiet(World::replicated(&["a", "b", "w"]));
    world.cut.insert((region("a"), region("b")));
    world.settle(Config::default().alarm_ms * 3 / 2);
    let is_of_b =
        |alarm: &Alarm| matches!(alarm, Alarm::PeerBehind { region: of, .. } if *of == region("b"));
    let mut alarms = world.alarms.iter();
    assert!(alarms.any(|(at, alarm)| *at == region("a") && is_of_b(alarm)));
}

#[test]
fn regions_that_start_apart_hint_at_the_same_moment() {
    let mut world = quiet(World::replicated(&["a", "b", "w"]));
    world.settle(400);
    world.restart("b");
    let mut world = quiet(world);
    let mut counts = Vec::new();
    for _ in 0..Config::default().hint_ms / 50 {
        world.settle(50);
        counts.extend(world.delivered.remove("hint"));
    }
    assert_eq!(counts, [6]);
}
