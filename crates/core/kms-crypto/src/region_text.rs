//! Texts that one Region reads and no other, sealed to the key that its messages are verified with.
//!
//! The directory names one public key for each Region, of Ed25519. X25519 knows the same key in
//! another form [RFC7748 §4.1], and HPKE [RFC9180] seals to that. One pair for both uses is proven
//! safe for exactly this signature and this KEM [THORMARKER], and so nothing has to be published,
//! agreed on and replaced beside the key that every Region has.
//!
//! Not for what must stay closed for long: X25519 alone falls to a quantum computer. What is sealed
//! here serves for days.

use hpke::{Deserializable, kem::X25519HkdfSha256};
use kms_types::{DeploymentId, Entropy, Region};
use zeroize::Zeroizing;

use crate::{CryptoError, Envelope, SigningKey, VerifyingKey, hpke_text, transcript::Transcript};

type Private = <X25519HkdfSha256 as hpke::Kem>::PrivateKey;
type Public = <X25519HkdfSha256 as hpke::Kem>::PublicKey;

/// For whom a text is sealed.
#[derive(Debug, Clone, Copy)]
pub struct RegionReceiver<'a> {
    /// The deployment of both Regions.
    pub deployment: DeploymentId,
    /// The Region that reads it.
    pub region: &'a Region,
    /// Its key, as the directory names it.
    pub key: VerifyingKey,
}

impl RegionReceiver<'_> {
    /// Seals `plaintext` as the text of this kind and name.
    pub(crate) fn seal(
        &self,
        label: &str,
        name: &str,
        plaintext: &[u8],
        entropy: &mut dyn Entropy,
    ) -> Result<Envelope, CryptoError> {
        let public = encryption_key(&self.key).ok_or(CryptoError::InvalidReceiverPublic)?;
        hpke_text::seal::<X25519HkdfSha256>(&public, &self.info(label, name), plaintext, entropy)
    }

    /// Opens what was sealed for this Region as this kind and name.
    pub(crate) fn open(
        &self,
        with: &SigningKey,
        label: &str,
        name: &str,
        envelope: &Envelope,
    ) -> Option<Zeroizing<Vec<u8>>> {
        hpke_text::open::<X25519HkdfSha256>(with.decryption(), &self.info(label, name), envelope)
    }

    fn info(&self, label: &str, name: &str) -> Vec<u8> {
        Transcript::new(label)
            .field(self.deployment.bytes())
            .field(self.region.as_str().as_bytes())
            .field(&self.key.0)
            .field(name.as_bytes())
            .into_bytes()
    }
}

/// The X25519 form of an Ed25519 key; none for bytes that are no point, or one of small order.
fn encryption_key(key: &VerifyingKey) -> Option<Public> {
    let point = ed25519_dalek::VerifyingKey::from_bytes(&key.0).ok()?;
    let usable = !point.is_weak();
    usable.then(|| Public::from_bytes(&point.to_montgomery().to_bytes()).ok())?
}

/// The X25519 form of the private key of this seed: the scalar that Ed25519 signs with
/// [RFC8032 §5.1.5].
#[expect(
    clippy::expect_used,
    reason = "every 32 bytes are an X25519 scalar [RFC7748 §5]"
)]
pub(crate) fn decryption_key(seed: &[u8; 32]) -> Private {
    let scalar = Zeroizing::new(ed25519_dalek::SigningKey::from_bytes(seed).to_scalar_bytes());
    Private::from_bytes(scalar.as_slice()).expect("32 bytes are a scalar")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy_rng::test_entropy::Seeded;

    fn region(name: &str) -> Region {
        name.parse().unwrap()
    }

    #[test]
    fn a_text_opens_for_its_region_kind_and_name_only() {
        let entropy = &mut Seeded::new(1);
        let own = SigningKey::generate(entropy);
        let other = SigningKey::generate(entropy);
        let name = region("eu-west-1");
        let receiver = RegionReceiver {
            deployment: DeploymentId::from_random([1; 16]),
            region: &name,
            key: own.verifying(),
        };
        let sealed = receiver.seal("kind", "name", b"text", entropy).unwrap();
        let opened = receiver.open(&own, "kind", "name", &sealed).unwrap();
        assert_eq!(opened.as_slice(), b"text");
        assert!(receiver.open(&other, "kind", "name", &sealed).is_none());
        assert!(receiver.open(&own, "kin", "dname", &sealed).is_none());
        let elsewhere = region("us-east-1");
        for changed in [
            RegionReceiver {
                region: &elsewhere,
                ..receiver
            },
            RegionReceiver {
                deployment: DeploymentId::from_random([2; 16]),
                ..receiver
            },
            RegionReceiver {
                key: other.verifying(),
                ..receiver
            },
        ] {
            assert!(changed.open(&own, "kind", "name", &sealed).is_none());
        }
    }

    #[test]
    fn bytes_that_are_no_usable_point_are_refused() {
        let name = region("eu-west-1");
        let small = |y| {
            let mut bytes = [0; 32];
            bytes[0] = y;
            bytes
        };
        // Every other number is the coordinate of no point; 0 and 1 are of points of small order.
        let is_none = |bytes: &[u8; 32]| ed25519_dalek::VerifyingKey::from_bytes(bytes).is_err();
        let no_point = (2..=u8::MAX).map(small).find(is_none).unwrap();
        for bytes in [no_point, small(0), small(1)] {
            let receiver = RegionReceiver {
                deployment: DeploymentId::from_random([1; 16]),
                region: &name,
                key: VerifyingKey(bytes),
            };
            assert_eq!(
                receiver.seal("k", "n", b"text", &mut Seeded::new(1)),
                Err(CryptoError::InvalidReceiverPublic)
            );
        }
    }
}
