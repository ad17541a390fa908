//! Pages of a list: from the marker of the page before to that of the next.

use kms_types::Operation;

use super::marker;
use crate::{Error, KeyRing};

/// Which list a marker belongs to.
pub(crate) struct List<'a> {
    pub(crate) operation: Operation,
    /// What else the list depends on: the account, the key, a filter.
    pub(crate) scope: &'a str,
    /// Markers are made and checked with it.
    pub(crate) keyring: &'a dyn KeyRing,
}

/// Items of one answer.
pub(crate) struct Page<T> {
    pub(crate) items: Vec<T>,
    pub(crate) next_marker: Option<String>,
}

impl<T> Page<T> {
    pub(crate) fn truncated(&self) -> bool {
        self.next_marker.is_some()
    }
}

impl List<'_> {
    /// The name of the last item that the caller has, from its marker.
    pub(crate) fn after(&self, marker: Option<&str>) -> Result<Option<String>, Error> {
        let Some(marker) = marker else {
            return Ok(None);
        };
        // One of another operation, key or filter is as bad as a forged one (section 2.4).
        marker::read(self.keyring, &self.name(), marker)
            .map(Some)
            .ok_or(Error::InvalidMarker)
    }

    /// The first items of `rest`, which begins after the marker; `name` is what an item is found
    /// again by.
    pub(crate) fn page<T>(
        &self,
        mut rest: impl Iterator<Item = T>,
        limit: usize,
        name: impl Fn(&T) -> String,
    ) -> Result<Page<T>, Error> {
        let items: Vec<T> = rest.by_ref().take(limit).collect();
        // One item more than the page shows whether the list goes on: without it there is no
        // marker.
        let last = rest.next().and(items.last()).map(name);
        let next_marker = last
            .map(|last| marker::write(self.keyring, &self.name(), &last))
            .transpose()?;
        Ok(Page { items, next_marker })
    }

    /// No other list has it: names of operations are one word.
    fn name(&self) -> String {
        format!("kms:{} {}", self.operation, self.scope)
    }
}

/// The page size: the default when absent, and never above what the operation gives out (section
/// 2.4).
pub(crate) fn limit(requested: Option<u32>, default: usize, most: usize) -> usize {
    let requested = requested
        .and_then(|n| usize::try_from(n).ok())
        .unwrap_or(default);
    // AWS does not document what a larger limit does. Here the page is cut, not refused.
    requested.clamp(1, most)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_crypto::{DomainKey, SigningKey};
    use kms_types::Entropy;
    use std::sync::Arc;

    /// One domain key, as on a node of a new Region.
    struct Ring(Arc<DomainKey>);

    impl KeyRing for Ring {
        fn domain_key(&self, version: u32) -> Option<Arc<DomainKey>> {
            (version == self.0.version()).then(|| self.0.clone())
        }

        fn current_domain_key(&self) -> Option<Arc<DomainKey>> {
            Some(self.0.clone())
        }

        fn signing_key(&self) -> Option<Arc<SigningKey>> {
            None
        }
    }

    fn ring(byte: u8) -> Ring {
        struct Same(u8);
        impl Entropy for Same {
            fn fill(&mut self, bytes: &mut [u8]) {
                bytes.fill(self.0);
            }
        }
        Ring(Arc::new(DomainKey::generate(1, &mut Same(byte))))
    }

    fn list<'a>(operation: Operation, scope: &'a str, keyring: &'a Ring) -> List<'a> {
        List {
            operation,
            scope,
            keyring,
        }
    }

    #[test]
    fn pages_join_to_the_whole_list() {
        let all: Vec<u32> = (0..10).collect();
        let ring = ring(1);
        let list = list(Operation::ListKeys, "000000000000", &ring);
        let mut marker = None;
        let mut seen = Vec::new();
        loop {
            let after = list.after(marker.as_deref()).unwrap();
            let rest = all
                .iter()
                .filter(|n| after.as_ref().is_none_or(|a| **n > a.parse().unwrap()));
            let page = list.page(rest, 4, |n| n.to_string()).unwrap();
            seen.extend(page.items.iter().map(|n| **n));
            assert_eq!(page.truncated(), seen.len() < 10);
            marker = page.next_marker;
            if marker.is_none() {
                break;
            }
        }
        assert_eq!(seen, all);
    }

    #[test]
    fn a_marker_of_another_list_or_region_is_refused() {
        let own = ring(1);
        let foreign = ring(2);
        let keys = list(Operation::ListKeys, "a", &own);
        let page = keys.page(0..3, 2, |n| n.to_string()).unwrap();
        let marker = page.next_marker.as_deref();
        assert_eq!(keys.after(marker).unwrap().as_deref(), Some("1"));
        for other in [
            list(Operation::ListKeys, "b", &own),
            list(Operation::ListAliases, "a", &own),
            list(Operation::ListKeys, "a", &foreign),
        ] {
            assert_eq!(other.after(marker), Err(Error::InvalidMarker));
        }
        for text in ["", "?", "AAAA"] {
            assert_eq!(keys.after(Some(text)), Err(Error::InvalidMarker));
        }
    }
}
