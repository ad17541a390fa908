//! The one verdict on a Region, from the reports of its nodes.

use kms_types::{Availability, NodeId};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    OperatorError,
    operator::{MemberView, NodeView},
};

/// A leader hears a running node several times in this period, also in an idle Region.
const HEARD_WITHIN_MS: u64 = 5_000;
/// Regions exchange messages every few seconds, and a handover for bad links takes less than this.
const MAX_PEER_SILENCE_MS: u64 = 20_000;
const MAX_REPLICATION_LAG_MS: u64 = 60_000;

/// What asking the nodes of a deployment has shown.
#[derive(Debug, Clone, Default)]
pub struct Observations {
    /// The reports of the nodes that responded, in all Regions.
    pub views: Vec<NodeView>,
    /// Why each of the others did not, by cluster address.
    pub errors: BTreeMap<String, String>,
    /// The observer runs on the nodes' machine, so a node that is silent does not serve.
    pub is_local: bool,
}

/// The verdict on a Region, with its reasons.
#[derive(Debug, Clone, Default)]
pub struct RegionHealth {
    /// The verdict.
    pub availability: Availability,
    /// The node that leads, in the newest term and with a quorum.
    pub leader: Option<NodeId>,
    /// The nodes that serve requests.
    pub serving: Vec<NodeId>,
    /// The members that did not respond.
    pub unreachable: Vec<NodeId>,
    /// Everything that needs attention, including the nodes' own alarms.
    pub alarms: Vec<String>,
    /// What could not be checked.
    pub unchecked: Vec<String>,
}

impl Observations {
    /// Adds the results of [`crate::operator::Operator::status`].
    pub fn extend(&mut self, results: Vec<Result<NodeView, OperatorError>>) {
        for result in results {
            match result {
                Ok(view) => self.views.push(view),
                Err(OperatorError::Node { address, error }) => {
                    _ = self.errors.insert(address, error.to_string())
                }
                // A timeout adds nothing to "does not respond".
                Err(_) => {}
            }
        }
    }

    /// Returns the reports of one Region.
    pub fn views_of<'a>(&'a self, region: &'a str) -> impl Iterator<Item = &'a NodeView> {
        self.views.iter().filter(move |view| view.region == region)
    }

    /// Returns the report of the node that knows most.
    pub fn best_view<'a>(&'a self, region: &'a str) -> Option<&'a NodeView> {
        self.views_of(region).max_by_key(|view| view.rank())
    }

    /// Returns what the next raise of a Region's level waits for. A leader that runs the previous
    /// release does not know of one, so any node's report counts.
    pub fn level_wait<'a>(&'a self, region: &'a str) -> Option<&'a String> {
        let mut views = self
            .best_view(region)
            .into_iter()
            .chain(self.views_of(region));
        views.find_map(|view| view.level_wait.as_ref())
    }

    /// Judges one Region.
    pub fn judge(&self, region: &str) -> RegionHealth {
        let Some(best) = self.best_view(region) else {
            return self.judge_silent();
        };
        let mut health = RegionHealth {
            leader: has_quorum(best).then_some(best.node),
            alarms: best.alarms.clone(),
            ..RegionHealth::default()
        };
        self.views_of(region)
            .for_each(|view| health.add_node(view, best));
        for member in &best.members {
            if self.views_of(region).all(|view| view.node != member.node) {
                health.add_silent(member, self);
            }
        }
        health.add_region(best);
        let with_seal = |it| {
            self.views_of(region)
                .find(|view| view.is_root_key_sealed == Some(it))
        };
        if let (Some(clear), Some(_)) = (with_seal(false), with_seal(true)) {
            health.alarms.push(format!(
                "the root key is sealed, but node {} has it in clear: run `meridian root-key seal \
                 --kit`, or give that node the sealed file",
                clear.node
            ));
        }
        let is_member = |view: &&NodeView| best.members.iter().any(|it| it.node == view.node);
        let mut members = self.views_of(region).filter(is_member);
        let differs = |it: &&NodeView| {
            let digests = it.callers_digest.as_ref().zip(best.callers_digest.as_ref());
            digests.is_some_and(|(own, other)| own != other)
        };
        if let Some(other) = members.find(differs) {
            health.alarms.push(format!(
                "nodes {} and {} have different [[credential]] or [[service]] entries, so one that \
                 you have removed may still work: make them equal, and restart the changed nodes",
                best.node, other.node
            ));
        }
        let split = check_one_copy(self.views_of(region)).err();
        health.alarms.extend(split.map(|error| error.to_string()));
        health.availability = match (
            health.serving.is_empty(),
            &*health.alarms,
            &*health.unchecked,
        ) {
            (true, ..) if self.may_serve_unseen(best, &health.unreachable) => Availability::Unknown,
            (true, ..) => Availability::Down,
            (false, [], []) => Availability::Healthy,
            (false, [], _) => Availability::Unknown,
            (false, ..) => Availability::Degraded,
        };
        health
    }

