//! The secret of an access key at rest: for the identity home, which keeps it, and for the recovery
//! key, which an operator keeps and no node has. The same key opens backups (`backup.rs`).

use hpke::{Deserializable, Serializable, kem::XWing};
use kms_types::Entropy;
use std::fmt;
use zeroize::Zeroizing;

use crate::{
    CryptoError, DomainKey, Envelope, ReceiverPublic, RecipientId, WrappedMaterial,
    aead::{self, NONCE_BYTES},
    envelope::Private,
    hpke_text, sha256,
    transcript::Transcript,
};

const KEPT_LABEL: &str = "meridian/v1/kept-access-secret";
const RECOVERY_LABEL: &str = "meridian/v1/recoverable-access-secret";

fn info(label: &str, access_key_id: &str) -> Vec<u8> {
    // A sealed secret that is copied to another access key does not open there.
    Transcript::new(label)
        .field(access_key_id.as_bytes())
        .into_bytes()
}

impl DomainKey {
    /// Seals the secret of an access key for this Region.
    pub fn seal_access_secret(
        &self,
        access_key_id: &str,
        secret: &str,
        entropy: &mut dyn Entropy,
    ) -> Result<WrappedMaterial, CryptoError> {
        let nonce = entropy.array::<NONCE_BYTES>();
        let key = self.derive(KEPT_LABEL.as_bytes());
        let info = info(KEPT_LABEL, access_key_id);
        let sealed = aead::seal_secret(&key, &nonce, &info, secret.as_bytes())?;
        Ok(WrappedMaterial {
            domain_version: self.version(),
            nonce,
            sealed,
        })
    }

    /// Opens what [`Self::seal_access_secret`] made for the same access key and version.
    pub fn open_access_secret(
        &self,
        access_key_id: &str,
        sealed: &WrappedMaterial,
    ) -> Option<Zeroizing<String>> {
        let key = self.derive(KEPT_LABEL.as_bytes());
        let info = info(KEPT_LABEL, access_key_id);
        let opened = aead::open_secret(&key, &sealed.nonce, &info, &sealed.sealed).ok()?;
        text(&opened)
    }
}

/// Opens the secrets of access keys after the loss of the identity home, and backups. The private
/// half lies on no node; X-Wing, because what it opens may be years old.
///
/// ```compile_fail
/// fn copy(k: &kms_crypto::RecoveryKey) -> kms_crypto::RecoveryKey { k.clone() }
/// ```
/// ```compile_fail
/// fn write(k: &kms_crypto::RecoveryKey) -> String { serde_json::to_string(k).unwrap() }
/// ```
pub struct RecoveryKey {
    private: Private,
    public: RecoveryPublic,
}

/// The public half of a [`RecoveryKey`].
pub type RecoveryPublic = ReceiverPublic;

impl RecoveryKey {
    /// The key of this seed of 32 bytes, drawn at random.
    pub fn from_seed(seed: &Zeroizing<[u8; 32]>) -> Result<Self, CryptoError> {
        let invalid = |_| CryptoError::InvalidReceiverPublic;
        let private = Private::from_bytes(seed.as_slice()).map_err(invalid)?;
        let public = <XWing as hpke::Kem>::sk_to_pk(&private);
        let public = RecoveryPublic::try_from(public.to_bytes().to_vec())?;
        Ok(Self { private, public })
    }

    /// What secrets are sealed to.
    pub fn public(&self) -> &RecoveryPublic {
        &self.public
    }

    /// Opens the secret of an access key.
    pub fn open(&self, access_key_id: &str, sealed: &Envelope) -> Option<Zeroizing<String>> {
        let info = info(RECOVERY_LABEL, access_key_id);
        text(&hpke_text::open::<XWing>(&self.private, &info, sealed)?)
    }

    /// Opens the key of a backup.
    pub(crate) fn open_backup_key(
        &self,
        info: &[u8],
        sealed: &Envelope,
    ) -> Option<Zeroizing<[u8; 32]>> {
        let opened = hpke_text::open::<XWing>(&self.private, info, sealed)?;
        let bytes: &[u8; 32] = opened.as_slice().try_into().ok()?;
        Some(Zeroizing::new(*bytes))
    }
}

impl RecoveryPublic {
    /// A short name of the key: the first 16 bytes of a hash of it.
    pub fn id(&self) -> RecipientId {
        let mut id = [0; 16];
        let hash = sha256(&[self.bytes()]);
        id.iter_mut().zip(hash).for_each(|(to, from)| *to = from);
        RecipientId(id)
    }

    /// Seals the secret of an access key, for the day when its home is lost.
    pub fn seal_access_secret(
        &self,
        access_key_id: &str,
        secret: &str,
        entropy: &mut dyn Entropy,
    ) -> Result<Envelope, CryptoError> {
        let info = info(RECOVERY_LABEL, access_key_id);
        hpke_text::seal::<XWing>(&self.parsed()?, &info, secret.as_bytes(), entropy)
    }

    /// Seals the key of a backup.
    pub(crate) fn seal_backup_key(
        &self,
        info: &[u8],
        key: &[u8; 32],
        entropy: &mut dyn Entropy,
    ) -> Result<Envelope, CryptoError> {
        hpke_text::seal::<XWing>(&self.parsed()?, info, key, entropy)
    }
}

fn text(bytes: &[u8]) -> Option<Zeroizing<String>> {
    let text = std::str::from_utf8(bytes).ok()?;
    Some(Zeroizing::new(text.to_owned()))
}

impl fmt::Debug for RecoveryKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RecoveryKey({:?}, ..)", self.public)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entropy_rng::test_entropy::Seeded;

    #[test]
    fn a_kept_secret_opens_for_its_access_key_and_domain_key_only() {
        let entropy = &mut Seeded::new(1);
        let domain = DomainKey::generate(1, entropy);
        let other = DomainKey::generate(1, entropy);
        let sealed = domain
            .seal_access_secret("AKIA1", "secret", entropy)
            .unwrap();
        let open = |domain: &DomainKey, id| domain.open_access_secret(id, &sealed);
        assert_eq!(
            open(&domain, "AKIA1").as_deref(),
            Some(&"secret".to_owned())
        );
        assert_eq!(open(&domain, "AKIA2"), None);
        assert_eq!(open(&other, "AKIA1"), None);
    }

    #[test]
    fn the_recovery_key_is_found_again_by_its_seed() {
        let entropy = &mut Seeded::new(2);
        let seed = Zeroizing::new((entropy as &mut dyn Entropy).array());
        let public = RecoveryKey::from_seed(&seed).unwrap().public().clone();
        let sealed = public
            .seal_access_secret("AKIA1", "secret", entropy)
            .unwrap();
        let again = RecoveryKey::from_seed(&seed).unwrap();
        assert_eq!(again.public().id(), public.id());
        assert_eq!(
            again.open("AKIA1", &sealed).as_deref(),
            Some(&"secret".to_owned())
        );
        assert!(again.open("AKIA2", &sealed).is_none());
        let other = RecoveryKey::from_seed(&Zeroizing::new([7; 32])).unwrap();
        assert!(other.open("AKIA1", &sealed).is_none());
        assert_ne!(other.public().id(), public.id());
    }
}
