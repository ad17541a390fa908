//! Decides, without I/O, whether a job makes new keys or goes on with saved ones.

use kms_admin::{admin_messages::NodeStatus, delivery::are_enough};
use kms_rootkey::Seal;
use kms_types::NodeId;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, path::Path};
use zeroize::Zeroizing;

use super::KeyChange;
use crate::delivery::saved::{RegionKeys, root_name, signing_name};

/// A job that has saved new keys.
#[derive(Serialize, Deserialize)]
pub(in crate::delivery) struct KeyRun {
    pub(super) name: String,
    pub(super) has_root_key: bool,
    pub(super) has_signing_key: bool,
    pub(super) seal: Option<Seal>,
    pub(super) shares: Vec<Zeroizing<String>>,
    /// The keys of the nodes that may have received them.
    members: BTreeSet<String>,
    /// The signing key that was in use.
    signing_key_before: String,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum KeyPlan {
    NewKeys,
    Resume,
    /// The job has finished, but members that were down may lack its keys.
    ServeOthers,
}

impl KeyPlan {
    /// A job that `is_once` makes no keys after it has finished.
    pub(super) fn new(
        saved: &RegionKeys,
        name: &str,
        is_once: bool,
        members: &BTreeSet<String>,
        region: &NodeStatus,
    ) -> Self {
        let is_resumable = |run: &KeyRun| {
            let root_key = saved.root_keys.first().map(|it| root_name(&it.key));
            let signing_key = saved.signing_keys.first().map(signing_name);
            let in_use = &region.known_signing_key;
            // A member that has left may be a stolen one.
            run.members.is_subset(members)
                && !(run.has_root_key
                    && root_key.is_none_or(|it| region.retired_root_keys.contains(&it)))
                && (*in_use == run.signing_key_before || signing_key.as_ref() == Some(in_use))
        };
        let is_own = region.incarnation.as_ref() == Some(&saved.incarnation);
        match saved.run.as_ref().filter(|run| run.name == name) {
            Some(run) if is_own && is_resumable(run) => Self::Resume,
            None if is_own && is_once && saved.finished.contains(name) => Self::ServeOthers,
            _ => Self::NewKeys,
        }
    }
}

impl KeyRun {
    pub(super) fn new(
        change: KeyChange<'_>,
        members: BTreeSet<String>,
        region: &NodeStatus,
    ) -> Self {
        Self {
            name: change.name(),
            has_root_key: !matches!(change, KeyChange::SigningKey) && !region.root_keys.is_empty(),
            has_signing_key: change.has_signing_key(),
            seal: None,
            shares: Vec::new(),
            members,
            signing_key_before: region.known_signing_key.clone(),
        }
    }
}

impl RegionKeys {
    /// Drops the keys that the Region does not use.
    pub(super) fn keep_used(&mut self, region: &NodeStatus) {
        let incarnation = region.incarnation.clone().unwrap_or_default();
        if std::mem::replace(&mut self.incarnation, incarnation) != self.incarnation {
            self.finished.clear();
        }
        self.root_keys
            .retain(|it| region.root_keys.contains(&root_name(&it.key)));
        self.signing_keys
            .retain(|it| signing_name(it) == region.known_signing_key);
    }
}

impl<'a> KeyChange<'a> {
    pub(super) fn has_signing_key(self) -> bool {
        !matches!(self, Self::RootKey | Self::Seal { .. })
    }

    pub(super) fn is_after_theft(self) -> bool {
        matches!(self, Self::AfterTheft(_))
    }

    pub(super) fn share_directory(self) -> Option<&'a Path> {
        match self {
            Self::Seal { recipients, output } => output.filter(|_| recipients.shares.is_some()),
            _ => None,
        }
    }

    /// Only a job of the same name goes on with the keys of an interrupted one.
    pub(super) fn name(self) -> String {
        match self {
            Self::RootKey => "root key".into(),
            Self::SigningKey => "signing key".into(),
            Self::Rekey => "rekey".into(),
            Self::AfterTheft(name) => format!("theft {name}"),
            Self::Seal { recipients, .. } => {
                let output = self
                    .share_directory()
                    .and_then(|it| std::path::absolute(it).ok());
                let request = Zeroizing::new(kms_state::encode(&(
                    &recipients.passphrase,
                    recipients.shares.map(|it| (it.needed, it.made)),
                    Vec::from_iter(recipients.tokens.iter().map(|it| &it.1.token)),
                    output.map(|it| it.into_os_string().into_encoded_bytes()),
                )));
                format!("seal {}", hex::encode(kms_crypto::sha256(&[&request])))
            }
        }
    }

