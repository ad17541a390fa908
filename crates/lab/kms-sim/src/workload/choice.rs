//! What an idle client calls next: drawn by the weights of its manner.

use super::requests::{self, GRANTEE, OWNER};
use super::{Blob, SharedChange, Task, Workload};
use crate::address::RegionNumber;
use crate::call_history::Asked;
use crate::clients::Operation;
use crate::deployment::region_name;
use kms_ops::{self as ops, Request};
use kms_types::{Entropy, KeyId, Region};

/// How many of a thousand calls are about a key that is gone.
const GONE_PERMILLE: u64 = 80;
/// How many of a thousand calls create a key although there are enough.
const MORE_KEYS_PERMILLE: u64 = 15;

/// A call that is not made yet.
pub(super) struct Choice {
    pub(super) task: Task,
    pub(super) request: Request,
    /// Who calls.
    pub(super) account: &'static str,
}

impl Choice {
    fn by_owner(task: Task, request: impl Into<Request>) -> Self {
        Self {
            task,
            request: request.into(),
            account: OWNER,
        }
    }

    fn ask(key: KeyId, asked: Asked, request: impl Into<Request>) -> Self {
        Self::by_owner(Task::Ask { key, asked }, request)
    }

    fn cancel(key: KeyId) -> Self {
        let key_id = key.to_string();
        let request = ops::cancel_key_deletion::Request { key_id };
        Self::ask(key, Asked::Cancel, request)
    }
}

impl Workload {
    /// A call in a Region that lives; none when there is nothing that it could be about.
    pub(super) fn choose(&mut self, region: RegionNumber) -> Option<Choice> {
        // What an operator waits for comes first.
        let cancel = self.cancels.iter().find(|place| place.0 == region).copied();
        if let Some(place) = cancel {
            self.cancels.remove(&place);
            return Some(Choice::cancel(place.1));
        }
        let ready = self.ready.iter().filter(|(at, _)| *at == region);
        let (gone, here): (Vec<KeyId>, Vec<KeyId>) = ready
            .map(|(_, key)| *key)
            .partition(|key| self.history.is_gone(&(region, *key)));
        let wants_key = here.len() < self.manner.keys_at_least()
            || (self.living() < self.manner.keys_at_most() && self.draw.chance(MORE_KEYS_PERMILLE));
        if wants_key {
            let permille = self.manner.multi_region_permille();
            let multi_region = self.data_regions > 1 && self.draw.chance(permille);
            let task = Task::Create { multi_region };
            return Some(Choice::by_owner(task, requests::create_key(multi_region)));
        }
        // Now and then a key that is gone: it has to stay so.
        let among = match !gone.is_empty() && self.draw.chance(GONE_PERMILLE) {
            true => gone,
            false => here,
        };
        let key = *self.draw.pick(&among)?;
        let drawn = self.draw.weighted(&self.manner.weights());
        let operation = *Operation::ALL.get(drawn)?;
        self.about(region, key, operation)
    }

    /// A call of this kind about a key.
    fn about(&mut self, region: RegionNumber, key: KeyId, operation: Operation) -> Option<Choice> {
        let key_id = key.to_string();
        Some(match operation {
            Operation::Seal => {
                let plaintext = (&mut self.draw as &mut dyn Entropy).array();
                let request = requests::encrypt(key_id, &plaintext);
                Choice::by_owner(Task::Seal { key, plaintext }, request)
            }
            Operation::Open => {
                let is_here = |blob: &&Blob| self.ready.contains(&(region, blob.key));
                let here: Vec<&Blob> = self.blobs.iter().filter(is_here).collect();
                let blob = (*self.draw.pick(&here)?).clone();
                let request = requests::decrypt(&blob.bytes);
                Choice::by_owner(Task::Open { blob }, request)
            }
            Operation::Describe => {
                Choice::ask(key, Asked::Describe, requests::describe_key(key_id))
            }
            Operation::Disable => {
                Choice::ask(key, Asked::Disable, ops::disable_key::Request { key_id })
            }
            Operation::Enable => {
                Choice::ask(key, Asked::Enable, ops::enable_key::Request { key_id })
            }
            Operation::UpdateDescription => {
                self.descriptions += 1;
                let request = ops::update_key_description::Request {
                    key_id,
                    description: format!("d{}", self.descriptions),
                };
                Choice::ask(key, Asked::Describing(self.descriptions), request)
            }
            Operation::ScheduleDeletion => {
                let request = requests::schedule_key_deletion(key_id);
                Choice::ask(key, Asked::Schedule, request)
            }
            Operation::CancelDeletion => Choice::cancel(key),
            Operation::UseGrant => {
                let name = region_name(region);
                // An id alone would mean a key of the caller's own account (section 1.7).
                let arn = format!("arn:aws:kms:{name}:{OWNER}:key/{key_id}");
                let asked = Asked::UseGrant;
                Choice {
                    task: Task::Ask { key, asked },
                    request: requests::encrypt(arn, b"granted?"),
                    account: GRANTEE,
                }
            }
            Operation::CreateGrant => {
                Choice::ask(key, Asked::Grant, requests::create_grant(key_id))
            }
            Operation::RevokeGrant => {
                let id = *self.grants.get(&(region, key))?;
                let request = ops::revoke_grant::Request {
                    key_id,
                    grant_id: id.to_string(),
                    dry_run: false,
                };
                Choice::ask(key, Asked::Revoke(id), request)
            }
            Operation::Rotate => {
                let change = SharedChange::Rotated;
                let request = ops::rotate_key_on_demand::Request { key_id };
                Choice::by_owner(Task::Share { key, change }, request)
            }
            Operation::Replicate => {
                let to = self.other_region_of(key, region)?;
                let change = SharedChange::Replicated(to.clone());
                let request = requests::replicate_key(key_id, to);
                Choice::by_owner(Task::Share { key, change }, request)
            }
            Operation::Move => {
                let to = self.other_region_of(key, region)?;
                let change = SharedChange::Moved(to.clone());
                let request = ops::update_primary_region::Request {
                    key_id,
                    primary_region: to,
                };
                Choice::by_owner(Task::Share { key, change }, request)
            }
        })
    }

    /// A call in a Region that was set back and is not found out yet: what it seals must not be
    /// lost, and what else it says does not count.
    pub(super) fn seal_in_set_back(&mut self, region: RegionNumber) -> Option<Choice> {
        let shared = self
            .ready
            .iter()
            .filter(|(at, key)| *at == region && key.is_multi_region());
        let shared: Vec<KeyId> = shared.map(|(_, key)| *key).collect();
        let key = *self.draw.pick(&shared)?;
        let plaintext = (&mut self.draw as &mut dyn Entropy).array();
        let request = requests::encrypt(key.to_string(), &plaintext);
        Some(Choice::by_owner(
            Task::SealInSetBack { key, plaintext },
            request,
        ))
    }

    /// How many keys there are, in whichever Region.
    fn living(&self) -> usize {
        let lives = |key: &&KeyId| {
            (0..self.data_regions).any(|region| {
                let place = (region, **key);
                self.ready.contains(&place) && !self.history.is_gone(&place)
            })
        };
        self.keys.iter().filter(lives).count()
    }

    /// Where a multi-Region key could go.
    fn other_region_of(&mut self, key: KeyId, region: RegionNumber) -> Option<Region> {
        if !key.is_multi_region() {
            return None;
        }
        let others = (0..self.data_regions).filter(|other| *other != region);
        let others: Vec<RegionNumber> = others.collect();
        let other = *self.draw.pick(&others)?;
        region_name(other).parse().ok()
    }
}
