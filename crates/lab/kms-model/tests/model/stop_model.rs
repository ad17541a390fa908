//! Stops and bounds: the exhaustive model, its seeded bugs, and cases outside its limits.

use kms_crypto::Commitment;
use kms_model::stop::{
    StopScenario, StopSite, deployment, explore, restriction, seeded::Bug, settle, signed_order,
};
use kms_region::{
    Message, Offer, Order, Want,
    stop::{MAX_STOP_ORDERS, StopReply},
};
use kms_state::{
    Command, DirectoryChange, KeyAccess, Level, OperatorKey,
    RestrictionKind::{self, Stop},
    RestrictionStage::{Confirmed, Imposed, Lifted},
    State,
};
use kms_types::{DeploymentId, Entropy, Epoch, MaterialId, RecordVersion, Timestamp};

const BOUND: RestrictionKind = RestrictionKind::Bound { bound_ms: 4_000 };

fn bounded() -> [StopSite; 3] {
    StopSite::deployment(Level::NEWEST).map(|mut site| {
        site.submit(signed_order(restriction(1, BOUND), Confirmed));
        site
    })
}

fn poll(from: &StopSite, to: &mut StopSite) -> StopReply {
    to.reply(
        &from.region,
        &from.exchange.poll(&from.state, &to.region, 0),
    )
}

fn pull(from: &mut StopSite, to: &mut StopSite) {
    let reply = poll(from, to);
    from.receive(&to.region, reply, 0);
    from.commit();
}

#[test]
fn every_scenario_keeps_the_invariants() {
    let max_polls = if std::env::var_os("MERIDIAN_TEST_FULL").is_some() {
        3
    } else {
        2
    };
    for (scenario, goal) in [
        (StopScenario::Replay, "stopped by a peer"),
        (StopScenario::Bound, "stopped by the bound"),
        (StopScenario::NewBound, "served under a lease"),
    ] {
        let result = explore(scenario, max_polls, None);
        println!("{scenario:?}: {result:?}");
        assert!(result.violation.is_none());
        assert!(result.reached.contains(goal) && result.reached.contains("served without a bound"));
    }
}

#[test]
fn rule_17_valid_orders_reach_every_region_and_no_others_count() {
    let max_polls = 1 + usize::from(std::env::var_os("MERIDIAN_TEST_FULL").is_some());
    let states = deployment::explore(max_polls, None).unwrap();
    println!("{states} states");
    assert!(states > 1_000);
}

#[test]
fn every_seeded_bug_is_found() {
    for bug in Bug::ALL {
        let (scenario, invariant) = match bug {
            Bug::AcceptUnsignedOrder => (StopScenario::Replay, "K8"),
            Bug::OperatorReplacesKit => {
                assert_eq!(deployment::explore(0, Some(*bug)), Err("K8"));
                continue;
            }
            Bug::LastOrderWins => (StopScenario::Replay, "B6"),
            Bug::StopLeaseBeforeOrders => (StopScenario::Bound, "rule 15"),
            Bug::StopLeaseFromMinority | Bug::StopLeaseFromReply | Bug::ReleaseBoundAlone => {
                (StopScenario::Bound, "B7")
            }
            Bug::TrustUnconfirmedBound => (StopScenario::NewBound, "B7"),
        };
        let found = explore(scenario, 1, Some(*bug)).violation;
        assert_eq!(
            found.as_ref().map(|found| found.0),
            Some(invariant),
            "{bug:?}: {found:?}"
        );
    }
}

#[test]
fn rule_15_regions_are_silent_unless_one_lacks_an_order() {
    let mut sites = StopSite::deployment(Level::NEWEST);
    let is_idle = |site: &StopSite| site.exchange.timeout_ms(&site.state, 0).is_none();
    assert!(sites.iter().all(is_idle));
    sites[0].submit(signed_order(restriction(1, Stop), Imposed));
    assert!(settle(&mut sites, 0));
    assert!(
        sites
            .iter()
            .all(|site| site.access(0) == KeyAccess::Stopped)
    );
    assert!(settle(&mut sites, 1_000) && sites.iter().all(is_idle));
}

#[test]
fn rule_15_a_replayed_stop_stays_lifted_after_a_restart() {
    let [mut a, ..] = StopSite::deployment(Level::NEWEST);
    a.submit(signed_order(restriction(1, Stop), Lifted));
    a.state = State::restore(a.state.records()).unwrap();
    a.submit(signed_order(restriction(1, Stop), Imposed));
    assert_eq!(a.access(0), KeyAccess::Allowed);
}

