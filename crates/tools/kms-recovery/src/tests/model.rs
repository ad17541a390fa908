//! What each source holds, and what a user expects of a recovery. It shares no code with the
//! planner: it keeps every version of a Region, and finds a fork by comparing those lists.

use kms_types::{KeyId, MaterialId};
use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Content {
    pub(super) keys: BTreeMap<KeyId, ModelKey>,
    pub(super) destroyed: BTreeSet<KeyId>,
    /// By key and nonce; `true` once lifted.
    pub(super) stops: BTreeMap<(KeyId, u64), bool>,
    pub(super) access_keys: BTreeSet<String>,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct ModelKey {
    pub(super) materials: BTreeSet<MaterialId>,
    pub(super) current: Option<MaterialId>,
    pub(super) is_disabled: bool,
    pub(super) has_deny: bool,
    pub(super) grants: BTreeSet<u8>,
}

/// Something that one history has and another lacks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Extra {
    Material(KeyId, MaterialId),
    Stop(KeyId, u64),
    Destroyed(KeyId),
    Disabled(KeyId),
    Deny(KeyId),
    Revoked(KeyId, u8),
    DeletedAccessKey(String),
}

/// One Region's way from its founding to some moment, across recoveries.
#[derive(Debug, Clone, Default)]
pub(super) struct Timeline {
    pub(super) branch: usize,
    pub(super) versions: Vec<Rc<Content>>,
    /// The newest version of each other branch that a recovery has read, with its number.
    pub(super) read: BTreeMap<usize, (usize, Rc<Content>)>,
    /// The last log entry of each such branch, and whether an operator has ever passed it over.
    pub(super) entries: BTreeMap<usize, (u64, bool)>,
}

impl Timeline {
    pub(super) fn now(&self) -> &Rc<Content> {
        self.versions.last().unwrap()
    }

    pub(super) fn change(&mut self, change: impl FnOnce(&mut Content)) {
        let mut next = Content::clone(self.now());
        change(&mut next);
        self.versions.push(Rc::new(next));
    }

    pub(super) fn fork(&self, other: &Self) -> &Rc<Content> {
        let pairs = self.versions.iter().zip(&other.versions);
        pairs
            .take_while(|(a, b)| Rc::ptr_eq(a, b))
            .last()
            .unwrap()
            .0
    }

    pub(super) fn went_through(&self, other: &Self) -> bool {
        Rc::ptr_eq(self.fork(other), other.now())
    }

    pub(super) fn note_read(&mut self, other: &Self) {
        let number = other.versions.len();
        if self.read.get(&other.branch).is_none_or(|it| it.0 < number) {
            self.read
                .insert(other.branch, (number, other.now().clone()));
        }
    }

    pub(super) fn note_entry(&mut self, branch: usize, index: u64, is_chosen: bool) {
        let known = self.entries.entry(branch).or_default();
        *known = (known.0.max(index), known.1 || !is_chosen && index > known.0);
    }

    /// Returns `true` if a branch has run on since this one began from it, and nobody has chosen.
    pub(super) fn is_outrun_by(&self, branch: usize, index: u64) -> bool {
        let known = self.entries.get(&branch);
        known.is_some_and(|(read, is_passed_over)| index > *read && !is_passed_over)
    }

    /// Returns what `other` has gained since a recovery read it, or `None` if none has.
    pub(super) fn news(&self, other: &Self) -> Option<BTreeSet<Extra>> {
        let (number, read) = self.read.get(&other.branch)?;
        Some(match other.versions.len() <= *number {
            true => BTreeSet::new(),
            false => extras(self.now(), other.now(), read),
        })
    }
}

/// Returns the keys and denials that `other` has gained since `base`, and that `own` lacks.
pub(super) fn extras(own: &Content, other: &Content, base: &Content) -> BTreeSet<Extra> {
    let mut found = BTreeSet::new();
    let absent = ModelKey::default();
    for (&id, theirs) in other.keys.iter().filter(|it| !own.destroyed.contains(it.0)) {
        let before = base.keys.get(&id).unwrap_or(&absent);
        let held = &own.keys.get(&id).unwrap_or(&absent).materials;
        let new = &(&theirs.materials - held) - &before.materials;
        found.extend(new.into_iter().map(|it| Extra::Material(id, it)));
        let Some(ours) = own.keys.get(&id) else {
            continue;
        };
        if theirs.is_disabled && !before.is_disabled && !ours.is_disabled {
            found.insert(Extra::Disabled(id));
        }
        if theirs.has_deny && !before.has_deny && !ours.has_deny {
            found.insert(Extra::Deny(id));
        }
        let revoked = &(&before.grants - &theirs.grants) & &ours.grants;
        found.extend(revoked.into_iter().map(|grant| Extra::Revoked(id, grant)));
    }
    let destroyed = &other.destroyed - &base.destroyed;
    let live = destroyed.into_iter().filter(|it| own.keys.contains_key(it));
    found.extend(live.map(Extra::Destroyed));
    for (stop, is_lifted) in &other.stops {
        if !is_lifted && !own.stops.contains_key(stop) && !base.stops.contains_key(stop) {
            found.insert(Extra::Stop(stop.0, stop.1));
        }
    }
    let deleted = &(&base.access_keys - &other.access_keys) & &own.access_keys;
    found.extend(deleted.into_iter().map(Extra::DeletedAccessKey));
    found
}

impl Content {
    /// Adds what Regions share, from a later backup of another Region.
    pub(super) fn catch_up(&mut self, later: &Self) {
        self.stops.clone_from(&later.stops);
        self.access_keys.clone_from(&later.access_keys);
        for (id, theirs) in later.keys.iter().filter(|it| it.0.is_multi_region()) {
            let key = self.keys.entry(*id).or_insert(ModelKey {
                is_disabled: true,

                ..ModelKey::default()
            });
            key.materials.clone_from(&theirs.materials);
            key.current = theirs.current;
        }
    }
}

impl Extra {
    /// Returns the name under which a plan lists it.
    pub(super) fn item(&self) -> String {
        match self {
            Self::DeletedAccessKey(id) => format!("access key {id}"),
            Self::Material(key, _)
            | Self::Stop(key, _)
            | Self::Destroyed(key)
            | Self::Disabled(key)
            | Self::Deny(key)
            | Self::Revoked(key, _) => key.to_string(),
        }
    }

    /// Returns `true` if the content alone shows that the other history never had it.
    pub(super) fn is_irreversible(&self) -> bool {
        matches!(
            self,
            Self::Material(..) | Self::Stop(..) | Self::Destroyed(_)
        )
    }
}
