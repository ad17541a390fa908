//! The Merkle tree of RFC 6962 over SHA-256 [RFC6962 §2.1]. Leaves and inner nodes are hashed
//! apart, so that none can pass for the other.

use kms_crypto::sha256;

/// SHA-256 of a leaf or of a subtree.
pub type Hash = [u8; 32];

/// A record as it counts in the tree.
pub fn leaf(record: &[u8]) -> Hash {
    sha256(&[&[0], record])
}

fn node(left: &Hash, right: &Hash) -> Hash {
    sha256(&[&[1], left, right])
}

/// The leaves of the left half of a tree of `size` leaves, of which there are at least two: the
/// largest power of two below.
fn split(size: u64) -> u64 {
    1 << (u64::BITS - 1 - (size - 1).leading_zeros())
}

/// What has to be kept of a tree to add leaves and to name its root: one hash for each complete
/// subtree, the largest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Frontier {
    size: u64,
    /// As many as `size` has ones in binary.
    peaks: Vec<Hash>,
}

impl Frontier {
    /// As it was written down; none when that cannot be.
    pub fn new(size: u64, peaks: Vec<Hash>) -> Option<Self> {
        let fits = usize::try_from(size.count_ones()).ok() == Some(peaks.len());
        fits.then_some(Self { size, peaks })
    }

    /// How many leaves there are.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The roots of the complete subtrees, the largest first.
    pub fn peaks(&self) -> &[Hash] {
        &self.peaks
    }

    /// One more leaf, at the end.
    pub fn push(&mut self, leaf: Hash) {
        let mut hash = leaf;
        // As in counting: a subtree joins the one of its size to its left.
        for _ in 0..self.size.trailing_ones() {
            if let Some(left) = self.peaks.pop() {
                hash = node(&left, &hash);
            }
        }
        self.peaks.push(hash);
        self.size += 1;
    }

    /// The hash of the whole tree.
    pub fn root(&self) -> Hash {
        let mut peaks = self.peaks.iter().rev();
        let Some(last) = peaks.next() else {
            return sha256(&[]);
        };
        peaks.fold(*last, |right, left| node(left, &right))
    }
}

impl Extend<Hash> for Frontier {
    fn extend<T: IntoIterator<Item = Hash>>(&mut self, leaves: T) {
        leaves.into_iter().for_each(|leaf| self.push(leaf));
    }
}

/// The newest leaves of a tree, with what has to be known of those before: proves that one of them
/// is in it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tree {
    before: Frontier,
    leaves: Vec<Hash>,
}

impl Tree {
    /// The tree of `before`, to which `leaves` were added.
    pub fn new(before: Frontier, leaves: Vec<Hash>) -> Self {
        Self { before, leaves }
    }

    /// How many leaves there are, with those that are known by their frontier alone.
    pub fn size(&self) -> u64 {
        self.before.size + self.leaves.len() as u64
    }

    /// The hashes that lead from a leaf to the root of the tree of the first `size` leaves, from
    /// the leaf upwards. None for a leaf that is not known.
    pub fn path(&self, index: u64, size: u64) -> Option<Vec<Hash>> {
        let is_known = index >= self.before.size && index < size && size <= self.size();
        let mut path = Vec::new();
        let mut begin = 0;
        let mut end = size;
        while is_known && end - begin > 1 {
            let middle = begin + split(end - begin);
            let is_left = index < middle;
            path.push(match is_left {
                true => self.subtree(middle, end)?,
                false => self.subtree(begin, middle)?,
            });
            (begin, end) = if is_left {
                (begin, middle)
            } else {
                (middle, end)
            };
        }
        path.reverse();
        is_known.then_some(path)
    }

    /// The root over the leaves from `begin` to before `end`.
    fn subtree(&self, begin: u64, end: u64) -> Option<Hash> {
        if end <= self.before.size {
            return self.peak(begin, end);
        }
        if end - begin == 1 {
            let place = usize::try_from(begin - self.before.size).ok()?;
            return self.leaves.get(place).copied();
        }
        let middle = begin + split(end - begin);
        Some(node(
            &self.subtree(begin, middle)?,
            &self.subtree(middle, end)?,
        ))
    }

