//! Ciphertexts by which a recovery checks its result. They need no permission, and do not count as
//! a use of their keys.

use kms_crypto::{Header, KeyMaterial, SealRequest, ciphertext};
use kms_engine::entropy::OsEntropy;
use kms_ops::KeyRing;
use kms_state::State;
use kms_types::{EncryptionContext, KeyId, KeyState, MaterialId};

/// An application's ciphertext is bound to an ARN or an account, so none can be tested here.
const BINDING: &str = "meridian recovery check";

/// Returns `None` for material that cannot encrypt.
pub fn create(key_id: KeyId, material_id: MaterialId, material: &KeyMaterial) -> Option<Vec<u8>> {
    let context = &EncryptionContext::default();
    let request = SealRequest {
        key_id,
        material_id,
        binding: BINDING,
        context,
    };
    ciphertext::seal(&request, material, BINDING.as_bytes(), &mut OsEntropy).ok()
}

/// The error says why the ciphertext does not decrypt.
pub(crate) fn check(state: &State, keyring: &dyn KeyRing, blob: &[u8]) -> Result<(), String> {
    let Header {
        key_id,
        material_id,
        ..
    } = Header::parse(blob).map_err(|error| error.to_string())?;
    let decrypt = || {
        let key = state.key(&key_id)?;
        let is_member = key.state(state.region()?) != KeyState::Unavailable;
        let wrapped = key.held.get(&material_id).filter(|_| is_member)?;
        let domain = keyring.domain_key(wrapped.domain_version)?;
        let material = domain
            .unwrap_key(&key_id, key.spec, &material_id, wrapped)
            .ok()?;
        let context = &EncryptionContext::default();
        let request = SealRequest {
            key_id,
            material_id,
            binding: BINDING,
            context,
        };
        ciphertext::open(&request, &material, blob).ok().map(drop)
    };
    decrypt()
        .ok_or_else(|| format!("it cannot decrypt with material {material_id} of key {key_id}"))
}
