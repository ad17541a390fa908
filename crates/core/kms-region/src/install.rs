//! Rule 14: how key material travels. A Region asks other members for what its committed record
//! lists and it does not hold, after ReplicateKey (rule 5) and RotateKeyOnDemand (rule 4), and
//! hands out what others may have.

use kms_state::{Command, ControlRecord, InstallMaterial, MaterialInfo};
use kms_types::{KeyId, MaterialId, Region, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Alarm, Delivery, MAX_ITEMS, Offer, Output, Want,
    acks::Acks,
    context::Context,
    message::batches,
    pending::Pending,
    watch::{Turn, Watched},
};

/// Materials that one Region is asked for at a time. Each is sealed for an offer, of which few are
/// open: of a whole backlog at once, every answer would find its offer replaced by a repeat.
const MOST_ASKED: usize = 4 * MAX_ITEMS;

/// The materials that were asked for.
#[derive(Debug, Clone, Default)]
pub(crate) struct Installations {
    /// How often each was, while it is missing.
    attempts: BTreeMap<KeyId, BTreeMap<MaterialId, Attempts>>,
    /// Those that are not asked for again yet.
    open: BTreeMap<(KeyId, MaterialId), Open>,
}

#[derive(Debug, Clone, Default)]
struct Attempts {
    count: u32,
    holders: BTreeSet<Region>,
}

#[derive(Debug, Clone)]
struct Open {
    holder: Region,
    until: Timestamp,
}

/// How many materials each holder is waited for.
type Load = BTreeMap<Region, usize>;

fn has_room(load: &Load, holder: &Region) -> bool {
    load.get(holder).is_none_or(|open| *open < MOST_ASKED)
}

impl Installations {
    pub(crate) fn is_idle(&self) -> bool {
        self.attempts.is_empty()
    }

    /// What has not come in time is asked for again.
    pub(crate) fn expire(&mut self, cx: &Context, watched: &mut Watched) {
        for ((key, _), _) in self.open.extract_if(.., |_, open| open.until <= cx.now) {
            watched.touch(key);
        }
    }

    /// Asks for what is missing here.
    pub(crate) fn run(
        &mut self,
        cx: &mut Context,
        watched: &mut Watched,
        turn: &Turn,
        acks: &mut Acks,
    ) {
        if !cx.holds_material() || turn.is_empty() {
            return;
        }
        let records: Vec<_> = watched
            .among(turn)
            .filter_map(|key| cx.committed(key))
            .collect();
        let all = records.iter().map(|record| (record, wants(cx, record)));
        let all: Vec<_> = all.collect();
        self.forget_others(turn, all.iter().flat_map(|(_, wants)| wants));
        let mut load = Load::new();
        for open in self.open.values() {
            *load.entry(open.holder.clone()).or_default() += 1;
        }
        let mut requests: BTreeMap<Region, Vec<Want>> = BTreeMap::new();
        for (record, wants) in all {
            // Installing changes the key and not its register, so that nothing else ends the watch.
            if wants.is_empty() {
                watched.look_at(cx, record.key, acks);
            }
            let holders = holders(cx, record);
            let mut is_sought = true;
            for want in wants {
                is_sought &= !self.passes_over(&holders, &want, &load);
                if holders.is_empty() || self.open.contains_key(&(want.key, want.material)) {
                    continue;
                }
                match self.next_holder(cx, &holders, &want, &mut load) {
                    Some(holder) => requests.entry(holder).or_default().push(want),
                    None => is_sought = false,
                }
            }
            watched.note_sought(cx, &record.key, is_sought);
        }
        for (from, wants) in requests {
            for wants in batches(wants) {
                let from = from.clone();
                cx.ask_driver(Output::RequestMaterials { from, wants });
            }
        }
    }

