//! Who used a key, for what: records of one key and caller, added up.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, HashMap};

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
    /// Some addresses and services that the calls came from.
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
        count(&mut self.done, event);
    }

    pub(super) fn refused(&mut self, code: &str) {
        count(&mut self.refused, code);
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

/// Without a copy of a name that is there.
fn count(counts: &mut BTreeMap<String, u64>, name: &str) {
    match counts.get_mut(name) {
        Some(count) => *count += 1,
        None => drop(counts.insert(name.to_owned(), 1)),
    }
}

/// Adds up uses by key and caller. A file may have as many of them as records.
#[derive(Debug, Default)]
pub(super) struct Tally {
    uses: Vec<Use>,
    /// By key and caller, with a byte between them that no text has.
    places: HashMap<Vec<u8>, usize>,
}

impl Tally {
    pub(super) fn add(&mut self, found: Use) {
        self.at(&found.key, &found.caller, found.first_s)
            .add(&found);
    }

    /// What a caller did with a key, which includes a call at `time_s`.
    pub(super) fn at(&mut self, key: &str, caller: &str, time_s: u32) -> &mut Use {
        let name = [key.as_bytes(), &[0xff], caller.as_bytes()].concat();
        let place = *self.places.entry(name).or_insert_with(|| {
            self.uses.push(Use::new(key, caller, time_s));
            self.uses.len() - 1
        });
        #[expect(clippy::indexing_slicing, reason = "no use is ever taken out")]
        let found = &mut self.uses[place];
        found.first_s = found.first_s.min(time_s);
        found.last_s = found.last_s.max(time_s);
        found
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Use> {
        self.uses.iter()
    }

    pub(super) fn len(&self) -> usize {
        self.uses.len()
    }

    /// Newest last call first; then by key and caller.
    pub(super) fn into_uses(mut self) -> Vec<Use> {
        self.uses.sort_by(|one, other| {
            (other.last_s, &one.key, &one.caller).cmp(&(one.last_s, &other.key, &other.caller))
        });
        self.uses
    }
}
