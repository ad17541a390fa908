//! Sealing and opening by any encryption algorithm: symmetric blobs with a header of ours, or bare
//! RSA ciphertext.

use kms_crypto::rsa_oaep;
use kms_types::{EncryptionAlgorithm, EncryptionContext, MaterialId};
use zeroize::Zeroizing;

use crate::{Env, Error, authorization::usable::Usable, cryptography::material, key_stores};

/// A ciphertext, and the material that made it where the API tells it: of symmetric keys.
pub(crate) struct Sealed {
    pub(crate) blob: Vec<u8>,
    pub(crate) material: Option<MaterialId>,
}

/// Seals under a key that was checked to take `algorithm`. RSA needs the public key only.
pub(crate) fn seal<P>(
    env: &mut Env<'_>,
    key: &Usable<'_, P>,
    algorithm: EncryptionAlgorithm,
    encryption_context: &EncryptionContext,
    plaintext: &[u8],
) -> Result<Sealed, Error> {
    if let Some(at) = key.store() {
        let blob = key_stores::keys::seal(env, key, at, encryption_context, plaintext)?;
        return Ok(Sealed {
            blob,
            material: None,
        });
    }
    if algorithm == EncryptionAlgorithm::SymmetricDefault {
        let (material, blob) = material::seal(env, key, encryption_context, plaintext)?;
        return Ok(Sealed {
            blob,
            material: Some(material),
        });
    }
    let spec = key.key().spec;
    // Never none: the key was checked to take the algorithm.
    let most = algorithm.max_plaintext_bytes(spec).unwrap_or_default();
    if plaintext.len() > most {
        return Err(Error::Validation(format!(
            "Algorithm {algorithm} and key spec {spec} cannot encrypt data larger than {most} \
             bytes."
        )));
    }
    let public_key = material::public_key(key)?;
    let blob = rsa_oaep::encrypt(spec, public_key, algorithm, plaintext)
        .map_err(|_| Error::Internal("RSA encryption failed"))?;
    Ok(Sealed {
        blob,
        material: None,
    })
}

/// Opens RSA ciphertext. It names neither key nor material, so every failure is the same one.
pub(crate) fn open_asymmetric<P>(
    env: &Env<'_>,
    key: &Usable<'_, P>,
    algorithm: EncryptionAlgorithm,
    blob: &[u8],
) -> Result<Zeroizing<Vec<u8>>, Error> {
    // RSA keys do not rotate (section 5.1), so the current material is the only one.
    let material = material::private_key(env, key)?;
    rsa_oaep::decrypt(&material, algorithm, blob).map_err(|_| Error::InvalidCiphertext)
}
