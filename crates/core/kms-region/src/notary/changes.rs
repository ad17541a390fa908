//! What one Region may ask of the others about a key (invariant K2): to lead it, and to accept its
//! next record. Judged by what this Region knows to be committed, or by a newer record that the
//! message proves.

use kms_state::{ControlRecord, Directory, Endorsements, Phase, Register, SignedOrder, State};
use kms_types::{Epoch, KeyId, Region};

use super::Notary;
use crate::{Force, Order};

/// Epochs grow by one with each attempt. A number far above would leave nothing for others.
const MOST_AHEAD: u64 = 1 << 32;

/// What is known about a key, and what an operator wants.
pub(super) struct Grounds<'a> {
    pub(super) state: &'a State,
    /// The newest record that is known to be committed.
    pub(super) committed: Option<&'a ControlRecord>,
    pub(super) orders: &'a [Order],
}

impl Grounds<'_> {
    /// Rules 7, 8 and 12: who may begin an epoch of a key. The primary takes it back, the successor
    /// takes it over, an operator has commanded it, or nobody is left who holds the key.
    pub(super) fn may_lead(&self, candidate: &Region, key: &KeyId, epoch: &Epoch) -> bool {
        if !is_plausible(self.state, key, epoch) {
            return false;
        }
        let register = self.state.register(key);
        let accepted = register.and_then(|register| register.accepted.as_deref());
        let newer = accepted.filter(|accepted| {
            let committed = self.committed.map(|committed| &committed.version);
            Some(&accepted.version) > committed
        });
        let records = || self.committed.into_iter().chain(newer);
        records().any(|record| names(record, candidate))
            || self.is_ordered(candidate, key)
            || self.is_unheld(records())
    }

    /// An operator's command opens epochs for a day. After that, whoever keeps it could take the
    /// key again at any time.
    fn is_ordered(&self, candidate: &Region, key: &KeyId) -> bool {
        let primary = self.committed.map(|committed| &committed.primary);
        let mut current = self
            .orders
            .iter()
            .filter(|order| order.is_current(self.state));
        current.any(|order| order.promotes(candidate, key, primary).is_some())
    }

    /// Rule 12: no Region of the deployment holds the key.
    fn is_unheld<'a>(&self, mut records: impl Iterator<Item = &'a ControlRecord>) -> bool {
        let Some(directory) = self.state.directory() else {
            return false;
        };
        let is_left = |record: &ControlRecord| {
            !directory.voters.contains_key(&record.primary)
                && record
                    .holders(directory, self.state.rules())
                    .next()
                    .is_none()
        };
        records.any(is_left)
    }

    /// Rules 2, 4 to 9 and 11: whether a record may follow what is committed. What it is about the
    /// register of this Region says in its log; here it matters what a primary may not do alone.
    pub(super) fn may_follow(
        &self,
        record: &ControlRecord,
        endorsements: &Endorsements,
    ) -> Result<(), String> {
        let Some(directory) = self.state.directory() else {
            return Err("this Region is not bootstrapped".to_owned());
        };
        let Some(before) = self.committed else {
            return Err("no earlier record of the key is known".to_owned());
        };
        if before == record {
            return Ok(());
        }
        // Rule 2: one record at a time. What has been left out may say who holds the key.
        if record.version > before.version.next() && record.version.epoch == before.version.epoch {
            return Err(format!("it does not follow record {}", before.version));
        }
        if !before.has_identity_of(record) {
            return Err("it changes an immutable property".to_owned());
        }
        if !record.is_destroyed() && before.lost_in(record).is_some() {
            return Err("it drops key material that was in use".to_owned());
        }
        // Rule 11: the last member ends a key. What nobody holds is given up instead (rule 12), and
        // shows who lost it.
        let is_alone = before.members.keys().eq([&record.primary]);
        if record.is_destroyed() && !record.is_given_up() && !is_alone {
            return Err("it deletes a key that still has other members".to_owned());
        }
        // One that has left the deployment is dropped by a record of its own (rule 12), and gets
        // nothing meanwhile: only the messages of voters are taken.
        let is_witness =
            |member: &Region| directory.voters.contains_key(member) && !directory.is_data(member);
        if record.members.keys().any(is_witness) {
            return Err("it lists a witness as a member".to_owned());
        }
        if record.unsafe_promotions > before.unsafe_promotions && !self.is_forced(record) {
            return Err(
                "it was promoted without a majority and without an operator's order".to_owned(),
            );
        }
        // One that is to join again holds nothing either, as far as the record says.
        let leaves = |member: &&Region| !record.is_active_member(member);
        let stays = |member: &&Region| !self.may_leave(directory, record, member, endorsements);
        // One that has not joined yet holds nothing that could be taken from it, as far as others
        // know. It may have everything, and be a member by a record that has not come here.
        let own = self.state.region().into_iter();
        let own = own.filter(|own| before.is_member(own) && !record.is_member(own));
        let leaving = before.active_members().filter(leaves).chain(own);
        match leaving.into_iter().find(stays) {
            Some(member) => Err(format!("it removes `{member}`, which holds the key")),
            None => Ok(()),
        }
    }

    fn is_forced(&self, record: &ControlRecord) -> bool {
        let primary = self.committed.map(|committed| &committed.primary);
        self.orders.iter().any(|order| {
            let force = order.promotes(&record.primary, &record.key, primary);
            force == Some(Force::Unsafe)
        })
    }

    /// Rules 6, 11 and 12: a member leaves because an operator wants it, because it has left the
    /// deployment, or of its own will, which its acceptance of this very record shows.
    fn may_leave(
        &self,
        directory: &Directory,
        record: &ControlRecord,
        member: &Region,
        endorsements: &Endorsements,
    ) -> bool {
        let is_own = self.state.region() == Some(member);
        let agrees = match is_own {
            true => self.is_given_up_here(&record.key),
            false => endorsements.contains_key(member),
        };
        agrees
            || *member == record.primary
            || !directory.voters.contains_key(member)
            || self
                .orders
                .iter()
                .any(|order| order.evicts(member, &record.key))
    }

    /// This Region's own copy is due for deletion, or there is none.
    fn is_given_up_here(&self, key: &KeyId) -> bool {
        let now = self.state.region_time();
        self.state
            .key(key)
            .is_none_or(|key| key.lifecycle.is_due(now))
    }
}