    /// Of the keys of a turn, nothing else is missing.
    fn forget_others<'a>(&mut self, turn: &Turn, wants: impl Iterator<Item = &'a Want>) {
        let wanted: BTreeSet<_> = wants.map(|want| (want.key, want.material)).collect();
        for key in turn {
            let Some(attempts) = self.attempts.get_mut(key) else {
                continue;
            };
            let has_come =
                |material: &MaterialId, _: &mut Attempts| !wanted.contains(&(*key, *material));
            for (material, _) in attempts.extract_if(.., has_come) {
                self.open.remove(&(*key, material));
            }
            if attempts.is_empty() {
                self.attempts.remove(key);
            }
        }
    }

    fn attempts_at(&self, want: &Want) -> Option<&Attempts> {
        self.attempts.get(&want.key)?.get(&want.material)
    }

    fn has_asked(&self, holder: &Region, want: &Want) -> bool {
        self.attempts_at(want)
            .is_some_and(|attempts| attempts.holders.contains(holder))
    }

    /// True when a holder is too busy to be asked for the first time. It may be the only one.
    fn passes_over(&self, holders: &[&Region], want: &Want, load: &Load) -> bool {
        holders
            .iter()
            .any(|holder| !has_room(load, holder) && !self.has_asked(holder, want))
    }

    /// Whom to ask now: the holders one after the other, first those that never were, and none that
    /// is asked for too much.
    fn next_holder(
        &mut self,
        cx: &Context,
        holders: &[&Region],
        want: &Want,
        load: &mut Load,
    ) -> Option<Region> {
        let count = self.attempts_at(want).map_or(0, |attempts| attempts.count);
        let first = (count as usize).checked_rem(holders.len())?;
        let in_order = holders
            .iter()
            .copied()
            .cycle()
            .skip(first)
            .take(holders.len());
        let free = in_order.filter(|holder| has_room(load, holder));
        let holder = free
            .min_by_key(|holder| self.has_asked(holder, want))?
            .clone();
        *load.entry(holder.clone()).or_default() += 1;
        let of_key = self.attempts.entry(want.key).or_default();
        let attempts = of_key.entry(want.material).or_default();
        attempts.count = count.wrapping_add(1);
        attempts.holders.insert(holder.clone());
        // Longer with every attempt, up to eight times: the holders may be away for months.
        let times = attempts.count.clamp(1, 8);
        self.wait(cx, (want.key, want.material), &holder, times);
        Some(holder)
    }

    /// For so many times `install_ms`.
    fn wait(&mut self, cx: &Context, material: (KeyId, MaterialId), holder: &Region, times: u32) {
        let wait_ms = cx.config.install_ms.saturating_mul(times.into());
        let open = Open {
            holder: holder.clone(),
            until: cx.now.plus_millis(wait_ms),
        };
        self.open.insert(material, open);
    }

    /// What was in the envelopes goes into the own log.
    pub(crate) fn opened(
        &mut self,
        cx: &mut Context,
        from: &Region,
        materials: Vec<InstallMaterial>,
        refused: Vec<Want>,
    ) {
        for Want { key, material, .. } in refused {
            cx.alarm(Alarm::MaterialRefused {
                from: from.clone(),
                key,
                material,
            });
        }
        for material in &materials {
            // The entry is on its way; do not ask again meanwhile.
            let id = material.material.id;
            let attempts = self.attempts.get(&material.key);
            if attempts.is_some_and(|attempts| attempts.contains_key(&id)) {
                self.wait(cx, (material.key, id), from, 4);
            }
        }
        for materials in batches(materials) {
            let keys = materials.iter().map(|material| material.key).collect();
            cx.propose(
                Command::InstallMaterials { materials },
                Pending::Install { keys },
            );
        }
    }
}

/// Who may be asked: the primary first, then the other active members.
fn holders<'a>(cx: &Context, record: &'a ControlRecord) -> Vec<&'a Region> {
    let others = record.active_members().filter(|r| **r != record.primary);
    let holders = std::iter::once(&record.primary).chain(others);
    holders.filter(|holder| **holder != cx.region).collect()
}

/// The materials that this Region should get from other members under `record` and does not hold.
/// Imported ones come from the caller, never from another Region.
pub(crate) fn missing<'a>(
    cx: &'a Context,
    record: &'a ControlRecord,
) -> impl Iterator<Item = &'a MaterialInfo> {
    let member = record.is_member(&cx.region) && !record.is_destroyed();
    let key = cx.state.key(&record.key).filter(|_| member);
    record
        .transferable_materials()
        .filter(move |m| key.is_some_and(|key| !key.held.contains_key(&m.id)))
}

fn wants(cx: &Context, record: &ControlRecord) -> Vec<Want> {
    let want = |material: &MaterialInfo| Want {
        key: record.key,
        material: material.id,
        commitment: material.commitment,
        version: record.version.clone(),
    };
    missing(cx, record).map(want).collect()
}

/// Sends what the asker may have by the newest committed record known here, and nothing else.
pub(crate) fn on_offer(cx: &mut Context, from: Region, mut offer: Offer) {
    let denied = offer.wants.iter().find(|want| is_denied(cx, &from, want));
    if let Some(key) = denied.map(|want| want.key) {
        let from = from.clone();
        cx.alarm(Alarm::MaterialDenied { from, key });
    }
    // What is allowed and not held here is left out: the asker turns to the next holder.
    offer.wants.retain(|want| may_hand_out(cx, &from, want));
    if !offer.wants.is_empty() {
        cx.ask_driver(Output::SendMaterials { to: from, offer });
    }
}

/// A Region that goes by a record we know, or an older one, and is not a member: it should know
/// better (C8).
fn is_denied(cx: &Context, to: &Region, want: &Want) -> bool {
    cx.committed(&want.key)
        .is_some_and(|record| want.version <= record.version && !record.is_member(to))
}

/// Nothing of an imported key: its bytes never travel between Regions.
fn may_hand_out(cx: &Context, to: &Region, want: &Want) -> bool {
    let Some(record) = cx.committed(&want.key) else {
        return false;
    };
    // Who has not read what the others agreed on does not know who is a member now (rule 12).
    if !cx.state.has_vote() {
        return false;
    }
    // A record that is not known here to be committed asks for nothing (rules 1 and 4).
    if want.version > record.version || record.is_destroyed() || !record.is_member(to) {
        return false;
    }
    let listed = record
        .transferable_materials()
        .any(|m| m.id == want.material && m.commitment == want.commitment);
    let held = cx
        .state
        .key(&want.key)
        .is_some_and(|key| key.held.contains_key(&want.material));
    listed && held
}

/// Only envelopes with materials that are still missing are opened.
pub(crate) fn on_material(cx: &mut Context, from: Region, mut delivery: Delivery) {
    delivery
        .materials
        .retain(|sealed| is_missing(cx, &sealed.want));
    if !delivery.materials.is_empty() {
        cx.ask_driver(Output::OpenEnvelopes { from, delivery });
    }
}

fn is_missing(cx: &Context, want: &Want) -> bool {
    let record = cx.committed(&want.key);
    let record = record.filter(|record| want.version <= record.version);
    record.is_some_and(|record| {
        missing(cx, &record).any(|m| m.id == want.material && m.commitment == want.commitment)
    })
}
