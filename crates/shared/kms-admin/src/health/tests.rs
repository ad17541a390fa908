//! Builds the reports of every combination of faults, and compares the verdict with the truth.

use super::*;
use crate::{admin_messages as pb, operator::view};

const NODES: [u64; 3] = [1, 2, 3];

/// Three bits for each node. Node 1 led before any node was cut off.
struct World(u32);

impl World {
    const CUT_OFF: u64 = 0;
    const BAD_DISK: u64 = 1;
    const SILENT: u64 = 2;

    fn has(&self, node: u64, fault: u64) -> bool {
        self.0 >> ((node - 1) * 3 + fault) & 1 == 1
    }

    fn leader(&self) -> Option<u64> {
        let mut connected = NODES
            .into_iter()
            .filter(|node| !self.has(*node, Self::CUT_OFF));
        connected.next().filter(|_| connected.next().is_some())
    }

    fn serves(&self, node: u64) -> bool {
        self.leader().is_some() && !self.has(node, Self::CUT_OFF) && !self.has(node, Self::BAD_DISK)
    }

    fn report(&self, node: u64) -> NodeView {
        let is_cut = |node| self.has(node, Self::CUT_OFF);
        let leader = self.leader().filter(|_| !is_cut(node)).unwrap_or(1);
        let member = |other| pb::Member {
            node: other,
            voter: true,
            last_heard_ms: (node == leader)
                .then_some(u64::from(is_cut(node) || is_cut(other)) * 30_000),
            ..Default::default()
        };
        view(pb::NodeStatus {
            node,
            term: leader,
            leader: Some(leader),
            role: if node == leader {
                pb::Role::Leader
            } else {
                pb::Role::Follower
            }
            .into(),
            ready: Some(self.serves(node)),
            members: NODES.map(member).into(),
            ..Default::default()
        })
    }

    fn observe(&self) -> Observations {
        let heard = NODES
            .into_iter()
            .filter(|node| !self.has(*node, Self::SILENT));
        Observations {
            views: heard.map(|node| self.report(node)).collect(),
            ..Default::default()
        }
    }
}

#[test]
fn no_verdict_contradicts_what_the_nodes_do() {
    let mut verdicts = BTreeSet::new();
    for world in (0..1 << 9).map(World) {
        let health = world.observe().judge("");
        let serving = NODES.into_iter().filter(|node| world.serves(*node)).count();
        let any = |fault| NODES.into_iter().any(|node| world.has(node, fault));
        let is_true = match health.availability {
            Availability::Healthy => world.0 == 0,
            Availability::Unknown => any(World::SILENT),
            Availability::Degraded => world.0 != 0 && serving > 0,
            Availability::Down => serving == 0,
        };
        assert!(is_true, "{:09b}: {health:?}", world.0);
        let leader = world
            .leader()
            .filter(|node| !world.has(*node, World::SILENT));
        assert_eq!(health.leader, leader, "{:09b}", world.0);
        verdicts.insert(health.availability);
    }
    assert_eq!(verdicts.len(), 4);
}

#[test]
fn separate_copies_of_a_region_are_an_alarm() {
    let mut seen = World(0).observe();
    for view in &mut seen.views {
        view.incarnation = Some(view.node.to_string());
    }
    let health = seen.judge("");
    assert_eq!(health.availability, Availability::Degraded);
    assert!(health.alarms[0].contains("separate copies"));
}

#[test]
fn only_voters_count_towards_the_majority() {
    for are_voters in [false, true] {
        let mut seen = World(0).observe();
        seen.views.truncate(1);
        for member in &mut seen.views[0].members[1..] {
            member.voter = are_voters;
            member.last_heard_ms = None;
        }
        let alarms = seen.judge("").alarms.join("; ");
        assert!(alarms.contains("does not respond"), "{alarms}");
        assert_eq!(alarms.contains("no majority"), are_voters, "{alarms}");
    }
}