/// False for an epoch that would leave no higher one to anybody else.
pub(super) fn is_plausible(state: &State, key: &KeyId, epoch: &Epoch) -> bool {
    let register = state.register(key);
    let promised = register.and_then(|register| register.promised.as_ref());
    let known = promised.map_or(0, |promised| promised.counter);
    epoch.counter <= known.saturating_add(MOST_AHEAD)
}

/// The record's primary, or the Region that it hands the key to.
fn names(record: &ControlRecord, candidate: &Region) -> bool {
    let successor = match &record.phase {
        Phase::Updating { successor, .. } => Some(successor),
        Phase::Stable | Phase::Destroyed => None,
    };
    record.primary == *candidate || successor == Some(candidate)
}

impl Notary {
    /// Operators' commands by which this Region may lead keys.
    pub(super) fn orders_for(&self, state: &State, epochs: &[(KeyId, Epoch)]) -> Vec<SignedOrder> {
        let Some(region) = state.region() else {
            return Vec::new();
        };
        let is_behind = |order: &Order| {
            order.is_current(state)
                && epochs.iter().any(|(key, _)| {
                    let primary = primary(state.register(key).map(|register| &**register));
                    order.promotes(region, key, primary).is_some()
                })
        };
        self.signed_orders(is_behind)
    }

    pub(super) fn signed_orders(&self, is_behind: impl Fn(&Order) -> bool) -> Vec<SignedOrder> {
        let behind = self.orders.iter().filter(|(_, order)| is_behind(order));
        behind.map(|(signed, _)| signed.clone()).collect()
    }

    /// The operator's command behind a record of this Region that needs one: a promotion, or the
    /// end of a membership.
    pub(super) fn order_behind(
        &self,
        state: &State,
        record: &ControlRecord,
    ) -> Option<SignedOrder> {
        let before = state.committed(&record.key)?;
        let region = state.region()?;
        let leaving = before.members.keys();
        let leaving = leaving.filter(|member| !record.members.contains_key(*member));
        let leaving: Vec<&Region> = leaving.collect();
        let evicts = |order: &Order| {
            let mut leaving = leaving.iter();
            leaving.any(|member| order.evicts(member, &record.key))
        };
        let promotes = |order: &Order| {
            let primary = Some(&before.primary);
            record.version.n == 1 && order.promotes(region, &record.key, primary).is_some()
        };
        // A candidate carries an eviction on that another primary began. That it may lead was
        // judged when it was promised the epoch. The last command counts: an earlier one may have
        // been safe, and this one is not.
        let evicting = self.signed_orders(evicts).pop();
        evicting.or_else(|| self.signed_orders(promotes).pop())
    }
}

fn primary(register: Option<&Register>) -> Option<&Region> {
    let committed = register?.committed.as_ref()?;
    Some(&committed.primary)
}
