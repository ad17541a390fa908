//! Holds the records of a log against what others remember of it, and names each that was changed,
//! dropped, moved or added since.
//!
//! Nothing beside the records is believed: neither their places nor the tree that lies beside them.

use kms_tlog::Hash;
use smallvec::SmallVec;
use std::collections::{HashMap, HashSet};

/// What became of one record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// Another text stands in its place.
    Changed {
        /// Which record of the log, from 0.
        record: u64,
        /// Which of the texts that were read.
        found: usize,
    },
    /// It is gone.
    Dropped {
        /// Which record of the log, from 0.
        record: u64,
    },
    /// It stands elsewhere.
    Moved {
        /// Which record of the log, from 0.
        record: u64,
        /// Which of the texts that were read.
        found: usize,
    },
    /// Nobody remembers it, between others that are remembered; or it is there twice.
    Added {
        /// Which of the texts that were read.
        found: usize,
    },
}

/// What a log is worth.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// How many records are as they are remembered.
    pub genuine: u64,
    /// The newest, which nobody remembers yet.
    pub not_covered: u64,
    /// The oldest, which nobody remembers any more.
    pub forgotten: u64,
    /// In the order of the log.
    pub problems: Vec<Problem>,
}

/// A text that was read, and which record it is.
struct Known {
    found: usize,
    /// Its place among those that are remembered.
    place: usize,
}

/// `found` has a hash for each record that was read, in this order; `remembered` those of the log
/// from its record `first` on. The oldest may be missing, as far as the node says that it has
/// deleted them: `deleted_until`. One that is missing behind a record that is there did not go by
/// its age.
pub fn verify(found: &[Hash], remembered: &[Hash], first: u64, deleted_until: u64) -> Verdict {
    // So many may stand before what is remembered.
    let older = usize::try_from(first.saturating_sub(deleted_until)).unwrap_or(usize::MAX);
    let announced = usize::try_from(deleted_until.saturating_sub(first)).unwrap_or(usize::MAX);
    let deleted = count_deleted(found, remembered, announced);
    let (_, remembered) = remembered.split_at(deleted);
    let first = first + deleted as u64;
    let known = known_among(found, remembered);
    let seen: HashSet<usize> = known.iter().map(|known| known.place).collect();
    let in_order = longest_rise(&known);
    let record = |place: usize| first + place as u64;
    let moved = known
        .iter()
        .enumerate()
        .filter(|(at, _)| !in_order.contains(at));
    let mut problems: Vec<Problem> = moved
        .map(|(_, known)| Problem::Moved {
            record: record(known.place),
            found: known.found,
        })
        .collect();
    // Between two records that stand in their order: what is missing, and what nobody remembers.
    let is_known: HashSet<usize> = known.iter().map(|known| known.found).collect();
    let fixed = known
        .iter()
        .enumerate()
        .filter(|(at, _)| in_order.contains(at));
    // Unknown texts before all others, but for those in the places of records that are gone.
    let oldest = known.first();
    let forgotten = oldest.map_or(0, |known| {
        known.found.saturating_sub(known.place).min(older)
    });
    let mut next = (0, forgotten);
    for (_, known) in fixed {
        let gone = (next.0..known.place).filter(|place| !seen.contains(place));
        let unknown = (next.1..known.found).filter(|found| !is_known.contains(found));
        problems.extend(pair(gone.map(record), unknown));
        next = (known.place + 1, known.found + 1);
    }
    let gone = (next.0..remembered.len()).filter(|place| !seen.contains(place));
    let gone: Vec<u64> = gone.map(record).collect();
    let unknown = (next.1..found.len()).filter(|found| !is_known.contains(found));
    let unknown: Vec<usize> = unknown.collect();
    // Behind the last that is remembered: as many as are gone stand in their places.
    let (replacing, newer) = unknown.split_at(gone.len().min(unknown.len()));
    problems.extend(pair(gone.into_iter(), replacing.iter().copied()));
    problems.sort_by_key(|problem| place_of(problem, found.len()));
    Verdict {
        genuine: in_order.len() as u64,
        not_covered: newer.len() as u64,
        forgotten: forgotten as u64,
        problems,
    }
}

