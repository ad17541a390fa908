//! Decides, without I/O, how a thief is cut off, and whether that is done.

use kms_admin::pins::RegionPins;
use kms_failover::risk::secrets::SecretKind;
use kms_os::table::escape_text;
use kms_types::{NodeId, Region};
use std::collections::BTreeSet;

use crate::{Remainder, thefts::Exposures};

const SESSIONS: &str = "Once you have replaced the credentials that it lists, a repetition ends the \
    sessions of every Region";

/// What ends the stolen node's membership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CutOff {
    RemoveNode,
    RemoveWitness,
    /// The Region needs another node first, or a recovery.
    OnlyNode,
    /// It was removed or replaced, or its Region recovered.
    Gone,
}

/// The members that one node reports.
pub(super) struct MemberList<R> {
    pub(super) of: NodeId,
    /// Higher for a node that knows more.
    pub(super) rank: R,
    pub(super) members: Vec<NodeId>,
}

/// Returns the nodes that may be members. The `stolen` one may say anything, so it is not heard.
pub(super) fn members<R: Ord + Copy>(
    stolen: NodeId,
    lists: impl Iterator<Item = MemberList<R>>,
    pinned: impl Iterator<Item = NodeId>,
) -> BTreeSet<NodeId> {
    let best = lists.filter(|it| it.of != stolen).max_by_key(|it| it.rank);
    best.into_iter()
        .flat_map(|it| it.members)
        .chain(pinned)
        .collect()
}

/// Returns `true` if another node has taken this number since the plan.
pub(super) fn has_other_key(node: NodeId, planned: &RegionPins, pinned: &RegionPins) -> bool {
    let pins = planned.get(&node).zip(pinned.get(&node));
    pins.is_some_and(|(before, now)| before.key() != now.key())
}

/// Returns the members whose keys the plan has not shown. First pins have their own proof.
pub(super) fn newcomers(
    planned: &RegionPins,
    pinned: &RegionPins,
    listed: impl Iterator<Item = NodeId>,
) -> BTreeSet<NodeId> {
    let is_new = |node: &NodeId| match planned.contains_key(node) {
        true => has_other_key(*node, planned, pinned),
        false => !planned.is_empty(),
    };
    listed
        .chain(pinned.keys().copied())
        .filter(is_new)
        .collect()
}

impl CutOff {
    /// No `members` are known of a Region that is silent and has no pins.
    pub(super) fn new(
        node: NodeId,
        members: &BTreeSet<NodeId>,
        is_witness: bool,
        is_replaced: bool,
    ) -> Self {
        match members.len() {
            _ if is_replaced => Self::Gone,
            0 => Self::RemoveNode,
            _ if !members.contains(&node) => Self::Gone,
            1 if is_witness => Self::RemoveWitness,
            1 => Self::OnlyNode,
            _ => Self::RemoveNode,
        }
    }

    /// Returns the plan that the operator confirms.
    pub(super) fn losses(self, region: &Region, node: NodeId, pins: &RegionPins) -> Vec<String> {
        let first = match self {
            Self::RemoveNode => format!("this removes node {node} from `{region}`"),
            Self::RemoveWitness => {
                format!("this removes the witness `{region}` from the deployment")
            }
            Self::OnlyNode => format!(
                "this reports the theft of the only node of `{region}`, and goes on when you \
                 repeat it after adding a node or recovering the Region"
            ),
            Self::Gone => format!(
                "node {node} is NOT a member of `{region}`. Go on only if you have removed it yourself"
            ),
        };
        let rekey = format!(
            "It rekeys `{region}`, which ends the sessions that it has issued, and rotates the \
             exposed keys"
        );
        let kit = "It replaces the kit and its authority, which ends every operator's certificate. \
            You get a new operator directory";
        let rekey = (self != Self::RemoveWitness).then_some(rekey);
        let others = pins.iter().filter(|it| *it.0 != node);
        let others = Vec::from_iter(
            others.map(|(node, pin)| format!("node {node} at {}", escape_text(&pin.cluster))),
        );
        let others = (!others.is_empty()).then(|| {
            format!(
                "The new keys go to {}. Go on only if these are yours, and not stolen",
                others.join(", ")
            )
        });
        [
            Some(first),
            rekey,
            others,
            Some(kit.into()),
            Some(SESSIONS.into()),
        ]
        .into_iter()
        .flatten()
        .collect()
    }
}

