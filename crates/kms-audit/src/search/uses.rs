//! Who used a key, for what: records of one key and caller, added up.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Contexts and addresses that are shown of each use.
const MOST_EXAMPLES: usize = 4;
/// Longest text of an example, in characters.
const MOST_CHARS: usize = 128;

/// What one caller did with one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Use {
    /// The key's ARN.
    pub key: String,
    /// The ARN of a user, root or role, or the name of a service.
    pub caller: String,
    /// Calls that succeeded, by name.
    pub done: BTreeMap<String, u64>,
    /// Calls that were refused, by error code.
    pub refused: BTreeMap<String, u64>,
    /// The first call, in seconds since 1970.
    pub first_s: u32,
    /// The last one.
    pub last_s: u32,
    /// Some pairs of encryption contexts, as `name=value`.
    pub contexts: BTreeSet<String>,
    /// Some addresses that the calls came from.
    pub sources: BTreeSet<String>,
}

/// Uses by key and caller.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uses {
    /// Newest last call first.
    pub uses: Vec<Use>,
    /// What was looked at.
    pub coverage: super::Coverage,
}

impl Uses {
    /// One list of what several logs have.
    pub fn joined(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut coverage = super::Coverage::default();
        let mut tally = Tally::default();
        for part in parts {
            coverage.add(&part.coverage);
            part.uses.into_iter().for_each(|found| tally.add(found));
        }
        Self {
            uses: tally.into_uses(),
            coverage,
        }
    }
}

impl Use {
    pub(super) fn new(key: &str, caller: &str, time_s: u32) -> Self {
        Self {
            key: key.to_owned(),
            caller: caller.to_owned(),
            done: BTreeMap::new(),
            refused: BTreeMap::new(),
            first_s: time_s,
            last_s: time_s,
            contexts: BTreeSet::new(),
            sources: BTreeSet::new(),
        }
    }

    pub(super) fn done(&mut self, event: &str) {
        *entry(&mut self.done, event, || 0) += 1;
    }

    pub(super) fn refused(&mut self, code: &str) {
        *entry(&mut self.refused, code, || 0) += 1;
    }

    pub(super) fn came_from(&mut self, source: &str) {
        add_example(&mut self.sources, source);
    }

    pub(super) fn had_context(&mut self, name: &str, value: &str) {
        if self.contexts.len() < MOST_EXAMPLES {
            let pair = name.chars().chain(['=']).chain(value.chars());
            self.contexts.insert(pair.take(MOST_CHARS).collect());
        }
    }

    /// Adds what the same caller did with the same key at other times.
    pub fn add(&mut self, other: &Self) {
        for (event, count) in &other.done {
            *self.done.entry(event.clone()).or_default() += count;
        }
        for (code, count) in &other.refused {
            *self.refused.entry(code.clone()).or_default() += count;
        }
        self.first_s = self.first_s.min(other.first_s);
        self.last_s = self.last_s.max(other.last_s);
        for context in &other.contexts {
            add_example(&mut self.contexts, context);
        }
        for source in &other.sources {
            add_example(&mut self.sources, source);
        }
    }
}

fn add_example(examples: &mut BTreeSet<String>, example: &str) {
    if examples.len() < MOST_EXAMPLES && !examples.contains(example) {
        examples.insert(example.to_owned());
    }
}

/// As `entry().or_insert_with()`, without a copy of a name that is there.
#[expect(clippy::expect_used, reason = "it has just been put there")]
fn entry<'a, V>(
    map: &'a mut BTreeMap<String, V>,
    name: &str,
    new: impl FnOnce() -> V,
) -> &'a mut V {
    if !map.contains_key(name) {
        map.insert(name.to_owned(), new());
    }
    map.get_mut(name).expect("the name is in the map")
}

/// Adds up uses by key and caller.
#[derive(Debug, Default)]
pub(super) struct Tally(BTreeMap<String, BTreeMap<String, Use>>);

impl Tally {
    pub(super) fn add(&mut self, found: Use) {
        self.at(&found.key, &found.caller, found.first_s)
            .add(&found);
    }

    /// What a caller did with a key, which includes a call at `time_s`.
    pub(super) fn at(&mut self, key: &str, caller: &str, time_s: u32) -> &mut Use {
        let of_key = entry(&mut self.0, key, BTreeMap::new);
        let found = entry(of_key, caller, || Use::new(key, caller, time_s));
        found.first_s = found.first_s.min(time_s);
        found.last_s = found.last_s.max(time_s);
        found
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Use> {
        self.0.values().flat_map(BTreeMap::values)
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().map(BTreeMap::len).sum()
    }

    /// Newest last call first.
    pub(super) fn into_uses(self) -> Vec<Use> {
        let mut uses: Vec<Use> = self
            .0
            .into_values()
            .flat_map(BTreeMap::into_values)
            .collect();
        uses.sort_by_key(|found| std::cmp::Reverse(found.last_s));
        uses
    }
}