/// How many of the oldest are gone, of as many as the node has announced.
fn count_deleted(found: &[Hash], remembered: &[Hash], announced: usize) -> usize {
    let (old, kept) = remembered.split_at(announced.min(remembered.len()));
    // A text that a later record has as well does not show that the older one is there.
    let mut spare: HashMap<&Hash, i64> = old.iter().map(|hash| (hash, 0)).collect();
    for (hashes, each) in [(found, 1), (kept, -1)] {
        for hash in hashes {
            spare.entry(hash).and_modify(|count| *count += each);
        }
    }
    let is_gone = |hash: &&Hash| spare.get(hash).is_none_or(|count| *count <= 0);
    old.iter().take_while(is_gone).count()
}

/// Records with the same text are taken in their order. One more of them is no record of its own.
fn known_among(found: &[Hash], remembered: &[Hash]) -> Vec<Known> {
    let mut places: HashMap<&Hash, SmallVec<usize, 2>> = HashMap::new();
    for (place, hash) in remembered.iter().enumerate().rev() {
        places.entry(hash).or_default().push(place);
    }
    let known = found.iter().enumerate().filter_map(|(found, hash)| {
        let place = places.get_mut(hash)?.pop()?;
        Some(Known { found, place })
    });
    known.collect()
}

/// A text in the place of a record is that record, changed.
fn pair(
    mut gone: impl Iterator<Item = u64>,
    mut unknown: impl Iterator<Item = usize>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    loop {
        problems.push(match (gone.next(), unknown.next()) {
            (Some(record), Some(found)) => Problem::Changed { record, found },
            (Some(record), None) => Problem::Dropped { record },
            (None, Some(found)) => Problem::Added { found },
            (None, None) => return problems,
        });
    }
}

fn place_of(problem: &Problem, last: usize) -> (u64, usize) {
    match *problem {
        Problem::Changed { record, found } | Problem::Moved { record, found } => (record, found),
        Problem::Dropped { record } => (record, last),
        Problem::Added { found } => (u64::MAX, found),
    }
}

