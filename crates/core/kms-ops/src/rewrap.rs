//! What the Region's leader proposes after it has made a new domain key: materials come under it in
//! batches, from the first key to the last. Callers notice nothing: the material is the same, and
//! earlier domain keys open what still lies under them.

use kms_crypto::{CryptoError, DomainKey, WrappedMaterial};
use kms_state::{Command, Key, Origin, Proposal, RewrappedKey, State};
use kms_types::{Entropy, KeyId, MaterialId, NodeId, ProposalId};
use std::collections::BTreeMap;

use crate::{Env, KeyRing};

/// Materials in one entry. The largest, of RSA, make it half a megabyte.
const MOST_MATERIALS: usize = 256;
/// Keys that are looked at for one entry, so that nobody waits while most are moved already.
const MOST_KEYS: usize = 20_000;

/// One step through the keys.
#[derive(Debug)]
pub struct RewrapBatch {
    /// What to propose; nothing if all that were looked at are done.
    pub proposal: Option<Proposal>,
    /// Where the next step begins; none at the end.
    pub next: Option<KeyId>,
    /// Materials that do not open under the domain key that they name: they stay as they are.
    pub unopened: u64,
}

/// The next batch of materials that lie under an earlier domain key.
pub fn rewrap_batch(
    view: &State,
    env: &mut Env<'_>,
    node: NodeId,
    after: Option<KeyId>,
) -> RewrapBatch {
    let mut batch = RewrapBatch {
        proposal: None,
        next: None,
        unopened: 0,
    };
    let Some(domain) = env.keyring.current_domain_key() else {
        return batch;
    };
    let mut keys = Vec::new();
    let mut count = 0;
    for (looked_at, key) in view.keys_after(after).enumerate() {
        if count >= MOST_MATERIALS || looked_at >= MOST_KEYS {
            break;
        }
        batch.next = Some(key.id);
        let mut materials = BTreeMap::new();
        for (id, wrapped) in &key.held {
            if wrapped.domain_version >= domain.version() {
                continue;
            }
            match rewrap(env.keyring, &domain, key, (id, wrapped), env.entropy) {
                Ok(moved) => drop(materials.insert(*id, moved)),
                Err(_) => batch.unopened += 1,
            }
        }
        count += materials.len();
        if !materials.is_empty() {
            let key = key.id;
            keys.push(RewrappedKey { key, materials });
        }
    }
    // The last key was looked at: nothing is behind it.
    if view.keys_after(batch.next).next().is_none() {
        batch.next = None;
    }
    if !keys.is_empty() {
        batch.proposal = Some(Proposal {
            id: ProposalId::from_random(env.entropy.array()),
            origin: Origin::Service { node },
            expect: None,
            command: Command::RewrapMaterials { keys },
        });
    }
    batch
}

fn rewrap(
    keyring: &dyn KeyRing,
    domain: &DomainKey,
    key: &Key,
    (id, wrapped): (&MaterialId, &WrappedMaterial),
    entropy: &mut dyn Entropy,
) -> Result<WrappedMaterial, CryptoError> {
    let earlier = keyring.domain_key(wrapped.domain_version);
    let earlier = earlier.ok_or(CryptoError::InvalidWrappedKey)?;
    let material = earlier.unwrap_key(&key.id, key.spec, id, wrapped)?;
    Ok(domain.wrap(&key.id, id, &material, entropy))
}
