//! One table of the stored form, and the list of them that a state is.
//!
//! A [`Table`] is an ordered map whose versions share rows. What the disk or a backup lacks is the
//! difference between two versions, so that no way of writing can forget to tell them.

use imbl::{OrdMap, ordmap::DiffItem};
use kms_types::KeyId;
use serde::{Serialize, de::DeserializeOwned};
use std::ops::Deref;

use crate::{Change, DecodeError, decode, encode};

/// A stored key and its value.
pub(crate) type Record = (Vec<u8>, Vec<u8>);

/// How rows are found in the stored form. Bytes have the order of the keys themselves, because a
/// snapshot lists its records in order.
pub(super) trait StoredKey: Ord + Clone {
    /// Appends the key.
    fn write(&self, bytes: &mut Vec<u8>);
    /// The key that [`Self::write`] wrote, without the byte of its table.
    fn read(bytes: &[u8]) -> Option<Self>;
}

/// A part of the state with a byte of its own, by which every one of its stored keys begins.
pub(crate) trait StoredTable {
    /// The byte.
    const BYTE: u8;
    /// How many records it has, at once.
    fn record_count(&self) -> usize;
    /// All its records, in the order of their stored keys.
    fn records(&self) -> impl Iterator<Item = Record>;
    /// What has to be written over the records of `earlier` to have these.
    fn changes_since(&self, earlier: &Self) -> impl Iterator<Item = Change>;
    /// Takes a record back, with what is derived from it.
    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError>;
}

/// What has to be written over the rows of `earlier` to have those of `now`. Goes past what both
/// versions share without looking at it.
pub(crate) fn changes_between<K: Ord, V: PartialEq + Serialize>(
    earlier: &OrdMap<K, V>,
    now: &OrdMap<K, V>,
    stored_key: impl Fn(&K) -> Vec<u8>,
) -> impl Iterator<Item = Change> {
    earlier.diff(now).map(move |item| match item {
        DiffItem::Add(key, value)
        | DiffItem::Update {
            new: (key, value), ..
        } => Change {
            key: stored_key(key),
            value: Some(encode(value)),
        },
        DiffItem::Remove(key, _) => Change {
            key: stored_key(key),
            value: None,
        },
    })
}

/// A table without indexes; one that has some wraps it. `clone` is O(1).
#[derive(Debug, Clone)]
pub(super) struct Table<const BYTE: u8, K: Ord, V>(OrdMap<K, V>);

impl<const BYTE: u8, K: Ord, V> Default for Table<BYTE, K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

/// For reading only: there is no way to the map that changes it.
impl<const BYTE: u8, K: Ord, V> Deref for Table<BYTE, K, V> {
    type Target = OrdMap<K, V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<const BYTE: u8, K, V> Table<BYTE, K, V>
where
    K: StoredKey,
    V: Clone + Serialize + DeserializeOwned,
{
    /// Writes a row and gives back the one that it replaces.
    pub(super) fn put(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert(key, value)
    }

    /// Removes a row, if there is one.
    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        self.0.remove(key)
    }

    /// Takes a record back, and shows its row to whoever has an index beside the table.
    pub(super) fn restore_row(&mut self, key: &[u8], value: &[u8]) -> Result<(K, V), DecodeError> {
        let key = key.get(1..).and_then(K::read);
        let key = key.ok_or(DecodeError::KeyMismatch)?;
        let value: V = decode(value)?;
        self.0.insert(key.clone(), value.clone());
        Ok((key, value))
    }

    fn stored_key(key: &K) -> Vec<u8> {
        // The keys of all tables but those with names fit.
        let mut bytes = Vec::with_capacity(64);
        bytes.push(BYTE);
        key.write(&mut bytes);
        bytes
    }
}

impl<const BYTE: u8, K, V> StoredTable for Table<BYTE, K, V>
where
    K: StoredKey,
    V: Clone + PartialEq + Serialize + DeserializeOwned,
{
    const BYTE: u8 = BYTE;

    fn record_count(&self) -> usize {
        self.0.len()
    }

    fn records(&self) -> impl Iterator<Item = Record> {
        self.0
            .iter()
            .map(|(key, value)| (Self::stored_key(key), encode(value)))
    }

    fn changes_since(&self, earlier: &Self) -> impl Iterator<Item = Change> {
        changes_between(&earlier.0, &self.0, Self::stored_key)
    }

    fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError> {
        self.restore_row(key, value).map(|_| ())
    }
}

