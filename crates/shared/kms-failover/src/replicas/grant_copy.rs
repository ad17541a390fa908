//! Marks the grants that `key sync` creates, so that a later run can withdraw them.
//!
//! A copy is named `NAME:meridian-sync:REGION:DIGEST`, after the Region and the terms of its
//! original. The name is the only member of a grant that has no effect on access.

use serde::Serialize;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

use crate::replicas::{
    settings::{Grant, SettingsByRegion},
    substitution::{CanonicalForm, CanonicalSet},
};

const MARK: &str = ":meridian-sync:";
const MAX_NAME_CHARS: usize = 256;

/// What has become of the grant that another was copied from.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum OriginalGrant {
    Exists,
    /// Its Region could not be read.
    Unknown,
    /// Revoked or retired.
    Revoked,
}

/// The grants of each Region that are not copies.
pub struct OriginalGrants<'a>(BTreeMap<&'a str, Option<CanonicalSet>>);

impl<'a> OriginalGrants<'a> {
    pub fn new(regions: &'a SettingsByRegion) -> Self {
        let mut originals = BTreeMap::new();
        for (region, settings) in regions {
            // A copy from a Region that no longer has the key takes the place of its original.
            let is_original =
                |grant: &&Grant| origin(grant, region).is_none_or(|it| !regions.contains_key(it));
            let terms = settings
                .as_ref()
                .ok()
                .map(|it| it.grants.iter().filter(is_original).map(Grant::terms));
            originals.insert(
                region.as_str(),
                terms.map(|terms| CanonicalSet::new(terms, region)),
            );
        }
        Self(originals)
    }

    /// Returns `None` unless the grant in `region` is a copy.
    pub fn of(&self, grant: &Grant, region: &str) -> Option<OriginalGrant> {
        Some(match self.0.get(origin(grant, region)?)? {
            None => OriginalGrant::Unknown,
            Some(grants) if grants.contains(&CanonicalForm::new(&grant.terms(), region)) => {
                OriginalGrant::Exists
            }
            Some(_) => OriginalGrant::Revoked,
        })
    }

    /// A copy of a copy keeps its name, so that it ends with the first original.
    pub fn name_of_copy(&self, grant: &Grant, region: &str) -> String {
        if self.of(grant, region).is_some() {
            return grant.name.clone();
        }
        let suffix = format!("{MARK}{region}:{}", digest(grant, region));
        let kept = MAX_NAME_CHARS.saturating_sub(suffix.len());
        format!("{:.kept$}{suffix}", grant.name)
    }
}

/// Returns the Region that a grant was copied from. The digest excludes a grant with other terms
/// that merely reuses a copy's name.
pub fn origin<'a>(grant: &'a Grant, region: &str) -> Option<&'a str> {
    let (origin, claimed) = grant.name.rsplit_once(MARK)?.1.split_once(':')?;
    (origin != region && claimed == digest(grant, region)).then_some(origin)
}

/// Stored grants carry this value, so it must not change between releases.
fn digest(grant: &Grant, region: &str) -> String {
    let hash = Sha256::digest(CanonicalForm::new(&grant.terms(), region).as_str());
    format!("{:.16}", hex::encode(hash))
}
