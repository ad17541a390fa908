//! Wraps a 32-byte secret with AES key wrap or RSA-OAEP.

use aws_lc_rs::{
    error::Unspecified,
    rsa::{
        OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OaepAlgorithm, OaepPublicEncryptingKey,
        PublicKeyComponents,
    },
};
use cryptoki::{
    mechanism::{
        Mechanism, MechanismType,
        rsa::{PkcsMgfType, PkcsOaepParams, PkcsOaepSource},
    },
    object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle},
    session::Session,
};
use std::ffi::c_ulong;
use zeroize::Zeroize;

use super::keys::{aes_key, find};
use crate::{Reply, TokenError, Wrapping};

const PUBLIC_EXPONENT: &[u8] = &[1, 0, 1];

/// Creates a key with this label, and returns `secret` wrapped under it.
pub(super) fn wrap(
    session: &Session,
    wrapping: Wrapping,
    rsa_bits: c_ulong,
    label: &str,
    secret: &[u8],
) -> Reply {
    let algorithm = match wrapping {
        Wrapping::Aes | Wrapping::AesPadded => {
            return wrap_with_aes(session, wrapping, label, secret);
        }
        Wrapping::RsaOaepSha256 => &OAEP_SHA256_MGF1SHA256,
        Wrapping::RsaOaepSha1 => &OAEP_SHA1_MGF1SHA1,
    };
    // Many tokens perform only private key operations.
    let modulus = generate_rsa_key(session, rsa_bits, label)?;
    let wrapped = encrypt_in_software(&modulus, algorithm, secret);
    Ok(wrapped
        .map_err(|_| TokenError::Module("the token's RSA public key is invalid".into()))?
        .into())
}

pub(super) fn unwrap(session: &Session, wrapping: Wrapping, label: &str, wrapped: &[u8]) -> Reply {
    let key = |class| {
        find(session, class, label)?
            .pop()
            .ok_or(TokenError::KeyNotFound)
    };
    let mechanism = mechanism(wrapping);
    match wrapping {
        Wrapping::Aes | Wrapping::AesPadded => {
            let key = key(ObjectClass::SECRET_KEY)?;
            let object = session.unwrap_key(&mechanism, key, wrapped, &readable_key())?;
            let secret = read(session, object, AttributeType::Value);
            session.destroy_object(object)?;
            secret
        }
        Wrapping::RsaOaepSha256 | Wrapping::RsaOaepSha1 => {
            let key = key(ObjectClass::PRIVATE_KEY)?;
            Ok(session.decrypt(&mechanism, key, wrapped)?.into())
        }
    }
}

fn mechanism(wrapping: Wrapping) -> Mechanism<'static> {
    let oaep = |hash, mask| PkcsOaepParams::new(hash, mask, PkcsOaepSource::empty()).into();
    match wrapping {
        Wrapping::Aes => Mechanism::AesKeyWrap,
        Wrapping::AesPadded => Mechanism::AesKeyWrapPad,
        Wrapping::RsaOaepSha256 => oaep(MechanismType::SHA256, PkcsMgfType::MGF1_SHA256),
        Wrapping::RsaOaepSha1 => oaep(MechanismType::SHA1, PkcsMgfType::MGF1_SHA1),
    }
}

fn wrap_with_aes(session: &Session, wrapping: Wrapping, label: &str, secret: &[u8]) -> Reply {
    let template = aes_key([
        Attribute::Token(true),
        Attribute::Label(label.into()),
        Attribute::Wrap(true),
        Attribute::Unwrap(true),
        Attribute::Encrypt(false),
        Attribute::Decrypt(false),
    ]);
    let key = session.generate_key(&Mechanism::AesKeyGen, &template)?;
    let mut template = readable_key();
    template.push(Attribute::Value(secret.into()));
    let object = session.create_object(&template);
    if let Some(Attribute::Value(copy)) = template.last_mut() {
        copy.zeroize();
    }
    let object = object?;
    let wrapped = session.wrap_key(&mechanism(wrapping), key, object);
    session.destroy_object(object)?;
    Ok(wrapped?.into())
}

/// The template of the session object that carries the secret, since only keys can be wrapped.
fn readable_key() -> Vec<Attribute> {
    vec![
        Attribute::Class(ObjectClass::SECRET_KEY),
        Attribute::KeyType(KeyType::AES),
        Attribute::Token(false),
        Attribute::Sensitive(false),
        Attribute::Extractable(true),
    ]
}

/// Returns the new key's modulus.
fn generate_rsa_key(session: &Session, bits: c_ulong, label: &str) -> Reply {
    let shared = [
        Attribute::KeyType(KeyType::RSA),
        Attribute::Token(true),
        Attribute::Label(label.into()),
    ];
    // The public key gets no usage flags: tpm2-pkcs11 sets its own, and rejects any that differ.
    let mut public = vec![
        Attribute::Class(ObjectClass::PUBLIC_KEY),
        Attribute::ModulusBits(bits.into()),
        Attribute::PublicExponent(PUBLIC_EXPONENT.into()),
    ];
    let mut private = vec![
        Attribute::Class(ObjectClass::PRIVATE_KEY),
        Attribute::Private(true),
        Attribute::Sensitive(true),
        Attribute::Extractable(false),
        Attribute::Decrypt(true),
        Attribute::Sign(false),
    ];
    public.extend(shared.clone());
    private.extend(shared);
    let (public, _) =
        session.generate_key_pair(&Mechanism::RsaPkcsKeyPairGen, &public, &private)?;
    read(session, public, AttributeType::Modulus)
}

fn encrypt_in_software(
    modulus: &[u8],
    algorithm: &'static OaepAlgorithm,
    secret: &[u8],
) -> Result<Vec<u8>, Unspecified> {
    let components = PublicKeyComponents {
        n: modulus.strip_prefix(&[0]).unwrap_or(modulus),
        e: PUBLIC_EXPONENT,
    };
    let key = OaepPublicEncryptingKey::new(components.try_into()?)?;
    let mut buffer = vec![0; key.ciphertext_size()];
    Ok(key.encrypt(algorithm, secret, &mut buffer, None)?.to_vec())
}

fn read(session: &Session, object: ObjectHandle, attribute: AttributeType) -> Reply {
    match session.get_attributes(object, &[attribute])?.pop() {
        Some(Attribute::Value(bytes) | Attribute::Modulus(bytes)) => Ok(bytes.into()),
        _ => Err(TokenError::Module(format!(
            "the token does not reveal {attribute}"
        ))),
    }
}
