//! What aliases mean, as answers have shown it: each belongs to one Region, and cannot be looked up
//! there when it matters.

use kms_types::Region;
use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

/// More aliases than programs on one machine use.
const MOST: usize = 10_000;

/// An alias as a caller writes it in a Region. Two callers may be of two accounts.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Alias {
    pub(crate) caller: String,
    pub(crate) region: Region,
    pub(crate) name: String,
}

/// The ARNs of the keys behind aliases.
#[derive(Default)]
pub(crate) struct Aliases(Mutex<HashMap<Alias, String>>);

impl Aliases {
    /// An answer shows which key an alias led to.
    pub(crate) fn learn(&self, alias: Alias, arn: &str) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.get(&alias).is_some_and(|before| before == arn) {
            return;
        }
        if known.len() >= MOST {
            known.clear();
        }
        known.insert(alias, arn.to_owned());
    }

    /// Forgets an alias for every caller, both by its name and by its ARN.
    pub(crate) fn forget(&self, region: &Region, name: &str) {
        let name = name.rsplit(':').next();
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|alias, _| alias.region != *region || alias.name.rsplit(':').next() != name);
    }

    pub(crate) fn key(&self, alias: &Alias) -> Option<String> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(alias).cloned()
    }
}
