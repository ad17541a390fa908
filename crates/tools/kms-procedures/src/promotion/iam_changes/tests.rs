//! Runs the decision against a model of Regions and their links to the candidate.

use kms_admin::admin_messages::DirectoryStatus;
use kms_state::Position;
use proptest::prelude::*;

use super::*;

const CANDIDATE: &str = "candidate";
const STEP_MS: u64 = 200;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Link {
    Up,
    /// The Region has just started, and connects after this time.
    ConnectsAt(u64),
    /// Messages stopped this long before the command.
    CutSince(u64),
    /// The Region still receives the candidate's messages.
    OneWay,
    /// Whether the candidate, and not the Region, has been told to isolate the other.
    Isolated {
        by_candidate: bool,
    },
}

#[derive(Debug, Clone)]
struct Peer {
    sequence: u64,
    level: u32,
    link: Link,
}

impl Peer {
    /// Returns `true` if the protocol would now give the candidate this Region's changes.
    fn delivers(&self, now_ms: u64) -> bool {
        self.level >= 8
            && match self.link {
                Link::Up => true,
                Link::ConnectsAt(at_ms) => now_ms >= at_ms,
                Link::CutSince(_) | Link::OneWay | Link::Isolated { .. } => false,
            }
    }

    /// Returns the age of the last message that the candidate has, and of the one that this has.
    fn last_heard_ms(&self, now_ms: u64) -> [Option<u64>; 2] {
        match self.link {
            Link::Up => [Some(100); 2],
            Link::ConnectsAt(at_ms) => [(now_ms >= at_ms).then_some(100); 2],
            Link::CutSince(ms) => [Some(ms + now_ms); 2],
            Link::OneWay => [Some(now_ms), Some(100)],
            Link::Isolated { .. } => [Some(now_ms); 2],
        }
    }
}

fn status(region: &str, sequence: u64, level: u32) -> NodeStatus {
    let epoch = None;
    NodeStatus {
        region: region.into(),
        level,
        uptime_ms: 1_000_000,
        identity_position: Some(kms_state::encode(&Position { epoch, sequence })),
        directory: Some(DirectoryStatus::default()),
        ..NodeStatus::default()
    }
}

fn observe(own: u64, peers: &[Peer], now_ms: u64) -> (NodeStatus, Vec<NodeStatus>) {
    let heard = |region: &str, last_heard_ms| PeerRegion {
        region: region.into(),
        last_heard_ms,
        ..PeerRegion::default()
    };
    let mut candidate = status(CANDIDATE, own, 9);
    let mut others = Vec::new();
    for (number, peer) in peers.iter().enumerate() {
        let name = number.to_string();
        let mut other = status(&name, peer.sequence, peer.level);
        let [by_candidate, by_peer] = peer.last_heard_ms(now_ms);
        candidate.peer_regions.push(heard(&name, by_candidate));
        other.peer_regions.push(heard(CANDIDATE, by_peer));
        match peer.link {
            Link::ConnectsAt(_) => other.uptime_ms = now_ms,
            Link::Isolated { by_candidate: true } => {
                candidate.directory.as_mut().unwrap().isolated.push(name);
            }
            Link::Isolated { .. } => {
                other.directory.as_mut().unwrap().isolated = vec![CANDIDATE.into()];
            }
            _ => {}
        }
        others.push(other);
    }
    (candidate, others)
}

/// Returns the final decision, and its time.
fn settle(own: u64, peers: &[Peer]) -> (IamDecision, u64) {
    let decisions = (0..=START_MS).step_by(STEP_MS as usize).map(|now_ms| {
        let (candidate, others) = observe(own, peers, now_ms);
        let waited = Duration::from_millis(now_ms);
        (decide(&candidate, &others, waited), now_ms)
    });
    let mut decisions = decisions.filter(|(decision, _)| *decision != IamDecision::Wait);
    decisions.next().expect("the wait never ends")
}

fn peer() -> impl Strategy<Value = Peer> {
    let link = prop_oneof![
        Just(Link::Up),
        (0..8_000_u64).prop_map(Link::ConnectsAt),
        (0..6_000_u64).prop_map(Link::CutSince),
        Just(Link::OneWay),
        any::<bool>().prop_map(|by_candidate| Link::Isolated { by_candidate }),
    ];
    (0..4_u64, 7..10_u32, link).prop_map(|(sequence, level, link)| Peer {
        sequence,
        level,
        link,
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(5_000))]

    #[test]
    fn no_change_of_a_running_region_is_lost_and_no_loss_is_advised_that_waiting_avoids(
        own in 0..4_u64,
        peers in prop::collection::vec(peer(), 0..4),
    ) {
        let newest = peers.iter().map(|it| it.sequence).fold(own, u64::max);
        let available = |now_ms| {
            let delivering = peers.iter().filter(|it| it.delivers(now_ms));
            delivering.map(|it| it.sequence).fold(own, u64::max)
        };
        match settle(own, &peers) {
            (IamDecision::Proceed, now_ms) => {
                prop_assert_eq!(available(now_ms), newest);
                prop_assert!(own < newest || now_ms == 0, "an ordinary failover has waited");
            }
            _ => prop_assert!(available(u64::MAX) < newest),
        }
    }
}

#[test]
fn a_home_that_has_isolated_the_candidate_is_named() {
    let home = Peer {
        sequence: 2,
        level: 9,
        link: Link::Isolated {
            by_candidate: false,
        },
    };
    let named = IamDecision::Behind(vec!["0".into()]);
    assert_eq!(settle(1, &[home]), (named, HEARD_MS));
}

#[test]
fn a_position_that_cannot_be_read_counts_as_ahead() {
    let other = NodeStatus {
        identity_position: None,
        ..status("other", 0, 9)
    };
    let decision = decide(&status(CANDIDATE, 5, 9), &[other], Duration::MAX);
    assert_eq!(decision, IamDecision::Behind(vec!["other".into()]));
}
