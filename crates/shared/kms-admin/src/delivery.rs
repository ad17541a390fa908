//! What the holder of the recovery kit gives to one node (docs/adr/0038-the-root-of-trust.md).

use kms_region::OrderedAction;
use kms_rootkey::Seal;
use kms_types::{KeyId, NodeId, Region, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

use crate::admin_messages::Member;

/// Why a node refuses a secret that has been replaced since.
pub const RETIRED_SECRET: &str = "the saved secret is retired: repeat the command for a new one";

/// The bytes of a root key, or the seed of a signing key.
pub type KeyBytes = Zeroizing<[u8; 32]>;

/// The content of a delivery.
#[derive(Serialize, Deserialize)]
pub enum Delivery {
    /// Keys to put in front of the node's own, the newest first. Either list may be empty.
    Keys {
        /// Root keys.
        root: Vec<KeyBytes>,
        /// New recipients for them; by default the node keeps its present ones.
        seal: Option<Seal>,
        /// Signing keys.
        signing: Vec<KeyBytes>,
    },
    /// Replaces `[tls] ca`.
    Authorities(String),
    /// Certificates for the keys that the node has.
    Certificates(NodeCertificates),
    /// Replaces the secret of a root or service credential.
    Credential {
        /// Its access key id.
        id: String,
        /// Only one node of the identity home gets it. The others just stop expecting their own.
        secret: Option<Zeroizing<String>>,
    },
    /// Rotates the next keys whose material a thief has.
    RotateExposedKeys {
        /// The last key of the previous delivery.
        after: Option<KeyId>,
        /// For each robbed Region, the date up to which it takes material for stolen.
        until: BTreeMap<Region, Timestamp>,
    },
}

/// One node's certificates, in PEM.
#[derive(Serialize, Deserialize)]
pub struct NodeCertificates {
    /// Replaces `[tls] cert`.
    pub node: String,
    /// The certificate and the key that replace `[tls] issuer`, if the node has one.
    pub issuer: (String, Zeroizing<String>),
    /// Replaces `[api_tls] cert`.
    pub api: Option<String>,
}

/// Returns what the kit signs. A node draws a new `challenge` for each delivery.
pub fn action(challenge: &[u8], content: &[u8]) -> OrderedAction {
    let digest = kms_crypto::sha256(&[&kms_crypto::sha256(&[challenge]), content]);
    OrderedAction::Deliver { digest }
}

/// Returns `true` if so many members have a new key that the old one can be retired.
pub fn are_enough(
    members: &[Member],
    accepts_majority: bool,
    has: impl Fn(NodeId) -> bool,
) -> bool {
    let voters = members.iter().filter(|it| it.voter);
    let has_majority = voters.clone().filter(|it| has(it.node)).count() * 2 > voters.count();
    members.iter().all(|it| has(it.node)) || accepts_majority && has_majority
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_is_one_of_voters_and_counts_only_if_it_is_accepted() {
        let members = [1, 2, 3, 4, 5].map(|node| Member {
            node,
            voter: node < 5,
            ..Member::default()
        });
        for (served, with_majority, without) in [
            (&[1, 2, 3, 4, 5][..], true, true),
            (&[1, 2, 3, 4], true, false),
            (&[1, 2, 3], true, false),
            (&[1, 2, 5], false, false),
        ] {
            let enough = |accepts| are_enough(&members, accepts, |node| served.contains(&node));
            assert_eq!((enough(true), enough(false)), (with_majority, without));
        }
    }
}
