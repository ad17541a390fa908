//! Decides, without I/O, how a thief is cut off, and whether that is done.

use kms_failover::risk::secrets::SecretKind;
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
    pub(super) fn losses(self, region: &Region, node: NodeId) -> Vec<String> {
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
        [Some(first), rekey, Some(kit.into()), Some(SESSIONS.into())]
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
    let open =
        (have_succeeded && !open.is_empty()).then(|| Remainder::StillExposed(open.join(", ")));
    let unchecked = left.unchecked.iter().map(|why| Remainder::Unchecked {
        what: "the thief is locked out".into(),
        why: kms_os::table::escape_text(why),
    });
    open.into_iter().chain(unchecked).collect()
}

#[cfg(test)]
mod tests {
    use super::{CutOff::*, *};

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
