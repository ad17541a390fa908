//! Maps of one or two entries, of which there are some for every key: a `BTreeMap` takes room for
//! eleven. They are stored as a `BTreeMap` is, by `#[serde(with = "crate::small_map")]`.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;

/// An ordered map in one allocation. To insert takes time in proportion to its length.
pub type SmallMap<K, V> = litemap::LiteMap<K, V>;

pub(crate) fn serialize<K: Serialize, V: Serialize, S: Serializer>(
    map: &SmallMap<K, V>,
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_map(map)
}

/// By way of a `BTreeMap`: a length that lies reserves nothing, and no order of the entries takes
/// long (H1).
pub(crate) fn deserialize<'de, K, V, D>(from: D) -> Result<SmallMap<K, V>, D::Error>
where
    K: Deserialize<'de> + Ord,
    V: Deserialize<'de>,
    D: Deserializer<'de>,
{
    Ok(BTreeMap::deserialize(from)?.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode};

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Stored(#[serde(with = "super")] SmallMap<u8, u32>);

    #[test]
    fn bytes_are_those_of_a_btree_map() {
        let entries = [(7, 70), (2, 20)];
        let small = Stored(entries.into_iter().collect());
        let bytes = encode(&BTreeMap::from(entries));
        assert_eq!(encode(&small), bytes);
        assert_eq!(decode::<Stored>(&bytes).unwrap(), small);
    }

    #[test]
    fn h1_a_length_that_lies_is_an_error() {
        assert!(decode::<Stored>(&encode(&(u64::MAX / 16))).is_err());
    }
}
