//! Markers of lists: where a page ended, as the caller brings it back with its next call.
//!
//! ```text
//!  0            4     20
//!  ├ domain ver ┼ tag ┼ last item ┤
//!    4           16
//!
//!  tag = HMAC-SHA-256(HMAC-SHA-256(domain key, label), list, last item), first 16 bytes
//! ```
//!
//! The caller has seen the last item, so it is not hidden. The tag covers which list it ends a page
//! of: an item that nobody was given, or one of another list, account or Region, is refused before
//! anything is looked up by it.

use subtle::ConstantTimeEq;

use crate::{DomainKey, primitives::hmac_sha256, transcript::Transcript};

const LABEL: &str = "meridian/v1/list-marker";
const TAG_BYTES: usize = 16;

/// A well-formed marker. That it belongs to a list is proven only by [`Marker::verify`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Marker {
    domain_version: u32,
    tag: [u8; TAG_BYTES],
    last: String,
}

impl Marker {
    /// The marker behind `last` in `list`, a name that no other list has.
    pub fn issue(domain: &DomainKey, list: &str, last: &str) -> Self {
        Self {
            domain_version: domain.version(),
            tag: tag(domain, list, last),
            last: last.into(),
        }
    }

    /// Reads a marker; none when it is too short or names no text.
    pub fn parse(bytes: &[u8]) -> Option<Self> {
        let (version, rest) = bytes.split_first_chunk::<4>()?;
        let (tag, last) = rest.split_first_chunk::<TAG_BYTES>()?;
        Some(Self {
            domain_version: u32::from_be_bytes(*version),
            tag: *tag,
            last: std::str::from_utf8(last).ok()?.into(),
        })
    }

    /// The marker as it travels.
    pub fn to_bytes(&self) -> Vec<u8> {
        let version = self.domain_version.to_be_bytes();
        [&version[..], &self.tag, self.last.as_bytes()].concat()
    }

    /// The version of the domain key that issued it.
    pub fn domain_version(&self) -> u32 {
        self.domain_version
    }

    /// The last item that was given out, when `domain` issued the marker for this list.
    pub fn verify(self, domain: &DomainKey, list: &str) -> Option<String> {
        let issued = tag(domain, list, &self.last).ct_eq(&self.tag);
        (self.domain_version == domain.version() && bool::from(issued)).then_some(self.last)
    }
}

fn tag(domain: &DomainKey, list: &str, last: &str) -> [u8; TAG_BYTES] {
    let covered = Transcript::new(LABEL)
        .field(list.as_bytes())
        .field(last.as_bytes())
        .into_bytes();
    let whole = hmac_sha256(domain.derive(LABEL.as_bytes()).as_slice(), &[&covered]);
    std::array::from_fn(|n| whole.get(n).copied().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy_rng::test_entropy::Seeded;

    #[test]
    fn a_marker_belongs_to_its_list_and_its_domain_key() {
        let domain = DomainKey::generate(3, &mut Seeded::new(1));
        let other = DomainKey::generate(3, &mut Seeded::new(2));
        let marker = Marker::issue(&domain, "keys of a", "7");
        let read = || Marker::parse(&marker.to_bytes()).unwrap();
        assert_eq!(read(), marker);
        assert_eq!(read().verify(&domain, "keys of a").as_deref(), Some("7"));
        assert_eq!(read().verify(&domain, "keys of b"), None);
        assert_eq!(read().verify(&other, "keys of a"), None);
        // Where the name of a list ends is covered as well.
        let longer = Marker::issue(&domain, "keys of a7", "");
        assert_ne!(longer.tag, marker.tag);
    }

    #[test]
    fn every_flipped_bit_is_refused() {
        let domain = DomainKey::generate(3, &mut Seeded::new(1));
        let bytes = Marker::issue(&domain, "keys of a", "7").to_bytes();
        for bit in 0..bytes.len() * 8 {
            let mut changed = bytes.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            let taken = Marker::parse(&changed).and_then(|m| m.verify(&domain, "keys of a"));
            assert_eq!(taken, None, "bit {bit}");
        }
    }
}
