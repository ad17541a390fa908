//! Data key pairs: a fresh pair, its private half given out in the clear, under a KMS key, or both
//! (section 4.7).

use kms_crypto::key_pair;
use kms_types::{DataKeyPairSpec, EncryptionContext, KeyOrigin, MaterialId};
use zeroize::Zeroizing;

use crate::{
    AuditFacts, Env, Error,
    authorization::usable::Usable,
    cryptography::{end_dry_run, material},
    error::china_only,
};

/// A pair, and the blob of its private half as Encrypt would make it.
pub(crate) struct DataKeyPair {
    pub(crate) private_key: Zeroizing<Vec<u8>>,
    pub(crate) public_key: Vec<u8>,
    pub(crate) blob: Vec<u8>,
    pub(crate) material: MaterialId,
}

pub(crate) fn check_spec(spec: DataKeyPairSpec) -> Result<(), Error> {
    match spec.key_spec().is_china_only() {
        true => Err(china_only("KeyPairSpec", spec.as_str())),
        false => Ok(()),
    }
}

/// Keys in custom key stores make no pairs (section 4.7).
pub(crate) fn check_origin<P>(key: &Usable<'_, P>) -> Result<(), Error> {
    match key.key().origin {
        KeyOrigin::AwsKms | KeyOrigin::External => Ok(()),
        origin @ (KeyOrigin::AwsCloudHsm | KeyOrigin::ExternalKeyStore) => {
            Err(Error::UnsupportedOrigin {
                arn: key.arn().clone(),
                origin,
            })
        }
    }
}

/// A dry run ends before a pair is drawn, which may take seconds, and after the sealing material
/// was found.
pub(crate) fn make<P>(
    key: &Usable<'_, P>,
    spec: DataKeyPairSpec,
    encryption_context: &EncryptionContext,
    dry_run: bool,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<DataKeyPair, Error> {
    if dry_run {
        material::unwrap_current(env, key)?;
        end_dry_run(dry_run)?;
    }
    let pair = key_pair::generate(spec, env.entropy)
        .map_err(|_| Error::Internal("key pair generation failed"))?;
    let (material, blob) = material::seal(env, key, encryption_context, &pair.private_key)?;
    facts.key_material_id = Some(material);
    Ok(DataKeyPair {
        private_key: pair.private_key,
        public_key: pair.public_key,
        blob,
        material,
    })
}
