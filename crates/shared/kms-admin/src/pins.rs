//! The keys by which an operator knows the members (docs/adr/0032-membership-is-access.md).
//! Decides, without I/O, whom a handshake accepts and which reports change a pin.

mod client;
mod store;
#[cfg(test)]
mod tests;

use kms_crypto::KeyPin;
use kms_pki::{ServerKey, TlsPeer};
use kms_types::{NodeId, Region};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

pub use self::{client::PinnedClient, store::PinStore};

/// The pins of a deployment, as `pins.json` has them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pins {
    regions: BTreeMap<Region, RegionPins>,
    /// The keys of removed members, whose certificates stay valid.
    former: BTreeSet<HexKey>,
}

/// The members of one Region.
pub type RegionPins = BTreeMap<NodeId, MemberPin>;

/// Where a member is, and which key it has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MemberPin {
    /// Its cluster address.
    pub cluster: String,
    key: HexKey,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
struct HexKey(KeyPin);

/// How the pins regard a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ServerTrust {
    /// It is a member, and may receive secrets.
    Pinned,
    /// It contradicts no pin, or has a new key that only the authority can have certified, as after
    /// a replacement or a recovery.
    Unpinned,
    /// It has a member's name or address, but not that member's key.
    Refused,
}

/// What one node says about the members of its Region.
#[derive(Debug, Clone)]
pub(crate) struct MembersReport {
    pub(crate) server: ServerKey,
    /// Each member's address, and its key once the Region has pinned that.
    pub(crate) members: BTreeMap<NodeId, (String, Option<KeyPin>)>,
}

impl MemberPin {
    /// Pins `key` for the member at `cluster`.
    pub fn new(cluster: &str, key: KeyPin) -> Self {
        Self {
            cluster: cluster.to_owned(),
            key: HexKey(key),
        }
    }

    /// Returns the pinned key.
    pub fn key(&self) -> KeyPin {
        self.key.0
    }
}

impl Pins {
    /// Returns a Region's members.
    pub fn of(&self, region: &Region) -> RegionPins {
        self.regions.get(region).cloned().unwrap_or_default()
    }

    /// Replaces a Region's members.
    pub fn set(&mut self, region: &Region, members: RegionPins) {
        let before = self.regions.remove(region).unwrap_or_default();
        self.former.extend(before.values().map(|it| it.key));
        self.former
            .retain(|key| members.values().all(|it| it.key != *key));
        if !members.is_empty() {
            self.regions.insert(region.clone(), members);
        }
    }

    /// Drops a removed member, which then no longer counts towards a majority.
    pub fn remove(&mut self, region: &Region, node: NodeId) {
        let mut members = self.of(region);
        members.remove(&node);
        self.set(region, members);
    }

    /// Notes the keys of members that a recovery has replaced.
    pub fn add_former(&mut self, keys: impl IntoIterator<Item = KeyPin>) {
        self.former.extend(keys.into_iter().map(HexKey));
    }

    /// Returns `true` if `report` is from a removed node that no other node counts as a member.
    pub(crate) fn is_outcast(&self, report: &MembersReport, all: &[MembersReport]) -> bool {
        let key = report.server.key;
        let mut others = all.iter().filter(|it| it.server.key != key).peekable();
        let lists = |it: &MembersReport| it.members.values().any(|it| it.1 == Some(key));
        self.former.contains(&HexKey(key)) && others.peek().is_some() && !others.any(lists)
    }

    pub(crate) fn judge(&self, address: &str, server: &ServerKey) -> ServerTrust {
        let own = self.pin_of(&server.peer);
        let is_taken = self.all().any(|it| it.cluster == address);
        match own {
            Some(own) if own.key() == server.key && (own.cluster == address || !is_taken) => {
                ServerTrust::Pinned
            }
            None if !is_taken => ServerTrust::Unpinned,
            _ if self.is_new(server) => ServerTrust::Unpinned,
            _ => ServerTrust::Refused,
        }
    }

