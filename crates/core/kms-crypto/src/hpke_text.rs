//! HPKE [RFC9180 §5.1] in base mode, one text per encapsulation: what envelopes of key material,
//! texts for one Region and secrets for the recovery key have in common. Who sealed a text is
//! proven by whoever carries it, not here.

use hpke::{
    Deserializable, Kem, OpModeR, OpModeS, Serializable,
    aead::{AeadTag, AesGcm256},
    inout::InOutBuf,
    kdf::HkdfSha256,
    single_shot_open_inout_detached, single_shot_seal_inout_detached_with_rng,
};
use kms_types::Entropy;
use zeroize::Zeroizing;

use crate::{CryptoError, Envelope, entropy_rng::EntropyRng, stack};

const TAG_BYTES: usize = 16;

/// Seals `plaintext` for the holder of the private half of `to`; it opens under the same `info`
/// only.
pub(crate) fn seal<K: Kem>(
    to: &K::PublicKey,
    info: &[u8],
    plaintext: &[u8],
    entropy: &mut dyn Entropy,
) -> Result<Envelope, CryptoError> {
    let mut body = Zeroizing::new(plaintext.to_vec());
    let (encapsulated, tag) = stack::wiped_after(|| {
        single_shot_seal_inout_detached_with_rng::<AesGcm256, HkdfSha256, K>(
            &OpModeS::Base,
            to,
            info,
            InOutBuf::from(body.as_mut_slice()),
            // `info` binds everything; the additional data has nothing to add.
            b"",
            &mut EntropyRng(entropy),
        )
    })
    .map_err(|_| CryptoError::Primitive {
        primitive: "HPKE seal",
    })?;
    let sealed = [body.as_slice(), &tag.to_bytes()].concat();
    Ok(Envelope {
        encapsulated: encapsulated.to_bytes().to_vec(),
        sealed,
    })
}

/// Opens what [`seal`] made under the same `info`; none for anything else.
pub(crate) fn open<K: Kem>(
    with: &K::PrivateKey,
    info: &[u8],
    envelope: &Envelope,
) -> Option<Zeroizing<Vec<u8>>> {
    let encapsulated = K::EncappedKey::from_bytes(&envelope.encapsulated).ok()?;
    let (body, tag) = envelope.sealed.split_last_chunk::<TAG_BYTES>()?;
    let mut bytes = Zeroizing::new(body.to_vec());
    let tag = AeadTag::from_bytes(tag).ok()?;
    stack::wiped_after(|| {
        single_shot_open_inout_detached::<AesGcm256, HkdfSha256, K>(
            &OpModeR::Base,
            with,
            &encapsulated,
            info,
            InOutBuf::from(bytes.as_mut_slice()),
            b"",
            &tag,
        )
    })
    .ok()?;
    Some(bytes)
}
