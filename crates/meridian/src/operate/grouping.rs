//! Merges what many Regions report alike.

use std::collections::BTreeMap;

/// Groups the values that have equal keys, in the order in which the keys first appear.
pub(super) fn grouped<K: Ord, V>(items: impl IntoIterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups = BTreeMap::new();
    for (position, (key, value)) in items.into_iter().enumerate() {
        let (_, values) = groups.entry(key).or_insert((position, Vec::new()));
        values.push(value);
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|(_, (position, _))| *position);
    groups
        .into_iter()
        .map(|(key, (_, values))| (key, values))
        .collect()
}
