//! Rule 6: removing a member by a committed record; its own acknowledgement is not needed. An
//! operator asks for it, or a replica whose deletion is due (delete.rs), or the member has left the
//! deployment (rule 12).

use kms_state::{ControlRecord, RecordError};
use kms_types::{KeyId, Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    EvictScope, KeyResult, context::Context, cursor::Cursor, promote::MOST_RUNNING, rounds::Rounds,
};

/// The next lot begins when no more than these are left of those before. So a lot has at least as
/// many.
const HALF_A_LOT: usize = MOST_RUNNING / 2;

/// Members that are to leave keys whose primary is this Region.
#[derive(Debug, Clone, Default)]
pub(crate) struct Removals {
    wanted: BTreeMap<KeyId, BTreeSet<Region>>,
    cursor: Cursor,
}

impl Removals {
    /// The keys whose turn it is, beside those whose records are under way. A Region that has left
    /// may be a member of any number.
    pub(crate) fn next_lot<'a>(
        &mut self,
        under_way: impl Iterator<Item = &'a KeyId>,
    ) -> BTreeSet<KeyId> {
        if self.wanted.len() <= MOST_RUNNING {
            return self.wanted.keys().copied().collect();
        }
        match under_way.filter(|key| self.is_wanted(key)).count() <= HALF_A_LOT {
            true => BTreeSet::from_iter(self.cursor.next_lot(&self.wanted, MOST_RUNNING)),
            false => BTreeSet::new(),
        }
    }

    pub(crate) fn is_wanted(&self, key: &KeyId) -> bool {
        self.wanted.contains_key(key)
    }

    pub(crate) fn want(&mut self, key: KeyId, region: Region) {
        self.wanted.entry(key).or_default().insert(region);
    }

    fn retain(&mut self, key: &KeyId, stays: impl Fn(&Region) -> bool) {
        if let Some(regions) = self.wanted.get_mut(key) {
            regions.retain(stays);
            if regions.is_empty() {
                self.wanted.remove(key);
            }
        }
    }

    /// Looks at a key whose committed record, or whose directory, has changed. Members that left
    /// the deployment leave the key, if its primary is this Region. Who has left the key is
    /// forgotten at once: it may be a member again before the key has its next turn.
    pub(crate) fn look_at(&mut self, cx: &Context, key: &KeyId) {
        let record = cx.committed_as_primary(key);
        let Some(record) = record.filter(|record| !record.is_destroyed()) else {
            self.wanted.remove(key);
            return;
        };
        self.retain(key, |region| record.is_member(region));
        let others = record.members.keys().filter(|region| **region != cx.region);
        for region in others.filter(|region| cx.has_left(region)) {
            self.want(*key, region.clone());
        }
    }

    /// Who is to leave next: one that has left the deployment goes before all others.
    pub(crate) fn next(&mut self, cx: &Context, record: &ControlRecord) -> Option<Region> {
        // It has left by now, or has become the primary, which nobody removes (rule 6).
        self.retain(&record.key, |region| {
            record.is_member(region) && *region != record.primary
        });
        let wanted = self.wanted.get(&record.key)?;
        let departed = wanted.iter().find(|region| cx.has_left(region));
        departed.or_else(|| wanted.first()).cloned()
    }
}

/// The record without the member. It names the member's incarnation, so that the Region is not
/// taken in again by itself while it has the history that it has now.
pub(crate) fn next_record(
    cx: &Context,
    record: &ControlRecord,
    region: &Region,
) -> Result<ControlRecord, RecordError> {
    let next = record.remove(region)?;
    let directory = cx.state.directory();
    let voter = directory.and_then(|directory| directory.voters.get(region));
    Ok(match voter {
        Some(voter) => next.remembering(region.clone(), voter.incarnation),
        None => next,
    })
}

/// Operators' evictions that are not finished.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evictions {
    running: Vec<Eviction>,
    /// Whose turn has not come, with the commands that ask for each: one may be given again.
    waiting: BTreeMap<(KeyId, Region), Vec<u64>>,
}

#[derive(Debug, Clone)]
struct Eviction {
    key: KeyId,
    region: Region,
    request: u64,
    deadline: Timestamp,
}

