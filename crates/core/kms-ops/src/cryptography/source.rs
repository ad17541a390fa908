//! The opening side of Decrypt and ReEncrypt: which key a blob needs, whether the caller may use
//! it, and the opening.

use kms_crypto::{Header, ciphertext};
use kms_policy::Context;
use kms_types::{EncryptionAlgorithm, EncryptionContext, KeyArn, MaterialId};
use zeroize::Zeroizing;

use crate::{
    AuditFacts, Env, Error,
    authorization::{
        authorize::{Authorized, authorize},
        permission::Permission,
        usable::Usable,
    },
    cryptography::{Blob, encryption, material, usable_with},
    decision::DecisionContext,
    key_stores,
    resolution::{Forms, Reached, Resolved, not_visible, resolve},
};

/// A blob and what the caller says about it.
pub(crate) struct Source<'r> {
    pub(crate) blob: Blob<'r>,
    pub(crate) key_id: Option<&'r str>,
    pub(crate) algorithm: EncryptionAlgorithm,
    pub(crate) encryption_context: &'r EncryptionContext,
}

/// A blob that opened.
pub(crate) struct Opened {
    pub(crate) arn: KeyArn,
    /// Of symmetric keys only: other ciphertext does not name its material.
    pub(crate) material: Option<MaterialId>,
    pub(crate) plaintext: Zeroizing<Vec<u8>>,
}

impl<'r> Source<'r> {
    /// The key named, or else the one that the blob's header names. A key that the header names and
    /// that is not here looks like one that the caller may not use (section 10.3).
    pub(crate) fn resolve<'a>(
        &self,
        context: &DecisionContext<'a>,
        facts: &mut AuditFacts,
    ) -> Result<Resolved<'a>, Error> {
        match (self.key_id, &self.blob) {
            (Some(text), _) => {
                let named = resolve(context, text, Forms::KeyOrAlias, facts);
                named.map_err(|error| match error {
                    // What the request names comes second to a blob that is not of this Region.
                    Error::ForeignRegion { .. } if self.is_of_another_region(context) => {
                        not_visible(context)
                    }
                    other => other,
                })
            }
            // Asymmetric ciphertext does not say which key it needs.
            (None, Blob::Given(_)) if self.algorithm != EncryptionAlgorithm::SymmetricDefault => {
                Err(Error::Validation("KeyId must not be null".into()))
            }
            (None, Blob::Given(blob)) => by_header(context, blob, facts),
            // Cannot happen: where the blob is ignored, `blob` has asked for the key.
            (None, Blob::Ignored) => Err(Error::InvalidCiphertext),
        }
    }

    pub(crate) fn authorize<'a, P: Permission>(
        &self,
        context: &DecisionContext<'a>,
        resolved: Resolved<'a>,
        extra: impl FnOnce(&mut Context),
    ) -> Result<Authorized<'a, P>, Error> {
        authorize(context, resolved, |conditions| {
            crate::authorization::conditions::add_cryptography(
                conditions,
                self.algorithm,
                self.encryption_context,
            );
            extra(conditions);
        })
    }

    /// Header, key match, then usage and state: the order of section 1.8. Asymmetric ciphertext has
    /// no header.
    pub(crate) fn check<'a, P: Permission>(
        &self,
        context: &DecisionContext<'a>,
        key: Authorized<'a, P>,
    ) -> Result<Usable<'a, P>, Error> {
        if let (Blob::Given(blob), EncryptionAlgorithm::SymmetricDefault) =
            (&self.blob, self.algorithm)
        {
            let named = ciphertext::key_id(blob).ok_or(Error::InvalidCiphertext)?;
            if named != key.arn().key {
                // IncorrectKeyException says that the ciphertext's own key is here.
                return Err(match context.key(&named) {
                    Some(_) => Error::IncorrectKey,
                    None => not_visible(context),
                });
            }
        }
        usable_with(key, self.algorithm)
    }

    /// True for a blob of a key that is not here.
    fn is_of_another_region(&self, context: &DecisionContext<'_>) -> bool {
        let Blob::Given(blob) = self.blob else {
            return false;
        };
        ciphertext::key_id(blob).is_some_and(|named| context.key(&named).is_none())
    }

    /// Opens the blob; a blob that a dry run ignores ends the call.
    pub(crate) fn open<P>(&self, env: &Env<'_>, key: &Usable<'_, P>) -> Result<Opened, Error> {
        let result = self.decrypt(env, key);
        // AWS rejects empty names and values up front. Here they are tried first, because early
        // releases encrypted with them.
        if matches!(result, Err(Error::InvalidCiphertext)) {
            super::check_pairs(self.encryption_context)?;
        }
        result
    }

    fn decrypt<P>(&self, env: &Env<'_>, key: &Usable<'_, P>) -> Result<Opened, Error> {
        let Blob::Given(blob) = self.blob else {
            return Err(Error::DryRun);
        };
        let arn = key.arn().clone();
        if let Some(at) = key.store() {
            let plaintext = key_stores::keys::open(env, key, at, self.encryption_context, blob)?;
            return Ok(Opened {
                arn,
                material: None,
                plaintext,
            });
        }
        if self.algorithm != EncryptionAlgorithm::SymmetricDefault {
            let plaintext = encryption::open_asymmetric(env, key, self.algorithm, blob)?;
            return Ok(Opened {
                arn,
                material: None,
                plaintext,
            });
        }
        let header = Header::parse(blob).map_err(|_| Error::InvalidCiphertext)?;
        let material = header.material_id;
        let plaintext = material::open(env, key, &material, self.encryption_context, blob)?;
        Ok(Opened {
            arn,
            material: Some(material),
            plaintext,
        })
    }
}

fn by_header<'a>(
    context: &DecisionContext<'a>,
    blob: &[u8],
    facts: &mut AuditFacts,
) -> Result<Resolved<'a>, Error> {
    let named = ciphertext::key_id(blob).ok_or(Error::InvalidCiphertext)?;
    // `context.key` leaves out the deployment's own key. Session tokens have this format as well,
    // and Decrypt must not open them.
    let key = context.key(&named).ok_or_else(|| not_visible(context))?;
    let arn = context.arn(key.account, key.id);
    facts.note_key(context.view, key, &arn);
    Ok(Resolved {
        key,
        arn,
        alias: None,
        reached: Reached::ByCiphertext,
    })
}
