//! CreateKey, Encrypt and Decrypt with keys of custom key stores. The blob is drawn in
//! `kms-crypto/src/ciphertext/custom_key_store.rs`.

use kms_crypto::{Header, ciphertext::custom_key_store::StoreBinding};
use kms_state::{Backend, BackingKey, InStore, KeyStore};
use kms_types::{ConnectionState, EncryptionContext, KeyArn};
use zeroize::Zeroizing;

use super::{KeyStoreError, StoreFault, check_state, reach};
use crate::{
    Env, Error, authorization::usable::Usable, cryptography::material, decision::DecisionContext,
};

/// Has the store make the key that `arn` will stand for, or vouch for the external one.
pub(crate) fn create(
    context: &DecisionContext<'_>,
    env: &Env<'_>,
    store: &KeyStore,
    arn: &KeyArn,
    xks_key_id: Option<&str>,
) -> Result<BackingKey, Error> {
    check_state(store, &[ConnectionState::Connected])?;
    // As in AWS, a key in a token has the ARN for its label.
    let name = xks_key_id.map_or_else(|| arn.to_string(), str::to_owned);
    if context.view.is_backing_key(&store.id, &name) {
        return Err(KeyStoreError::XksKeyInUse.into());
    }
    let key = InStore { store, name: &name };
    reach(env, store)?
        .create_key(key)
        .map_err(KeyStoreError::Creating)?;
    Ok(BackingKey {
        store: store.id.clone(),
        name,
        is_discarded: false,
        is_restored: false,
    })
}

/// The blob of a plaintext.
pub(crate) fn seal<P>(
    env: &mut Env<'_>,
    key: &Usable<'_, P>,
    at: InStore<'_>,
    context: &EncryptionContext,
    plaintext: &[u8],
) -> Result<Vec<u8>, Error> {
    let stores = reach(env, at.store)?;
    let inner = match at.store.backend {
        Backend::Cluster { .. } => None,
        // Double encryption: a proxy never sees a plaintext, and neither side decrypts alone [XKS].
        Backend::Proxy(_) => Some(material::seal(env, key, context, plaintext)?.1),
    };
    let arn = key.arn().to_string();
    let bound = binding(key, at, &arn, context);
    let sealed = stores.seal(
        at,
        key.arn(),
        &bound.aad(),
        inner.as_deref().unwrap_or(plaintext),
    );
    Ok(bound.blob(&sealed.map_err(|fault| failed(key, at, fault))?))
}

/// The plaintext of a blob that names this key.
pub(crate) fn open<P>(
    env: &Env<'_>,
    key: &Usable<'_, P>,
    at: InStore<'_>,
    context: &EncryptionContext,
    blob: &[u8],
) -> Result<Zeroizing<Vec<u8>>, Error> {
    let arn = key.arn().to_string();
    let bound = binding(key, at, &arn, context);
    // Refuses the inner blob that a proxy has seen: it must not open without the external key.
    let sealed = bound.sealed(blob).ok_or(Error::InvalidCiphertext)?;
    let opened = reach(env, at.store)?.open(at, key.arn(), &bound.aad(), sealed);
    let opened = opened.map_err(|fault| failed(key, at, fault))?;
    if let Backend::Cluster { .. } = at.store.backend {
        return Ok(opened);
    }
    let corrupted = || failed(key, at, StoreFault::InvalidCiphertext);
    let header = Header::parse(&opened).map_err(|_| corrupted())?;
    match material::open(env, key, &header.material_id, context, &opened) {
        Err(Error::InvalidCiphertext) => Err(corrupted()),
        other => other,
    }
}

fn binding<'b, P>(
    key: &Usable<'_, P>,
    at: InStore<'_>,
    arn: &'b str,
    context: &'b EncryptionContext,
) -> StoreBinding<'b> {
    StoreBinding {
        kind: at.store.backend.kind(),
        key_id: key.key().id,
        binding: arn,
        context,
    }
}

fn failed<P>(key: &Usable<'_, P>, at: InStore<'_>, fault: StoreFault) -> Error {
    let arn = key.arn().clone();
    match (fault, &at.store.backend) {
        (StoreFault::InvalidCiphertext, Backend::Cluster { .. }) => Error::InvalidCiphertext,
        (StoreFault::Sealed | StoreFault::Busy, _) => Error::KeyUnavailable { arn },
        _ => KeyStoreError::Using { arn, fault }.into(),
    }
}
