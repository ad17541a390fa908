//! What a decision may use besides the call and the view: randomness and the Region's keys. No
//! clock: time is Region time.

use kms_crypto::{DomainKey, KeyMaterial, SigningKey};
use kms_types::{Entropy, MaterialId};
use std::sync::Arc;

use crate::{Settings, key_stores::KeyStores};

/// The environment of one decision.
pub struct Env<'a> {
    /// Randomness.
    pub entropy: &'a mut dyn Entropy,
    /// The Region's keys, as far as this node has them.
    pub keyring: &'a dyn KeyRing,
    /// What this deployment is configured to allow.
    pub settings: &'a Settings,
}

/// The Region's domain keys, as far as this node could open them, and its signing key.
pub trait KeyRing {
    /// The domain key of this version.
    fn domain_key(&self, version: u32) -> Option<Arc<DomainKey>>;

    /// The newest domain key, under which new material is wrapped.
    fn current_domain_key(&self) -> Option<Arc<DomainKey>>;

    /// The key that sessions are signed with, and that opens what others seal to this Region.
    fn signing_key(&self) -> Option<Arc<SigningKey>>;

    /// That key first, and those before it: what was sealed to them is still about.
    fn signing_keys(&self) -> Vec<Arc<SigningKey>> {
        self.signing_key().into_iter().collect()
    }

    /// Returns `material`, or an earlier copy of it that is already parsed. The caller has had to
    /// unwrap it, so no cache can supply material that the state no longer holds.
    fn parsed_copy(&self, _id: MaterialId, material: KeyMaterial) -> Arc<KeyMaterial> {
        Arc::new(material)
    }

    /// The keys in custom key stores; none on a thread that must not wait.
    fn key_stores(&self) -> Option<&dyn KeyStores> {
        None
    }
}