impl Evictions {
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_empty() && self.waiting.is_empty()
    }

    /// Their deadlines run: they wait for no lot of removals.
    pub(crate) fn running(&self) -> impl Iterator<Item = KeyId> {
        self.running.iter().map(|eviction| eviction.key)
    }

    /// An operator's command.
    pub(crate) fn evict(
        &mut self,
        cx: &mut Context,
        region: &Region,
        scope: EvictScope,
        request: u64,
    ) {
        let keys = match scope {
            EvictScope::Key(key) => vec![key],
            EvictScope::All => led_with_member(cx, region),
        };
        cx.open_request(request, &keys);
        let is_about_one = keys.len() == 1;
        for key in keys {
            let region = region.clone();
            match refused(cx, &key, &region) {
                Some(result) => cx.report_key(Some(request), key, result),
                None if is_about_one => self.begin(cx, key, region, request),
                None => self.waiting.entry((key, region)).or_default().push(request),
            }
        }
    }

    fn begin(&mut self, cx: &Context, key: KeyId, region: Region, request: u64) {
        self.running.push(Eviction {
            key,
            region,
            request,
            deadline: cx.now.plus_millis(cx.config.majority_ms),
        });
    }

    pub(crate) fn run(&mut self, cx: &mut Context, rounds: &Rounds, removals: &mut Removals) {
        self.conclude(cx, rounds, removals);
        if self.running.len() <= HALF_A_LOT {
            while self.running.len() < MOST_RUNNING
                && let Some(((key, region), requests)) = self.waiting.pop_first()
            {
                for request in requests {
                    self.begin(cx, key, region.clone(), request);
                }
            }
        }
        // Again and again, because a refused record is forgotten.
        for eviction in &self.running {
            removals.want(eviction.key, eviction.region.clone());
        }
    }

    /// Reports those that the state or the clock has decided.
    fn conclude(&mut self, cx: &mut Context, rounds: &Rounds, removals: &mut Removals) {
        let mut late = Vec::new();
        self.running.retain(|eviction| {
            let Some(result) = eviction.result(cx, rounds) else {
                return true;
            };
            if let KeyResult::Unconfirmed { missing } = &result
                && !is_promised_away(cx, rounds, &eviction.key)
            {
                late.push((eviction.request, missing.clone()));
            }
            let stays = |region: &Region| *region != eviction.region || cx.has_left(region);
            removals.retain(&eviction.key, stays);
            cx.report_key(Some(eviction.request), eviction.key, result);
            false
        });
        if late.len() >= HALF_A_LOT {
            self.give_up(cx, &late.into_iter().collect());
        }
    }

    /// These voters have not confirmed a lot of these commands. Nor would they the next.
    fn give_up(&mut self, cx: &mut Context, late: &BTreeMap<u64, Vec<Region>>) {
        self.waiting.retain(|(key, _), requests| {
            for (request, missing) in late.iter().filter(|(late, _)| requests.contains(late)) {
                let missing = missing.clone();
                cx.report_key(Some(*request), *key, KeyResult::NoMajority { missing });
            }
            requests.retain(|request| !late.contains_key(request));
            !requests.is_empty()
        });
    }
}

impl Eviction {
    fn result(&self, cx: &Context, rounds: &Rounds) -> Option<KeyResult> {
        let record = cx.committed(&self.key)?;
        match refused(cx, &self.key, &self.region) {
            // What was asked for is committed, whoever asked first.
            Some(KeyResult::NotMember) => Some(KeyResult::Removed {
                version: record.version.clone(),
            }),
            None if cx.now >= self.deadline => Some(rounds.unconfirmed(cx, &self.key)),
            other => other,
        }
    }
}

/// Such a key is not confirmed, whether there is a majority or not.
fn is_promised_away(cx: &Context, rounds: &Rounds, key: &KeyId) -> bool {
    !rounds.may_win(key) && cx.register(key).is_some_and(|it| it.is_unsettled())
}

/// The keys whose primary is this Region and that have the member.
fn led_with_member(cx: &Context, region: &Region) -> Vec<KeyId> {
    let committed = cx
        .state
        .registers()
        .filter_map(|(_, register)| register.committed.as_ref());
    let led = committed.filter(|c| c.primary == cx.region && c.is_member(region));
    led.map(|record| record.key).collect()
}

fn refused(cx: &Context, key: &KeyId, region: &Region) -> Option<KeyResult> {
    let Some(record) = cx.committed(key) else {
        return Some(KeyResult::NotFound);
    };
    match () {
        () if record.is_destroyed() => Some(KeyResult::Destroyed),
        () if record.primary != cx.region => Some(KeyResult::NotPrimary),
        // Another Region has to be promoted first.
        () if record.primary == *region => Some(KeyResult::IsPrimary),
        () if !record.is_member(region) => Some(KeyResult::NotMember),
        () => None,
    }
}
