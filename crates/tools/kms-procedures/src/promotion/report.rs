//! The result of a promotion, for programs and for people.

use kms_admin::operator::PromotedKey;
use kms_types::{KeyId, Region};
use serde::Serialize;
use std::{collections::BTreeMap, fmt};

use crate::Remainder;

/// Up to so many keys get a line each.
const MAX_LINES: usize = 20;

/// What a promotion has done.
#[derive(Debug, Default, Serialize)]
pub struct PromotionReport {
    /// The results in the candidate.
    pub keys: Vec<PromotedKey>,
    /// The results in the Regions that took the keys of which the candidate has no replica.
    pub promoted_elsewhere: BTreeMap<Region, Vec<PromotedKey>>,
    /// The number of keys that still have the lost primary, by each Region that could take them.
    pub keys_elsewhere: BTreeMap<String, u64>,
    /// The id of the identity key.
    #[serde(skip)]
    pub identity_key: Option<KeyId>,
    /// What the identity home says of its access keys.
    pub access_keys: String,
    /// What is left to do.
    #[serde(skip)]
    pub remainders: Vec<Remainder>,
}

impl PromotionReport {
    pub(super) fn results(&self) -> impl Iterator<Item = &PromotedKey> {
        let elsewhere = self.promoted_elsewhere.values().flatten();
        self.keys.iter().chain(elsewhere)
    }

    pub(super) fn home_result(&self) -> Option<&PromotedKey> {
        let key = self.identity_key?.to_string();
        self.results().find(|result| result.key == key)
    }

    pub(super) fn keys_left(&self) -> Vec<Remainder> {
        // Each key is promoted by itself (rule 7), so some may have moved although others have not.
        let refused = self.results().filter(|key| !key.promoted).count();
        let keys = self.results().count();
        let refused = (refused > 0).then_some(Remainder::KeysRefused { refused, keys });
        let elsewhere = self.keys_elsewhere.iter();
        let elsewhere = elsewhere.map(|(region, count)| Remainder::KeysElsewhere {
            region: region.clone(),
            count: *count,
        });
        refused.into_iter().chain(elsewhere).collect()
    }
}

impl fmt::Display for PromotionReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let identity_key = self.identity_key.map(|key| key.to_string());
        let mut lines = key_lines(&self.keys, identity_key.as_ref());
        for (region, keys) in &self.promoted_elsewhere {
            lines.push(format!(
                "In {region}, for the keys without a replica in the chosen Region:"
            ));
            lines.extend(key_lines(keys, identity_key.as_ref()));
        }
        lines.extend((!self.access_keys.is_empty()).then(|| self.access_keys.clone()));
        f.write_str(&lines.join("\n"))
    }
}

fn key_lines(keys: &[PromotedKey], identity_key: Option<&String>) -> Vec<String> {
    let is_short = keys.len() <= MAX_LINES;
    let mut lines = Vec::new();
    // Thousands of keys fail for the same few reasons.
    let mut failures: BTreeMap<&str, (&str, usize)> = BTreeMap::new();
    for PromotedKey {
        key,
        promoted,
        detail,
        ..
    } in keys
    {
        let short = detail.strip_prefix("promoted ").unwrap_or(detail);
        match promoted {
            // Below feature level 8, a failback needs the identity key's id.
            true if is_short || Some(key) == identity_key => {
                lines.push(format!("{key} promoted {short}"));
            }
            true => {}
            false if is_short => lines.push(format!("{key} not promoted: {short}")),
            false => failures.entry(detail).or_insert((key, 0)).1 += 1,
        }
    }
    for (reason, (example, count)) in failures {
        lines.push(format!(
            "{count} not promoted, {example} among them: {reason}"
        ));
    }
    let promoted = keys.iter().filter(|key| key.promoted).count();
    lines.push(format!("{} keys, {promoted} promoted", keys.len()));
    lines
}
