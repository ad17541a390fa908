//! Meridian as the external key store of another KMS [XKS] (docs/adr/0052): GetKeyMetadata, Encrypt
//! and Decrypt of a proxy. Each is authorized as the call of our own API that it is like, so that
//! key policies, grants and key states hold here as well.

use kms_crypto::xks::{XksCiphertext, XksKey};
use kms_state::{KeyAccess, MaterialStatus, State};
use kms_types::{EncryptionAlgorithm, EncryptionContext, KeySpec, KeyState, MaterialId};
use zeroize::Zeroizing;

use crate::{
    AuditFacts, Call, Env, Error, Request,
    authorization::{
        authorize::{Authorized, authorize},
        conditions,
        permission::{self, Permission},
        principals,
        usable::Usable,
    },
    cryptography::{material, usable_with},
    decision::DecisionContext,
    decrypt, describe_key, encrypt,
    resolution::{Forms, resolve},
};

const SYMMETRIC: EncryptionAlgorithm = EncryptionAlgorithm::SymmetricDefault;

/// A request about one key.
pub struct ProxyRequest {
    /// `externalKeyId`: the id of a key here.
    pub key_id: String,
    /// `requestMetadata`, which conditions see as the encryption context. Bound to no ciphertext.
    pub metadata: EncryptionContext,
    /// `additionalAuthenticatedData`.
    pub aad: Vec<u8>,
    /// What is asked.
    pub task: ProxyTask,
}

/// What a proxy is asked.
pub enum ProxyTask {
    /// GetKeyMetadata.
    Metadata,
    /// Encrypt this.
    Encrypt(Zeroizing<Vec<u8>>),
    /// Decrypt this.
    Decrypt(XksCiphertext),
}

/// What it answers.
pub enum ProxyAnswer {
    /// Of GetKeyMetadata.
    Metadata {
        /// What the key is.
        spec: KeySpec,
        /// Whether it encrypts and decrypts now.
        is_enabled: bool,
    },
    /// Of Encrypt, with its `ciphertextDataIntegrityValue`.
    Sealed(XksCiphertext, [u8; 32]),
    /// Of Decrypt.
    Opened(Zeroizing<Vec<u8>>),
}

impl ProxyRequest {
    /// The request of our own API that it is authorized and recorded as.
    pub fn like(&self) -> Request {
        let key_id = self.key_id.clone();
        let encryption_context = self.metadata.clone();
        match self.task {
            ProxyTask::Metadata => describe_key::Request {
                key_id,
                grant_tokens: Vec::new(),
            }
            .into(),
            ProxyTask::Encrypt(_) => encrypt::Request {
                key_id,
                encryption_context,
                ..Default::default()
            }
            .into(),
            ProxyTask::Decrypt(_) => decrypt::Request {
                key_id: Some(key_id),
                encryption_context,
                ..Default::default()
            }
            .into(),
        }
    }

    /// Decides it on a linearizable view; `call` says who asks for [`Self::like`].
    pub fn decide(
        &self,
        call: &Call,
        view: &State,
        env: &mut Env<'_>,
        facts: &mut AuditFacts,
    ) -> Result<ProxyAnswer, Error> {
        let identity = principals::attached(&call.caller, &call.credential, view);
        let context = &DecisionContext::new(call, view, &identity, env.settings)?;
        match &self.task {
            ProxyTask::Metadata => {
                let key = self.authorize::<permission::DescribeKey>(context, facts)?;
                let key = key.check_state()?.key();
                let is_enabled = matches!(
                    key.state(context.region),
                    KeyState::Enabled | KeyState::Updating
                ) && view.key_access(key.id) != KeyAccess::Stopped;
                Ok(ProxyAnswer::Metadata {
                    spec: key.spec,
                    is_enabled,
                })
            }
            ProxyTask::Encrypt(plaintext) => {
                let key = usable_with(self.authorize(context, facts)?, SYMMETRIC)?;
                self.seal(&key, plaintext, env, facts)
            }
            ProxyTask::Decrypt(sealed) => {
                let key = usable_with(self.authorize(context, facts)?, SYMMETRIC)?;
                self.open(&key, sealed, env, facts)
            }
        }
    }

    fn authorize<'a, P: Permission>(
        &self,
        context: &DecisionContext<'a>,
        facts: &mut AuditFacts,
    ) -> Result<Authorized<'a, P>, Error> {
        let key = resolve(context, &self.key_id, Forms::KeyOnly, facts)?;
        let key = authorize::<P>(context, key, |conditions| {
            conditions::add_cryptography(conditions, SYMMETRIC, &self.metadata);
        })?;
        match key.facts().origin {
            // What is here of such a key must not seal without its store.
            origin if origin.is_custom_key_store() => Err(Error::UnsupportedOrigin {
                arn: key.arn().clone(),
                origin,
            }),
            _ => Ok(key),
        }
    }

    fn seal(
        &self,
        key: &Usable<'_, permission::Encrypt>,
        plaintext: &[u8],
        env: &mut Env<'_>,
        facts: &mut AuditFacts,
    ) -> Result<ProxyAnswer, Error> {
        let id = material::current(key.key(), key.arn())?.id;
        let under = xks_key(env, key, id)?;
        facts.key_material_id = Some(id);
        let sealed = under.seal(&self.aad, plaintext, env.entropy);
        let sealed = sealed.map_err(|_| Error::Internal("encryption failed"))?;
        // The hash first, then the trial: in the other order a fault between them would be vouched
        // for [XKS].
        let integrity = sealed.integrity_value(&self.aad);
        match under.open(&self.aad, &sealed) {
            Some(opened) if *opened == plaintext => Ok(ProxyAnswer::Sealed(sealed, integrity)),
            _ => Err(Error::Internal(
                "the new ciphertext failed its decryption check",
            )),
        }
    }

    fn open(
        &self,
        key: &Usable<'_, permission::Decrypt>,
        sealed: &XksCiphertext,
        env: &Env<'_>,
        facts: &mut AuditFacts,
    ) -> Result<ProxyAnswer, Error> {
        // Staged material too: another Region may know already that it is current (C1).
        let materials = key.key().materials.iter();
        let candidates = materials
            .filter(|info| matches!(info.status, MaterialStatus::Active | MaterialStatus::Staged))
            .filter(|info| sealed.may_be_of(&info.id));
        for info in candidates {
            if let Some(plaintext) = xks_key(env, key, info.id)?.open(&self.aad, sealed) {
                facts.key_material_id = Some(info.id);
                return Ok(ProxyAnswer::Opened(plaintext));
            }
        }
        Err(Error::InvalidCiphertext)
    }
}

fn xks_key<P>(env: &Env<'_>, key: &Usable<'_, P>, id: MaterialId) -> Result<XksKey, Error> {
    Ok(XksKey {
        key_id: key.key().id,
        material_id: id,
        material: material::unwrap_one(env, key, &id)?,
    })
}