/// Which of them stand in their order, as many as can: the others were moved. By patience sorting
/// [FREDMAN1975].
fn longest_rise(known: &[Known]) -> HashSet<usize> {
    // The last of the best rise of each length, and for each the one before it.
    let mut ends: Vec<usize> = Vec::new();
    let mut before: Vec<Option<usize>> = Vec::with_capacity(known.len());
    let place = |at: usize| known.get(at).map(|known| known.place);
    for (at, known) in known.iter().enumerate() {
        let length = ends.partition_point(|end| place(*end) < Some(known.place));
        before.push(
            length
                .checked_sub(1)
                .and_then(|shorter| ends.get(shorter).copied()),
        );
        match ends.get_mut(length) {
            Some(end) => *end = at,
            None => ends.push(at),
        }
    }
    let mut rise = HashSet::with_capacity(ends.len());
    let mut next = ends.last().copied();
    while let Some(at) = next {
        rise.insert(at);
        next = before.get(at).copied().flatten();
    }
    rise
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_tlog::leaf;

    fn log(text: &str) -> Vec<Hash> {
        text.bytes().map(|byte| leaf(&[byte])).collect()
    }

    #[test]
    fn each_kind_of_change_has_its_name() {
        use Problem::{Added, Changed, Dropped, Moved};
        let cases: [(&str, u64, &[Problem]); 10] = [
            ("abcdef", 0, &[]),
            ("abcdefXY", 2, &[]),
            (
                "abXdef",
                0,
                &[Changed {
                    record: 2,
                    found: 2,
                }],
            ),
            ("abdef", 0, &[Dropped { record: 2 }]),
            ("abdefX", 1, &[Dropped { record: 2 }]),
            ("abcXdef", 0, &[Added { found: 3 }]),
            ("abccdef", 0, &[Added { found: 3 }]),
            (
                "acdefb",
                0,
                &[Moved {
                    record: 1,
                    found: 5,
                }],
            ),
            ("abcd", 0, &[Dropped { record: 4 }, Dropped { record: 5 }]),
            (
                "abcdeX",
                0,
                &[Changed {
                    record: 5,
                    found: 5,
                }],
            ),
        ];
        for (found, not_covered, problems) in cases {
            let verdict = verify(&log(found), &log("abcdef"), 0, 0);
            assert_eq!(verdict.problems, problems, "{found}");
            assert_eq!(verdict.not_covered, not_covered, "{found}");
        }
        let later = verify(&log("dXf"), &log("def"), 1_000, 0);
        assert_eq!(
            later.problems,
            [Changed {
                record: 1_001,
                found: 1
            }]
        );
    }

    #[test]
    fn only_the_oldest_records_are_deleted_by_age_or_size() {
        let judge = |found: &str, deleted_until| {
            let verdict = verify(&log(found), &log("abcdef"), 10, deleted_until);
            (verdict.problems, verdict.not_covered)
        };
        let gone = |record| Problem::Dropped { record };
        assert_eq!(judge("cdef", 12), (vec![], 0));
        assert_eq!(judge("cdef", 11), (vec![gone(11)], 0));
        assert_eq!(judge("cdef", 0), (vec![gone(10), gone(11)], 0));
        assert_eq!(judge("def", 12), (vec![gone(12)], 0));
        // Nothing that is there is remembered yet.
        assert_eq!(judge("XYZ", 16), (vec![], 3));
        // Whoever takes one out of the middle says in vain that all before it are deleted.
        assert_eq!(judge("abdef", 13), (vec![gone(12)], 0));
        assert_eq!(judge("bdef", 13), (vec![gone(12)], 0));
        let added = vec![Problem::Added { found: 0 }];
        assert_eq!(judge("Xbcdef", 13), (added, 0));
    }

    /// A change that is forwarded again within a second has the same record.
    #[test]
    fn records_with_the_same_text_count_each_for_itself() {
        let judge = |found: &str, deleted_until| {
            verify(&log(found), &log("abbcbd"), 0, deleted_until).problems
        };
        assert_eq!(judge("abbcbd", 0), []);
        assert_eq!(judge("bcbd", 2), []);
        assert_eq!(judge("bd", 4), []);
        assert_eq!(judge("abbcd", 0), [Problem::Dropped { record: 4 }]);
        assert_eq!(judge("abbcbbd", 0), [Problem::Added { found: 5 }]);
        // Which of them went cannot be told, and the last is named.
        for (found, deleted_until) in [("abcbd", 0), ("bcbd", 1)] {
            assert!(judge(found, deleted_until).contains(&Problem::Dropped { record: 4 }));
        }
    }

    #[test]
    fn records_that_are_older_than_all_memory_are_counted_and_not_judged() {
        let judge = |found: &str, deleted_until| {
            let verdict = verify(&log(found), &log("def"), 3, deleted_until);
            (verdict.problems, verdict.forgotten)
        };
        assert_eq!(judge("abcdef", 0), (vec![], 3));
        assert_eq!(judge("cdef", 2), (vec![], 1));
        assert_eq!(judge("bcdef", 2), (vec![Problem::Added { found: 1 }], 1));
        let changed = Problem::Changed {
            record: 3,
            found: 3,
        };
        assert_eq!(judge("abcXef", 0), (vec![changed], 3));
    }

    /// A thousand random deletions, edits and reorderings: each record that was touched is named,
    /// and no other.
    #[test]
    fn every_record_that_was_touched_is_named() {
        let mut random = 88_172_645_463_325_252_u64;
        let mut below = |n: usize| {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            usize::try_from(random % n as u64).unwrap()
        };
        for _ in 0..1_000 {
            let genuine: Vec<Hash> = (0..200_u32).map(|n| leaf(&n.to_be_bytes())).collect();
            let mut found = genuine.clone();
            let at = below(found.len());
            let touched = genuine.iter().position(|hash| *hash == found[at]).unwrap() as u64;
            let expected = match below(3) {
                0 => {
                    found.remove(at);
                    Problem::Dropped { record: touched }
                }
                1 => {
                    found[at] = leaf(b"another");
                    Problem::Changed {
                        record: touched,
                        found: at,
                    }
                }
                _ => {
                    let moved = found.remove(at);
                    // Further than its neighbour: of two that change places either was moved.
                    let to = (at + 2 + below(190)) % (found.len() + 1);
                    let to = if to.abs_diff(at) < 2 {
                        (at + 50) % (found.len() + 1)
                    } else {
                        to
                    };
                    found.insert(to, moved);
                    Problem::Moved {
                        record: touched,
                        found: to,
                    }
                }
            };
            let verdict = verify(&found, &genuine, 0, 0);
            assert_eq!(verdict.problems, [expected]);
        }
    }
}