#[test]
fn k8_foreign_oversized_and_revoked_orders_are_refused() {
    let [mut a, ..] = StopSite::deployment(Level::NEWEST);
    let valid = signed_order(restriction(1, Stop), Imposed);
    let mut foreign = valid.clone();
    let mut oversized = valid.clone();
    let deployment = DeploymentId::from_random([9; 16]);
    foreign.order = Order {
        deployment,
        ..Order::decode(&valid.order).unwrap()
    }
    .encode();
    oversized.certificate = vec![0; 8 << 10];
    a.submit(foreign);
    a.submit(oversized);
    a.apply(Command::RevokeOperator {
        key: OperatorKey([0; 32]),
    });
    a.submit(valid);
    assert_eq!(a.state.stop_sequence(), 0);
}

#[test]
fn rule_15_an_earlier_level_stores_no_order() {
    let [mut old, ..] = StopSite::deployment(Level::COMPRESSED_AUDIT);
    old.submit(signed_order(restriction(1, Stop), Imposed));
    assert_eq!(old.state.stop_sequence(), 0);
}

#[test]
fn rule_15_surveys_and_material_wait_for_the_orders() {
    struct Ones;
    impl Entropy for Ones {
        fn fill(&mut self, bytes: &mut [u8]) {
            bytes.fill(1);
        }
    }
    let mut sites = StopSite::deployment(Level::NEWEST);
    let stop = restriction(1, Stop);
    let peer = sites[1].region.clone();
    let offer = Offer {
        receiver: kms_crypto::ReceiverKey::generate(&mut Ones)
            .public()
            .clone(),
        expires_at: Timestamp::default(),
        wants: vec![Want {
            key: stop.key,
            material: MaterialId::from_bytes([1; 32]),
            commitment: Commitment([1; 32]),
            version: RecordVersion {
                epoch: Epoch {
                    counter: 1,
                    region: peer.clone(),
                },
                n: 1,
            },
        }],
    };
    let messages = [
        Message::Offer(offer),
        Message::Survey { after: None },
        Message::Greeting,
    ];
    let waiting = |site: &StopSite| {
        messages
            .each_ref()
            .map(|message| site.exchange.must_wait(&site.state, &peer, message))
    };
    sites[0].submit(signed_order(stop, Imposed));
    assert_eq!(waiting(&sites[0]), [true, true, false]);
    assert!(settle(&mut sites, 0));
    assert_eq!(waiting(&sites[0]), [false; 3]);
}

#[test]
fn rule_16_only_the_last_page_renews_the_lease() {
    let [mut a, mut b, _] = bounded();
    for number in (2..).take(MAX_STOP_ORDERS) {
        b.submit(signed_order(restriction(number, Stop), Lifted));
    }
    pull(&mut a, &mut b);
    assert_eq!(a.access(0), KeyAccess::LeaseExpired);
    pull(&mut a, &mut b);
    assert_eq!(a.access(2_999), KeyAccess::Allowed);
    assert_eq!(a.access(3_000), KeyAccess::LeaseExpired);
}

#[test]
fn rule_16_a_reply_to_an_earlier_leader_gives_no_lease() {
    let [mut a, mut b, _] = bounded();
    let reply = poll(&a, &mut b);
    a.change_leader();
    a.receive(&b.region, reply, 0);
    assert_eq!(a.access(0), KeyAccess::LeaseExpired);
}

#[test]
fn rule_16_a_new_directory_grants_leases_only_after_the_survey() {
    let [mut a, mut b, c] = bounded();
    let earlier = poll(&a, &mut b);
    let next = a
        .state
        .directory()
        .unwrap()
        .after(&DirectoryChange::Remove { region: c.region });
    let change = Command::CommitDirectory(Box::new(next.unwrap()));
    a.apply(change.clone());
    b.apply(change);
    a.apply(Command::FinishSurvey { generation: 2 });
    a.receive(&b.region, earlier, 0);
    pull(&mut a, &mut b);
    assert_eq!(a.access(0), KeyAccess::LeaseExpired);
    b.apply(Command::FinishSurvey { generation: 2 });
    pull(&mut a, &mut b);
    assert_eq!(a.access(0), KeyAccess::Allowed);
}