    /// `reports` must be those of all nodes that were asked, because a thief may respond first.
    pub(crate) fn learn(&mut self, reports: &[MembersReport]) {
        let mut regions = BTreeMap::<&Region, Vec<(NodeId, &MembersReport)>>::new();
        for report in reports {
            if let TlsPeer::Node { region, node } = &report.server.peer
                && !report.members.is_empty()
            {
                regions.entry(region).or_default().push((*node, report));
            }
        }
        for (region, reports) in regions {
            let known = self.regions.get(region).cloned();
            if let Some(known) = known.or_else(|| self.first_pins(&reports)) {
                self.set(region, self.agreed(&known, &reports));
            }
        }
    }

    /// All nodes must name the same members, and the authority must have certified most of those.
    fn first_pins(&self, reports: &[(NodeId, &MembersReport)]) -> Option<RegionPins> {
        let addresses = |report: &MembersReport| {
            let members = report.members.iter();
            Vec::from_iter(members.map(|(node, it)| (*node, it.0.clone())))
        };
        let members = addresses(reports.first()?.1);
        let mut pins = RegionPins::new();
        for (
            node,
            MembersReport {
                server,
                members: own,
            },
        ) in reports
        {
            let is_doubted = reports.iter().any(|(other, it)| {
                let listed = it.members.get(node).and_then(|it| it.1);
                let shown = (other == node).then_some(it.server.key);
                addresses(it) != members
                    || listed.into_iter().chain(shown).any(|it| it != server.key)
            });
            if is_doubted {
                return None;
            } else if let Some((cluster, _)) = own.get(node).filter(|_| self.is_new(server)) {
                pins.insert(*node, MemberPin::new(cluster, server.key));
            }
        }
        (pins.len() * 2 > members.len()).then_some(pins)
    }

    /// Applies what a majority of the `known` members say about each node.
    fn agreed(&self, known: &RegionPins, reports: &[(NodeId, &MembersReport)]) -> RegionPins {
        let is_known = |(node, it): &(NodeId, &MembersReport)| {
            known
                .get(node)
                .is_some_and(|pin| pin.key() == it.server.key)
        };
        // A map, because a member that responds at two addresses has one vote.
        let voters = BTreeMap::from_iter(reports.iter().copied().filter(is_known));
        let listed = voters.values().flat_map(|it| it.members.keys());
        let mut next = known.clone();
        for node in BTreeSet::from_iter(listed.chain(known.keys())) {
            // Until the Region has pinned its keys, the authority speaks for a new member.
            let shown = reports.iter().filter(|it| it.0 == *node);
            let shown = shown.map(|it| &it.1.server).find(|it| self.is_new(it));
            let default = known.get(node).map(MemberPin::key);
            let default = default.or(shown.map(|it| it.key));
            let mut votes = BTreeMap::<Option<MemberPin>, usize>::new();
            for voter in voters.values() {
                let member = voter.members.get(node);
                let pin = member.and_then(|(at, key)| Some(MemberPin::new(at, key.or(default)?)));
                *votes.entry(pin).or_default() += 1;
            }
            match votes.into_iter().find(|it| it.1 * 2 > known.len()) {
                Some((Some(pin), _)) => _ = next.insert(*node, pin),
                Some((None, _)) => _ = next.remove(node),
                None => {}
            }
        }
        next
    }

    /// Returns `true` if only the authority can have made this server. A stolen node has a
    /// certificate from the authority too, but for a key that is known.
    pub fn is_new(&self, server: &ServerKey) -> bool {
        let key = HexKey(server.key);
        server.is_from_authority
            && !self.former.contains(&key)
            && self.all().all(|it| it.key != key)
    }

    fn pin_of(&self, peer: &TlsPeer) -> Option<&MemberPin> {
        match peer {
            TlsPeer::Node { region, node } => self.regions.get(region)?.get(node),
            TlsPeer::Operator => None,
        }
    }

    fn all(&self) -> impl Iterator<Item = &MemberPin> {
        self.regions.values().flat_map(BTreeMap::values)
    }
}

impl TryFrom<String> for HexKey {
    type Error = <KeyPin as std::str::FromStr>::Err;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse().map(Self)
    }
}

impl From<HexKey> for String {
    fn from(key: HexKey) -> Self {
        key.0.to_string()
    }
}
