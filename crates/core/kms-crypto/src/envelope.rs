//! How key material travels from one Region to another: HPKE [RFC9180 §5.1], base mode, one fresh
//! receiver key per offer. Who sent an envelope is proven by the signature of the message that
//! carries it, not here.
//!
//! Suite: X-Wing (ML-KEM-768 with X25519), HKDF-SHA-256, AES-256-GCM. A recorded envelope stays
//! closed as long as either half of the KEM holds.

mod binding;
mod receiver;
#[cfg(test)]
mod tests;

use hpke::kem::XWing;
use kms_types::Entropy;
use serde::{Deserialize, Serialize};
use std::fmt;
use subtle::ConstantTimeEq;

use crate::{CryptoError, KeyMaterial, commitment, hpke_text, material_id};
pub use binding::EnvelopeBinding;
pub(crate) use receiver::Private;
pub use receiver::{ReceiverKey, ReceiverPublic};

/// What is sealed for one receiver: a key material under one [`EnvelopeBinding`], or a text that
/// another file of this crate binds.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The encapsulated key.
    #[serde(with = "serde_bytes")]
    pub encapsulated: Vec<u8>,
    /// Ciphertext and 16-byte tag.
    #[serde(with = "serde_bytes")]
    pub sealed: Vec<u8>,
}

/// Seals `material` for a receiver; refuses material that the binding does not name.
pub fn seal_envelope(
    receiver: &ReceiverPublic,
    binding: &EnvelopeBinding,
    material: &KeyMaterial,
    entropy: &mut dyn Entropy,
) -> Result<Envelope, CryptoError> {
    // The receiver would refuse it, and by then the wrong bytes would have left the Region.
    check_names(binding, material)?;
    hpke_text::seal::<XWing>(
        &receiver.parsed()?,
        &binding.info(),
        material.expose(),
        entropy,
    )
}

impl ReceiverKey {
    /// Opens an envelope that was sealed for this key under exactly this binding, and checks that
    /// it holds the material which the binding names (F2, C4).
    pub fn open(
        &self,
        binding: &EnvelopeBinding,
        envelope: &Envelope,
    ) -> Result<KeyMaterial, CryptoError> {
        let material = self
            .decrypt(binding, envelope)
            .ok_or(CryptoError::InvalidEnvelope)?;
        check_names(binding, &material)?;
        Ok(material)
    }

    fn decrypt(&self, binding: &EnvelopeBinding, envelope: &Envelope) -> Option<KeyMaterial> {
        let bytes = hpke_text::open::<XWing>(self.private(), &binding.info(), envelope)?;
        KeyMaterial::from_canonical(binding.spec, bytes)
    }
}

/// Both names are checked: the id is what the key's record lists, the commitment what its holders
/// agreed on.
fn check_names(binding: &EnvelopeBinding, material: &KeyMaterial) -> Result<(), CryptoError> {
    let id = material_id(&binding.key, material)
        .bytes()
        .ct_eq(binding.material.bytes());
    let committed = commitment(&binding.key, material)
        .0
        .ct_eq(&binding.commitment.0);
    if material.spec() == binding.spec && (id & committed).into() {
        Ok(())
    } else {
        Err(CryptoError::MaterialMismatch)
    }
}

impl fmt::Debug for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "Envelope({} + {} bytes)",
            self.encapsulated.len(),
            self.sealed.len()
        )
    }
}