pub(super) fn operator_losses() -> Vec<String> {
    let first = "this revokes that certificate in every Region. You get a new operator directory";
    vec![first.into(), SESSIONS.into()]
}

/// Only what the operator has to replace may still be listed. Unless the steps `have_succeeded`,
/// their failures say more.
pub(super) fn judge(left: &Exposures, have_succeeded: bool) -> Vec<Remainder> {
    use SecretKind::{Authority, DomainKey, Issuer, NodeKey, Operator, RootKey, SigningKey};
    let own = [
        Authority, Operator, NodeKey, SigningKey, RootKey, DomainKey, Issuer,
    ];
    let open = left.by_kind().filter(|(entry, ..)| {
        own.contains(&entry.kind)
            || entry.kind == SecretKind::Sessions && left.are_credentials_replaced()
    });
    let open = Vec::from_iter(open.map(|(entry, ..)| entry.name));
    let open = match open[..] {
        _ if !have_succeeded => None,
        [] => None,
        ["node-key"] => Some(Remainder::OtherReport),
        _ => Some(Remainder::StillExposed(open.join(", "))),
    };
    open.into_iter()
        .chain(unchecked(left, "the thief is locked out"))
        .collect()
}

pub(super) fn unchecked(exposed: &Exposures, what: &str) -> impl Iterator<Item = Remainder> {
    exposed.unchecked.iter().map(|why| Remainder::Unchecked {
        what: what.into(),
        why: escape_text(why),
    })
}

#[cfg(test)]
mod tests {
    use super::{CutOff::*, *};

    #[test]
    fn a_stolen_node_cannot_deny_that_it_is_a_member() {
        let list = |of, rank, members: &[NodeId]| MemberList {
            of,
            rank,
            members: members.to_vec(),
        };
        for (lists, pinned, is_member) in [
            (
                vec![list(1, 9, &[2, 3]), list(2, 1, &[1, 2, 3])],
                vec![],
                true,
            ),
            (vec![list(1, 9, &[2, 3])], vec![1, 2, 3], true),
            (
                vec![
                    list(1, 9, &[1, 2, 3]),
                    list(2, 1, &[1, 2, 3]),
                    list(3, 2, &[2, 3]),
                ],
                vec![2, 3],
                false,
            ),
        ] {
            assert_eq!(
                members(1, lists.into_iter(), pinned.into_iter()).contains(&1),
                is_member
            );
        }
    }

    #[test]
    fn a_key_or_a_number_that_the_plan_has_not_shown_needs_proof() {
        let pins = |keys: &[(NodeId, u8)]| {
            let pin = |key| kms_admin::pins::MemberPin::new("a:1", kms_crypto::KeyPin::of(&[key]));
            RegionPins::from_iter(keys.iter().map(|(node, key)| (*node, pin(*key))))
        };
        let planned = pins(&[(1, 1), (2, 2)]);
        for (pinned, listed, expected) in [
            (&[(2, 2)][..], vec![1, 2], None),
            (&[(1, 9), (2, 2)], vec![], Some(1)),
            (&[(2, 2), (7, 1)], vec![2, 7], Some(7)),
            (&[(2, 2)], vec![2, 7], Some(7)),
        ] {
            assert_eq!(
                newcomers(&planned, &pins(pinned), listed.into_iter()),
                BTreeSet::from_iter(expected)
            );
        }
        assert!(newcomers(&pins(&[]), &planned, 1..3).is_empty());
    }

    #[test]
    fn a_node_counts_as_gone_only_if_it_is_known_to_be() {
        for (members, is_witness, is_replaced, expected) in [
            (&[1, 2, 3][..], false, false, RemoveNode),
            (&[1, 2], true, false, RemoveNode),
            (&[], false, false, RemoveNode),
            (&[1], true, false, RemoveWitness),
            (&[1], false, false, OnlyNode),
            (&[1], false, true, Gone),
            (&[2], true, false, Gone),
        ] {
            let members = members.iter().copied().collect();
            assert_eq!(
                CutOff::new(1, &members, is_witness, is_replaced),
                expected,
                "{members:?}"
            );
        }
    }
}