    /// Even a Region that no other Region hears may be serving its own clients.
    fn judge_silent(&self) -> RegionHealth {
        RegionHealth {
            availability: match self.is_local {
                true => Availability::Down,
                false => Availability::Unknown,
            },
            alarms: vec!["no node responds".into()],
            ..RegionHealth::default()
        }
    }

    /// Whether silent members could be serving: as a majority, or under a leader with a quorum.
    fn may_serve_unseen(&self, best: &NodeView, silent: &[NodeId]) -> bool {
        let is_silent = |member: &MemberView| silent.contains(&member.node);
        let has_leader =
            has_quorum(best) || best.leader.is_some_and(|leader| silent.contains(&leader));
        let is_possible = is_majority(best, is_silent) || has_leader && !silent.is_empty();
        is_possible && !self.is_local
    }
}

/// Checks that these nodes of one Region run the same copy of it.
pub fn check_one_copy<'a>(views: impl Iterator<Item = &'a NodeView>) -> Result<(), OperatorError> {
    let mut incarnations = BTreeSet::new();
    let mut histories = BTreeSet::new();
    for view in views.filter(|view| view.not_admitted.is_none()) {
        incarnations.extend(&view.incarnation);
        histories.extend(&view.history);
    }
    match incarnations.len().max(histories.len()) {
        0 | 1 => Ok(()),
        _ => Err(OperatorError::SeparateCopies),
    }
}

impl RegionHealth {
    fn add_node(&mut self, view: &NodeView, best: &NodeView) {
        let node = view.node;
        let member = best.members.iter().find(|member| member.node == node);
        let others = view
            .alarms
            .iter()
            .filter(|alarm| !best.alarms.contains(alarm));
        self.alarms
            .extend(others.map(|alarm| format!("node {node}: {alarm}")));
        let problem = match (&view.not_admitted, view.ready) {
            (Some(why), _) => format!("is not participating in its Region: {why}"),
            // The operator directory still lists a node that was removed, and it may still run.
            (None, _) if member.is_none() && !view.is_leader() => return,
            (None, Some(true)) => return self.serving.push(node),
            (None, _) => format!(
                "is not ready: {}",
                view.not_ready.as_deref().unwrap_or_default()
            ),
        };
        self.alarms.push(format!("node {node}: {problem}"));
    }

    fn add_silent(&mut self, member: &MemberView, seen: &Observations) {
        self.unreachable.push(member.node);
        let what = format!(
            "node {} at {} does not respond",
            member.node, member.cluster
        );
        let cause = seen.errors.get(&member.cluster);
        let cause = cause.map(|cause| format!(" ({cause})")).unwrap_or_default();
        match member.last_heard_ms {
            Some(ms) if ms < HEARD_WITHIN_MS && !seen.is_local => self.unchecked.push(format!(
                "{what} to this command and was not checked; the leader had contact with it {ms} ms \
                 ago{cause}"
            )),
            Some(ms) => self.alarms.push(format!("{what}; last contact {} s ago{cause}", ms / 1_000)),
            None => self.alarms.push(what + &cause),
        }
    }

    fn add_region(&mut self, best: &NodeView) {
        let mut raise =
            |applies: bool, alarm: &str| self.alarms.extend(applies.then(|| alarm.to_owned()));
        raise(
            !best.is_leader(),
            "no node that responds is the leader of this Region",
        );
        raise(
            best.is_leader() && self.leader.is_none(),
            "the last leader has lost its quorum",
        );
        raise(
            !self.unreachable.is_empty()
                && !is_majority(best, |member| !self.unreachable.contains(&member.node)),
            "no majority of nodes responds",
        );
        let directory = best.directory.as_ref();
        raise(
            directory.is_some_and(|it| it.removed || it.rolled_back_by.is_some()),
            "this Region was removed or rolled back, and does not serve requests",
        );
        for peer in &best.peers {
            let region = &peer.region;
            raise(
                peer.canary_age_ms > Some(MAX_REPLICATION_LAG_MS),
                &format!("replication from {region} is over a minute behind"),
            );
            raise(
                peer.last_heard_ms.or(peer.canary_age_ms) > Some(MAX_PEER_SILENCE_MS),
                &format!("no messages arrive from {region}"),
            );
        }
    }
}

fn is_heard(leader: &NodeView, member: &MemberView) -> bool {
    member.node == leader.node || member.last_heard_ms.is_some_and(|ms| ms < HEARD_WITHIN_MS)
}

fn has_quorum(view: &NodeView) -> bool {
    view.is_leader() && is_majority(view, |member| is_heard(view, member))
}

fn is_majority(view: &NodeView, counts: impl Fn(&MemberView) -> bool) -> bool {
    let voters = || view.members.iter().filter(|member| member.voter);
    voters().filter(|member| counts(member)).count() * 2 > voters().count()
}

#[cfg(test)]
mod tests;
