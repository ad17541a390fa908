//! Holds the records of a log against what others remember of it, and names each that was changed,
//! dropped, moved or added since.
//!
//! Nothing beside the records is believed: neither their places nor the tree that lies beside them.

use kms_tlog::Hash;
use std::{
    collections::{HashMap, HashSet},
    ops::Range,
};

use super::compare::Comparison;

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

impl Comparison {
    /// The stored hashes begin with the log's record `first`. The oldest records may be missing, as
    /// far as the node says that it has deleted them: `deleted_until`. One that is missing behind a
    /// record that is there did not go by its age.
    pub fn verdict(&self, first: u64, deleted_until: u64) -> Verdict {
        self.verdict_of_part(first, deleted_until, 0..u64::MAX)
    }

    /// The same for a log that needs to have only the records `kept`, such as an imported one.
    pub fn verdict_of_part(&self, first: u64, deleted_until: u64, kept: Range<u64>) -> Verdict {
        let is_excused =
            |it: &Problem| matches!(it, Problem::Dropped { record } if !kept.contains(record));
        let record = |place: usize| first + place as u64;
        let moved = self.moved();
        let (moved_lines, moved_places): (HashSet<_>, HashSet<_>) = moved.iter().copied().unzip();
        let mut verdict = Verdict {
            genuine: self.matched,
            ..Verdict::default()
        };
        let moved = moved.into_iter().map(|(found, place)| Problem::Moved {
            record: record(place),
            found,
        });
        verdict.problems.extend(moved);
        for (index, gap) in self.gaps.iter().enumerate() {
            let places = gap.stored.positions.clone();
            let gone = places.filter(|it| !moved_places.contains(it)).map(record);
            let gone = gone.filter(|record| index > 0 || *record >= deleted_until);
            let lines = gap.found.positions.clone();
            let unknown = lines.filter(|it| !moved_lines.contains(it));
            // Unknown texts first take the places of the records that are gone.
            let surplus = unknown.clone().count().saturating_sub(gone.clone().count());
            let (skipped, judged) = if index + 1 == self.gaps.len() {
                verdict.not_covered = surplus as u64;
                (0, gone.clone().count())
            } else if index == 0 {
                verdict.forgotten = first.saturating_sub(deleted_until).min(surplus as u64);
                (verdict.forgotten as usize, usize::MAX)
            } else {
                (0, usize::MAX)
            };
            let unknown = unknown.skip(skipped).take(judged);
            verdict
                .problems
                .extend(pair(gone, unknown).filter(|it| !is_excused(it)));
        }
        verdict.problems.sort_by_key(place_of);
        verdict
    }

    /// Pairs the lines and the stored hashes that are equal, but not in the same order.
    fn moved(&self) -> Vec<(usize, usize)> {
        let mut places: HashMap<&Hash, Vec<usize>> = HashMap::new();
        for (place, hash) in self.gaps.iter().flat_map(|gap| &gap.stored.hashes).rev() {
            places.entry(hash).or_default().push(*place);
        }
        let lines = self.gaps.iter().flat_map(|gap| &gap.found.hashes);
        let pairs = lines.filter_map(|(found, hash)| Some((*found, places.get_mut(hash)?.pop()?)));
        pairs.collect()
    }
}

/// A text in the place of a record is that record, changed.
fn pair(
    mut gone: impl Iterator<Item = u64>,
    mut unknown: impl Iterator<Item = usize>,
) -> impl Iterator<Item = Problem> {
    std::iter::from_fn(move || match (gone.next(), unknown.next()) {
        (Some(record), Some(found)) => Some(Problem::Changed { record, found }),
        (Some(record), None) => Some(Problem::Dropped { record }),
        (None, Some(found)) => Some(Problem::Added { found }),
        (None, None) => None,
    })
}