impl StoredKey for u64 {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.to_be_bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self::from_be_bytes)
    }
}

impl StoredKey for KeyId {
    fn write(&self, bytes: &mut Vec<u8>) {
        bytes.push(u8::from(self.is_multi_region()));
        bytes.extend_from_slice(self.bytes());
    }

    fn read(bytes: &[u8]) -> Option<Self> {
        use kms_types::KeyIdKind::{MultiRegion, SingleRegion};
        let (kind, id) = bytes.split_first()?;
        let kind = if *kind == 1 {
            MultiRegion
        } else {
            SingleRegion
        };
        Some(Self::from_parts(kind, id.try_into().ok()?))
    }
}

/// True when every byte is above the one before it: no two tables share one, and the records of
/// all tables together are in order.
pub(super) const fn is_ascending(bytes: &[u8]) -> bool {
    match bytes {
        [first, second, ..] if *first >= *second => false,
        [_, rest @ ..] => is_ascending(rest),
        [] => true,
    }
}

/// Declares all tables of a state once. Snapshots, the state hash and restoring follow from the
/// list, so that no table can be left out of them.
macro_rules! tables {
    ($(#[$doc:meta])* struct $Tables:ident { $($(#[$table_doc:meta])* $table:ident: $Table:ty,)+ }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Default)]
        struct $Tables { $($(#[$table_doc])* $table: $Table,)+ }

        /// Names each table, for code outside this crate that must consider all of them.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[expect(non_camel_case_types, reason = "these are the tables' names")]
        pub enum StateTable { $($table,)+ }

        impl StateTable {
            /// In the order of the stored form.
            pub const ALL: &[Self] = &[$(Self::$table,)+];
        }

        const _: () = assert!(
            $crate::state::table::is_ascending(&[$(<$Table as StoredTable>::BYTE),+]),
            "tables are listed in the order of their bytes"
        );

        impl $Tables {
            fn record_count(&self) -> usize {
                0 $(+ self.$table.record_count())+
            }

            // Neither is a chain of all tables, which would be compiled anew wherever it is used.
            #[inline(never)]
            fn records(&self) -> impl Iterator<Item = Record> {
                [$(Box::new(self.$table.records()) as Box<dyn Iterator<Item = _>>),+]
                    .into_iter()
                    .flatten()
            }

            #[inline(never)]
            fn changes_since<'a>(
                &'a self,
                earlier: &'a Self,
                left_out: &'static [u8],
            ) -> impl Iterator<Item = $crate::Change> {
                [$((!left_out.contains(&<$Table as StoredTable>::BYTE)).then(|| {
                    Box::new(self.$table.changes_since(&earlier.$table)) as Box<dyn Iterator<Item = _>>
                })),+]
                .into_iter()
                .flatten()
                .flatten()
            }

            fn restore(&mut self, key: &[u8], value: &[u8]) -> Result<(), DecodeError> {
                match key.first().copied().unwrap_or_default() {
                    $(<$Table as StoredTable>::BYTE => self.$table.restore(key, value),)+
                    other => Err(DecodeError::UnknownTable(other)),
                }
            }
        }
    };
}
pub(super) use tables;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, option, prelude::*};
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// Other tests have tables of one node. Versions of these share whole subtrees, and runs of
        /// rows split and merge the nodes beside them.
        #[test]
        fn a3_no_change_hides_beside_what_two_versions_share(
            versions in vec(vec((0..6_000_u64, 1..40_u64, option::of(0..3_u8)), 1..6), 20),
        ) {
            let mut table = Table::<b'X', u64, u8>::default();
            for key in (0..6_000).step_by(2) {
                table.put(key, 0);
            }
            let mut stored: BTreeMap<_, _> = table.records().collect();
            for runs in versions {
                let earlier = table.clone();
                for (first, length, value) in runs {
                    for key in first..first + length {
                        match value {
                            Some(value) => table.put(key, value),
                            None => table.remove(&key),
                        };
                    }
                }
                for change in table.changes_since(&earlier) {
                    match change.value {
                        Some(value) => stored.insert(change.key, value),
                        None => stored.remove(&change.key),
                    };
                }
            }
            prop_assert!(table.records().eq(stored));
        }
    }
}
