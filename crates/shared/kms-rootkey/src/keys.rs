//! The root keys that a Region's nodes have in their files: the newest, which the Region is to be
//! under, and earlier ones, which it may still be under.

use kms_crypto::{RecipientId, RootKey};
use std::sync::Arc;
use zeroize::Zeroizing;

/// One root key or more; the newest first.
#[derive(Debug, Clone)]
pub struct RootKeys {
    newest: Arc<RootKey>,
    earlier: Vec<Arc<RootKey>>,
}

impl RootKeys {
    /// The number of keys that a file can hold.
    pub const MAX_IN_FILE: usize = crate::file_format::MOST_KEYS;

    /// Returns the content of a file that is not sealed.
    pub fn to_clear_text(&self) -> Zeroizing<Vec<u8>> {
        crate::file_format::encode(self)
    }

    /// One key alone.
    pub fn one(key: impl Into<Arc<RootKey>>) -> Self {
        Self {
            newest: key.into(),
            earlier: Vec::new(),
        }
    }

    /// None for no keys at all.
    pub fn from_newest_on(keys: impl IntoIterator<Item: Into<Arc<RootKey>>>) -> Option<Self> {
        let mut keys = keys.into_iter().map(Into::into);
        Some(Self {
            newest: keys.next()?,
            earlier: keys.collect(),
        })
    }

    /// The newest.
    pub fn newest(&self) -> &Arc<RootKey> {
        &self.newest
    }

    /// All of them, the newest first.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<RootKey>> {
        std::iter::once(&self.newest).chain(&self.earlier)
    }

    /// The one of this name.
    pub fn find(&self, recipient: RecipientId) -> Option<&Arc<RootKey>> {
        self.iter().find(|key| key.recipient() == recipient)
    }

    /// Another key in front of these.
    #[must_use]
    pub fn followed_by(&self, next: RootKey) -> Self {
        Self {
            newest: Arc::new(next),
            earlier: self.iter().cloned().collect(),
        }
    }

    /// Returns the other keys, or `None` if there are none.
    pub(crate) fn without(&self, names: &[RecipientId]) -> Option<Self> {
        let mut kept = self
            .iter()
            .filter(|key| !names.contains(&key.recipient()))
            .cloned();
        Some(Self {
            newest: kept.next()?,
            earlier: kept.collect(),
        })
    }

    /// The newest without the earlier ones.
    #[must_use]
    pub fn newest_alone(&self) -> Self {
        Self {
            newest: self.newest.clone(),
            earlier: Vec::new(),
        }
    }
}

/// The same keys in the same order.
impl PartialEq for RootKeys {
    fn eq(&self, other: &Self) -> bool {
        let names = |keys: &Self| keys.iter().map(|key| key.recipient()).collect::<Vec<_>>();
        names(self) == names(other)
    }
}