fn place_of(problem: &Problem) -> (u64, usize) {
    match *problem {
        Problem::Changed { record, found } | Problem::Moved { record, found } => (record, found),
        Problem::Dropped { record } => (record, usize::MAX),
        Problem::Added { found } => (u64::MAX, found),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_tlog::leaf;

    fn log(text: &str) -> Vec<Hash> {
        text.bytes().map(|byte| leaf(&[byte])).collect()
    }

    fn compare(found: &[Hash], stored: &[Hash], first: u64) -> Comparison {
        let stored = stored.iter().copied();
        Comparison::new(found.iter().copied(), stored.clone(), stored, first, 8)
    }

    fn verify(found: &[Hash], stored: &[Hash], first: u64, deleted_until: u64) -> Verdict {
        compare(found, stored, first).verdict(first, deleted_until)
    }

    #[test]
    fn the_deleted_part_of_an_import_takes_no_memory_and_excuses_no_change() {
        let stored = Vec::from_iter((0..900_u32).map(|n| leaf(&n.to_be_bytes())));
        let problems = |found: &[Hash], kept| {
            let comparison = compare(found, &stored, 0);
            comparison.verdict_of_part(0, 0, kept).problems
        };
        assert_eq!(problems(&[], 900..900).capacity(), 0);
        assert_eq!(problems(&[], 899..900), [Problem::Dropped { record: 899 }]);
        let changed = Problem::Changed {
            record: 0,
            found: 0,
        };
        assert_eq!(problems(&log("x"), 900..900), [changed]);
    }

    /// Every fifth record has the text of the one before it.
    #[test]
    fn an_intact_log_passes_in_bounded_memory_wherever_each_side_begins_and_ends() {
        let text = |n: u32| if n % 5 == 1 { n - 1 } else { n };
        let all = Vec::from_iter((0..900).map(|n| leaf(&text(n).to_be_bytes())));
        let starts = || (0..24).chain(395..407);
        for (deleted, first) in starts().flat_map(|one| starts().map(move |other| (one, other))) {
            for covered in [500, 501, 502, 900] {
                let comparison = compare(&all[deleted..], &all[first..covered], first as u64);
                let expected = Verdict {
                    genuine: (covered - deleted.max(first)) as u64,
                    not_covered: (all.len() - covered) as u64,
                    forgotten: first.saturating_sub(deleted) as u64,
                    problems: Vec::new(),
                };
                assert_eq!(comparison.verdict(first as u64, deleted as u64), expected);
                let gaps = comparison.gaps.iter();
                let kept = gaps.map(|gap| gap.found.hashes.len() + gap.stored.hashes.len());
                assert!(kept.sum::<usize>() < 64, "{deleted} {first} {covered}");
                let newest = covered - deleted - 1;
                assert!(comparison.is_matched(newest));
                assert!(covered == all.len() || !comparison.is_matched(newest + 1));
            }
        }
    }

    #[test]
    fn a_long_difference_is_named_record_by_record() {
        let all = Vec::from_iter((0..900_u32).map(|n| leaf(&n.to_be_bytes())));
        let other = Vec::from_iter((0..100_u8).map(|n| leaf(&[n])));
        for start in [0, 3, 400, 800] {
            let before = &all[..start];
            let after = &all[start + 100..];
            let problems = |found: &[&[Hash]]| verify(&found.concat(), &all, 0, 0).problems;
            let each = |name: fn(u64, usize) -> Problem| {
                Vec::from_iter((start..start + 100).map(|at| name(at as u64, at)))
            };
            let dropped = each(|record, _| Problem::Dropped { record });
            assert_eq!(problems(&[before, after]), dropped);
            let changed = each(|record, found| Problem::Changed { record, found });
            assert_eq!(problems(&[before, &other, after]), changed);
            let added = each(|_, found| Problem::Added { found });
            assert_eq!(problems(&[before, &other, &all[start..]]), added);
        }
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
        // Of two neighbours, either may have gone.
        assert_eq!(judge("abcbd", 0), [Problem::Dropped { record: 2 }]);
        assert_eq!(judge("bcbd", 1), [Problem::Dropped { record: 1 }]);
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