    /// One of the complete subtrees before the known leaves. No other is on the way to a known
    /// leaf.
    fn peak(&self, begin: u64, end: u64) -> Option<Hash> {
        let mut at = 0;
        for (bit, peak) in ones(self.before.size).zip(&self.before.peaks) {
            if (at, at + bit) == (begin, end) {
                return Some(*peak);
            }
            at += bit;
        }
        None
    }
}

/// The powers of two that add up to `size`, the largest first.
fn ones(size: u64) -> impl Iterator<Item = u64> {
    let bits = (0..u64::BITS).rev().map(|place| 1 << place);
    bits.filter(move |bit| size & bit != 0)
}

/// The root of the tree of `size` leaves in which `leaf` has this place, by the hashes that
/// [`Tree::path`] gives; none when there are too many or too few.
pub fn included(leaf: Hash, index: u64, size: u64, path: &[Hash]) -> Option<Hash> {
    if index >= size {
        return None;
    }
    let Some((last, rest)) = path.split_last() else {
        return (size == 1).then_some(leaf);
    };
    if size == 1 {
        return None;
    }
    let middle = split(size);
    Some(match index < middle {
        true => node(&included(leaf, index, middle, rest)?, last),
        false => node(last, &included(leaf, index - middle, size - middle, rest)?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn leaves(size: u64) -> Vec<Hash> {
        (0..size).map(|n| leaf(&n.to_be_bytes())).collect()
    }

    /// As RFC 6962 writes it: slow, and evidently right.
    fn root(leaves: &[Hash]) -> Hash {
        match leaves {
            [] => sha256(&[]),
            [one] => *one,
            several => {
                let middle = usize::try_from(split(several.len() as u64)).unwrap();
                node(&root(&several[..middle]), &root(&several[middle..]))
            }
        }
    }

    #[test]
    fn roots_are_those_of_the_examples() {
        let mut tree = Frontier::default();
        tree.extend(["a", "b", "c"].map(|text| leaf(text.as_bytes())));
        let of_three = "36642e73c2540ab121e3a6bf9545b0a24982cd830eb13d3cd19de3ce6c021ec1";
        assert_eq!(hex::encode(tree.root()), of_three);
        tree.extend(["d", "e"].map(|text| leaf(text.as_bytes())));
        let of_five = "fe14a5426fbd70c0fa73f52342afed0da0bd23c4838662ccf6b88a3070ead97b";
        assert_eq!(hex::encode(tree.root()), of_five);
    }

    #[test]
    fn a_frontier_has_the_root_of_its_leaves() {
        let mut tree = Frontier::default();
        for size in 0..130 {
            assert_eq!(tree.root(), root(&leaves(size)), "{size}");
            let written = Frontier::new(tree.size(), tree.peaks().to_vec());
            assert_eq!(written, Some(tree.clone()));
            let one_more = [tree.peaks(), &[[0; 32]]].concat();
            assert_eq!(Frontier::new(tree.size(), one_more), None);
            tree.push(leaf(&size.to_be_bytes()));
        }
    }

    /// Also when the first of them are known by their frontier alone.
    #[test]
    fn every_known_leaf_is_proven_to_be_in() {
        let all = leaves(40);
        for begins in [0, 1, 5, 8, 13, 31] {
            let (old, new) = all.split_at(begins);
            let mut before = Frontier::default();
            before.extend(old.iter().copied());
            let tree = Tree::new(before, new.to_vec());
            for size in 1..=all.len() {
                for (index, of_leaf) in all.iter().enumerate() {
                    let path = tree.path(index as u64, size as u64);
                    if index < begins || index >= size {
                        assert_eq!(path, None);
                        continue;
                    }
                    let path = path.unwrap();
                    let proven =
                        |path: &[Hash]| included(*of_leaf, index as u64, size as u64, path);
                    assert_eq!(
                        proven(&path),
                        Some(root(&all[..size])),
                        "{begins} {index} {size}"
                    );
                    assert_eq!(proven(&[path.as_slice(), &[[0; 32]]].concat()), None);
                    if let Some((_, shorter)) = path.split_last() {
                        assert_eq!(proven(shorter), None);
                    }
                }
            }
        }
    }
}