    /// Returns the nodes of a sealed Region that would store the new key in clear. That is better
    /// only than to leave a stolen key in use.
    pub(super) fn unsealed_to_skip(
        self,
        leader: &NodeStatus,
        nodes: &[&NodeStatus],
    ) -> Vec<NodeId> {
        let with_seal = |it| {
            let nodes = nodes
                .iter()
                .filter(|node| node.is_root_key_sealed == Some(it));
            Vec::from_iter(nodes.map(|node| node.node))
        };
        let sealed = with_seal(true);
        let skips = match self {
            Self::Seal { .. } | Self::SigningKey => false,
            Self::RootKey | Self::Rekey => !sealed.is_empty(),
            Self::AfterTheft(_) => {
                sealed.contains(&leader.node)
                    && are_enough(&leader.members, true, |it| sealed.contains(&it))
            }
        };
        if skips { with_seal(false) } else { Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyError, delivery::saved::SavedRootKey};
    use kms_admin::{
        admin_messages::Member,
        delivery::{Delivery, KeyBytes},
    };
    use std::assert_matches;

    fn key(byte: u8) -> KeyBytes {
        Zeroizing::new([byte; 32])
    }

    fn region(root: u8, signing: u8) -> NodeStatus {
        NodeStatus {
            incarnation: Some("a".into()),
            root_keys: vec![root_name(&key(root))],
            own_root_key: root_name(&key(root)),
            known_signing_key: signing_name(&key(signing)),
            signing_keys: vec![signing_name(&key(signing))],
            ..NodeStatus::default()
        }
    }

    fn members(names: &str) -> BTreeSet<String> {
        names.chars().map(String::from).collect()
    }

    /// A rekey from the keys 1 to the keys 2.
    fn interrupted() -> RegionKeys {
        RegionKeys {
            incarnation: "a".into(),
            root_keys: [2, 1]
                .map(|it| SavedRootKey {
                    key: key(it),
                    sealed: None,
                })
                .into(),
            signing_keys: vec![key(2), key(1)],
            run: Some(KeyRun::new(KeyChange::Rekey, members("xy"), &region(1, 1))),
            finished: BTreeSet::new(),
        }
    }

    #[test]
    fn saved_keys_are_used_only_by_their_job_and_if_no_holder_has_left_and_none_is_replaced() {
        let saved = interrupted();
        for case in 0..2 * 3 * 3 * 2 * 2 * 2 {
            let name = ["rekey", "theft t"][case % 2];
            let present = ["xy", "xyz", "xz"][case / 2 % 3];
            let signing = 1 + (case / 6 % 3) as u8;
            let [is_retired, is_recovered, is_once] = [18, 36, 72].map(|it| case / it % 2 == 1);
            let mut region = region(1, signing);
            region
                .retired_root_keys
                .extend(is_retired.then(|| root_name(&key(2))));
            region.incarnation.take_if(|_| is_recovered);
            let is_safe =
                name == "rekey" && present != "xz" && signing < 3 && !is_retired && !is_recovered;
            let expected = if is_safe {
                KeyPlan::Resume
            } else {
                KeyPlan::NewKeys
            };
            assert_eq!(
                KeyPlan::new(&saved, name, is_once, &members(present), &region),
                expected,
                "{case}"
            );
        }
    }

    #[test]
    fn a_finished_theft_only_serves_the_members_that_lack_the_keys_in_use() {
        let mut saved = interrupted();
        saved.finished.insert("theft t".into());
        let leader = region(1, 1);
        let plan = |name, is_once| KeyPlan::new(&saved, name, is_once, &members("xy"), &leader);
        assert_eq!(plan("theft t", true), KeyPlan::ServeOthers);
        assert_eq!(plan("theft t", false), KeyPlan::NewKeys);
        assert_eq!(plan("theft u", true), KeyPlan::NewKeys);

        let sent = |node: &NodeStatus, leader: &NodeStatus, name| match saved
            .lacked_by(node, leader, name)
        {
            Ok(Some(Delivery::Keys { root, signing, .. })) => {
                Ok([root, signing].map(|keys| Vec::from_iter(keys.iter().map(|it| it[0]))))
            }
            other => other.map(|_| Default::default()),
        };
        assert_eq!(sent(&leader, &leader, "theft t").unwrap(), [[0; 0]; 2]);
        assert_eq!(
            sent(&region(0, 1), &leader, "theft t").unwrap(),
            [vec![1], vec![]]
        );
        assert_eq!(
            sent(&region(0, 0), &leader, "theft t").unwrap(),
            [vec![1], vec![1]]
        );
        assert_eq!(
            sent(&leader, &leader, "rekey").unwrap(),
            [vec![2, 1], vec![2, 1]]
        );
        assert_matches!(
            sent(&leader, &region(3, 3), "theft t"),
            Err(KeyError::NotSaved)
        );
    }

    #[test]
    fn a_sealed_region_stores_a_key_in_clear_only_if_a_theft_leaves_no_choice() {
        let leader = NodeStatus {
            node: 1,
            members: Vec::from_iter((1..=3).map(|node| Member {
                node,
                voter: true,
                ..Member::default()
            })),
            ..NodeStatus::default()
        };
        for (seals, routine, theft) in [
            ([false, false, false], vec![], vec![]),
            ([true, true, false], vec![3], vec![3]),
            ([true, false, false], vec![2, 3], vec![]),
            ([false, true, true], vec![1], vec![]),
        ] {
            let status = |(node, it)| NodeStatus {
                node,
                is_root_key_sealed: Some(it),
                ..NodeStatus::default()
            };
            let nodes = Vec::from_iter((1..).zip(seals).map(status));
            let skipped =
                |change: KeyChange<'_>| change.unsealed_to_skip(&leader, &Vec::from_iter(&nodes));
            assert_eq!(skipped(KeyChange::Rekey), routine);
            assert_eq!(skipped(KeyChange::AfterTheft("t")), theft);
        }
    }
}
