//! Aligns the hashes of a log with the stored ones in one pass. Only the differences stay in
//! memory, so an intact log of any length needs the same amount.

use kms_tlog::Hash;
use std::{
    collections::{HashMap, HashSet, VecDeque},
    iter::Fuse,
    ops::Range,
};

/// The look-ahead at the start of a log, in records. Records with the same text are at most a
/// second apart, and it must span them to tell which one retention has deleted.
pub(crate) const START_WINDOW: usize = 1 << 15;
/// The first look-ahead at a later difference. It doubles until the two sides agree again.
const WINDOW: usize = 16;

/// The differences between a log and its stored hashes. Equal records lie between the gaps.
#[derive(Debug, Clone, Default)]
pub struct Comparison {
    /// The first is at the start of both sides, and the last at their end. Either may be empty.
    pub(super) gaps: Vec<Gap>,
    pub(super) matched: u64,
}

#[derive(Debug, Clone)]
pub(super) struct Gap {
    pub(super) found: Unmatched,
    pub(super) stored: Unmatched,
}

#[derive(Debug, Clone)]
pub(super) struct Unmatched {
    pub(super) positions: Range<usize>,
    /// Those among which moved records are sought. That leaves out what retention explains.
    pub(super) hashes: Vec<(usize, Hash)>,
}

impl Comparison {
    /// `stored` and `stored_again` yield the same hashes, from the log's record `first` on.
    pub(crate) fn new(
        found: impl Iterator<Item = Hash>,
        stored: impl Iterator<Item = Hash>,
        mut stored_again: impl Iterator<Item = Hash>,
        first: u64,
        start_window: usize,
    ) -> Self {
        let mut found = Cursor::new(found);
        let mut stored = Cursor::new(stored);
        // Each side has its own retention, so either may begin much earlier than the other.
        let head = HashSet::<Hash>::from_iter(found.peek(start_window).copied());
        match stored_again.position(|hash| head.contains(&hash)) {
            Some(position) => stored.skip(position.saturating_sub(start_window)),
            None => {
                let head = HashSet::<Hash>::from_iter(stored.peek(start_window).copied());
                while ((found.position + start_window) as u64) < first
                    && found.fill(2 * start_window)
                    && !found.ahead.iter().any(|hash| head.contains(hash))
                {
                    found.skip(start_window);
                }
            }
        }
        let mut comparison = Self::default();
        let mut window = 4 * start_window;
        while let Some(lengths) = gap_lengths(&mut found, &mut stored, window) {
            comparison.gaps.push(Gap {
                found: found.take_unmatched(lengths.0, |_| true),
                stored: stored.take_unmatched(lengths.1, |_| true),
            });
            while found.fill(1) && stored.fill(1) && found.ahead.front() == stored.ahead.front() {
                found.skip_matched();
                stored.skip_matched();
                comparison.matched += 1;
            }
            window = WINDOW;
        }
        // One side has ended. The other's rest matters only where it has a moved record.
        let earlier = comparison.gaps.iter();
        let earlier = earlier.flat_map(|gap| gap.found.hashes.iter().chain(&gap.stored.hashes));
        let mut missed = HashSet::<Hash>::from_iter(earlier.map(|(_, hash)| *hash));
        missed.extend(found.ahead.iter().chain(&stored.ahead));
        comparison.gaps.push(Gap {
            found: found.take_unmatched(usize::MAX, |hash| missed.contains(hash)),
            stored: stored.take_unmatched(usize::MAX, |hash| missed.contains(hash)),
        });
        comparison
    }

    /// Whether this line of the log has a stored hash, and is in its place.
    pub(crate) fn is_matched(&self, found: usize) -> bool {
        let next = self
            .gaps
            .partition_point(|gap| gap.found.positions.end <= found);
        let gap = self.gaps.get(next);
        gap.is_none_or(|gap| !gap.found.positions.contains(&found))
    }
}

/// Returns how many hashes each side has before the two agree again, or `None` if one ends first.
fn gap_lengths(
    found: &mut Cursor<impl Iterator<Item = Hash>>,
    stored: &mut Cursor<impl Iterator<Item = Hash>>,
    mut window: usize,
) -> Option<(usize, usize)> {
    while found.fill(1) && stored.fill(1) {
        let mut seen: HashMap<&Hash, (u32, [Option<usize>; 2])> = HashMap::new();
        let has_more = found.fill(window) | stored.fill(window);
        for (side, hashes) in [&found.ahead, &stored.ahead].into_iter().enumerate() {
            for (position, hash) in hashes.iter().take(window).enumerate() {
                let (count, firsts) = seen.entry(hash).or_default();
                *count += 1;
                firsts.get_mut(side)?.get_or_insert(position);
            }
        }
        // A repeated text may be paired with the wrong twin, so a unique one is the better anchor.
        let anchors = seen.into_values().filter_map(|(count, [found, stored])| {
            Some((count > 2, found? + stored?, found?, stored?))
        });
        if let Some((.., in_found, in_stored)) = anchors.min() {
            let before = found.ahead.range(..in_found).rev();
            let pairs = before.zip(stored.ahead.range(..in_stored).rev());
            let equal = pairs.take_while(|(one, other)| one == other).count();
            return Some((in_found - equal, in_stored - equal));
        }
        window = has_more.then_some(2 * window)?;
    }
    None
}

/// One side, with its look-ahead.
struct Cursor<I> {
    source: Fuse<I>,
    ahead: VecDeque<Hash>,
    /// Of the first hash of `ahead`.
    position: usize,
    /// Where the present gap began.
    matched_until: usize,
}

impl<I: Iterator<Item = Hash>> Cursor<I> {
    fn new(source: I) -> Self {
        Self {
            source: source.fuse(),
            ahead: VecDeque::new(),
            position: 0,
            matched_until: 0,
        }
    }

    /// Returns `false` if fewer than `count` hashes are left.
    fn fill(&mut self, count: usize) -> bool {
        let missing = count.saturating_sub(self.ahead.len());
        self.ahead.extend(self.source.by_ref().take(missing));
        self.ahead.len() >= count
    }

    fn peek(&mut self, count: usize) -> impl Iterator<Item = &Hash> {
        self.fill(count);
        self.ahead.iter().take(count)
    }

    fn next(&mut self) -> Option<(usize, Hash)> {
        let hash = self.ahead.pop_front().or_else(|| self.source.next())?;
        self.position += 1;
        Some((self.position - 1, hash))
    }

    fn skip(&mut self, count: usize) {
        std::iter::from_fn(|| self.next())
            .take(count)
            .for_each(drop);
    }

    fn skip_matched(&mut self) {
        self.next();
        self.matched_until = self.position;
    }

    /// Ends the present gap after at most `count` more hashes.
    fn take_unmatched(&mut self, count: usize, keeps: impl Fn(&Hash) -> bool) -> Unmatched {
        let all = std::iter::from_fn(|| self.next()).take(count);
        Unmatched {
            hashes: all.filter(|(_, hash)| keeps(hash)).collect(),
            positions: self.matched_until..self.position,
        }
    }
}
