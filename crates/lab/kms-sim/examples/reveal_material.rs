//! Prints the key materials of one key from a stopped node's data, in hex, one per line: a canary
//! for tests that look for those bytes where they must not be (invariant F1).
//!
//! Not a recovery tool: it reads symmetric keys only. Work on a copy, because opening the storage
//! takes its lock.

use kms_crypto::{DomainKey, KeyMaterial, RootKey};
use kms_raft::read_stopped;
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_state::{Key, State};
use kms_types::{Entropy, KeyId, MaterialId, NodeId};
use std::{collections::BTreeMap, env, error::Error, path::Path};

const USAGE: &str = "usage: reveal_material STORAGE_DIR NODE ROOT_KEY_FILE KEY_ID";

fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = env::args().skip(1).collect();
    let [dir, node, root_key, key] = words.as_slice() else {
        return Err(USAGE.into());
    };
    let roots = FileProvider::new(root_key).root_keys()?;
    let root = roots.newest();
    let state = state(Path::new(dir), node.parse()?)?;
    let key: KeyId = key.parse()?;
    let key = state.key(&key).ok_or("the node has no such key")?;
    materials(key, &domain_keys(&state, root)?)?
        .iter()
        .for_each(|text| println!("{text}"));
    Ok(())
}

fn state(dir: &Path, node: NodeId) -> Result<State, Box<dyn Error>> {
    Ok(read_stopped(dir, node)?.state)
}

fn domain_keys(state: &State, root: &RootKey) -> Result<BTreeMap<u32, DomainKey>, Box<dyn Error>> {
    let ours = state
        .domain_keys()
        .filter(|wrapped| wrapped.recipient == root.recipient());
    ours.map(|wrapped| Ok((wrapped.version, root.unwrap_domain_key(wrapped)?)))
        .collect()
}

fn materials(
    key: &Key,
    domain_keys: &BTreeMap<u32, DomainKey>,
) -> Result<Vec<String>, Box<dyn Error>> {
    let reveal = |(id, wrapped): (&_, &kms_crypto::WrappedMaterial)| {
        let domain_key = domain_keys
            .get(&wrapped.domain_version)
            .ok_or("a domain key does not open")?;
        let material = domain_key.unwrap_key(&key.id, key.spec, id, wrapped)?;
        Ok(hex::encode(bytes_of(&key.id, id, &material)?))
    };
    key.held.iter().map(reveal).collect()
}

/// Gives the same nonce each time.
struct Zeros;

impl Entropy for Zeros {
    fn fill(&mut self, bytes: &mut [u8]) {
        bytes.fill(0);
    }
}

/// kms-crypto hands no material out. But under one key and one nonce AES-GCM adds the same stream
/// to this material as to one of zeros [SP800-38D Appendix A].
fn bytes_of(
    key: &KeyId,
    id: &MaterialId,
    material: &KeyMaterial,
) -> Result<Vec<u8>, Box<dyn Error>> {
    const KEY_BYTES: usize = 32;
    let known = KeyMaterial::import(material.spec(), &[0; KEY_BYTES])?;
    let wrapping = DomainKey::generate(1, &mut Zeros);
    let stream = wrapping.wrap(key, id, &known, &mut Zeros).sealed;
    let sealed = wrapping.wrap(key, id, material, &mut Zeros).sealed;
    let pairs = sealed.iter().zip(stream).take(KEY_BYTES);
    Ok(pairs.map(|(sealed, stream)| sealed ^ stream).collect())
}
