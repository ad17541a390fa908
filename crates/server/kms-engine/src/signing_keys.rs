//! The keys in a Region's signing key file: the one that other Regions know it by, and, while it
//! goes over to another, the next or the one before (docs/adr/0038-the-root-of-trust.md).

use kms_crypto::{SigningKey, VerifyingKey};
use kms_state::State;
use parking_lot::RwLock;
use std::sync::Arc;

/// One key or more.
pub struct SigningKeys(RwLock<Keys>);

#[derive(Clone)]
struct Keys {
    newest: Arc<SigningKey>,
    earlier: Vec<Arc<SigningKey>>,
}

impl SigningKeys {
    /// One key alone.
    pub fn one(key: Arc<SigningKey>) -> Self {
        Self::new(key, Vec::new())
    }

    /// Creates the set from the newest key and the earlier ones.
    pub fn new(newest: Arc<SigningKey>, earlier: Vec<Arc<SigningKey>>) -> Self {
        Self(RwLock::new(Keys { newest, earlier }))
    }

    /// From now on these are the keys.
    pub fn replace(&self, with: &Self) {
        let keys = with.0.read().clone();
        *self.0.write() = keys;
    }

    /// Returns the newest key.
    pub fn newest(&self) -> Arc<SigningKey> {
        self.0.read().newest.clone()
    }

    /// All of them, the newest first.
    pub fn all(&self) -> Vec<Arc<SigningKey>> {
        let Keys { newest, earlier } = self.0.read().clone();
        std::iter::once(newest).chain(earlier).collect()
    }

    /// Returns the public halves, newest first.
    pub fn names(&self) -> Vec<VerifyingKey> {
        self.all().iter().map(|key| key.verifying()).collect()
    }

    /// The key that the other Regions know this one by: the directory says which. They change it
    /// all at once, and so does this Region, at the same entry on every node.
    pub fn of(&self, state: &State) -> Arc<SigningKey> {
        let known = known_key(state);
        let keys = self.0.read();
        let mut earlier = keys.earlier.iter();
        let known = earlier.find(|key| Some(key.verifying()) == known);
        known.unwrap_or(&keys.newest).clone()
    }
}

fn known_key(state: &State) -> Option<VerifyingKey> {
    let voter = state.directory()?.voters.get(state.region()?)?;
    Some(voter.verifying_key)
}

/// What is wrong with the signing keys of this node, if anything.
pub fn alarm(state: &State, keys: &SigningKeys) -> Option<String> {
    let known = known_key(state).filter(|_| state.is_in_directory())?;
    (!keys.names().contains(&known)).then(|| {
        format!(
            "the signing key file of this node lacks key {}, which other Regions expect: replace \
             the file with a copy from another node",
            hex::encode(known.0)
        )
    })
}
