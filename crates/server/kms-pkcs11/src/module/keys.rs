//! Keys in a token, and what is sealed under them.
//!
//! ```text
//!  ├ salt ──┼ IV ──┼ AES-256-GCM(message key, IV, AAD, 32 zero bytes ‖ plaintext) ──┼ tag ──┤
//!    32       12                                                                      16
//!
//!  message key: derived from the key and the salt (`derive.rs`), and never extractable
//! ```
//!
//! One message, one key (E1): random nonces under the key itself would be used up after 2^32
//! messages [SP800-38D §8.3], which is four weeks at AWS's rate. The zero bytes commit the
//! ciphertext to its key, as GCM alone does not [ALBERTINI2022].

use cryptoki::{
    context::Function,
    error::{Error, RvError},
    mechanism::{Mechanism, aead::GcmParams},
    object::{Attribute, AttributeType, KeyType, ObjectClass, ObjectHandle},
    session::{Session, SessionState},
};
use std::collections::HashMap;
use zeroize::Zeroizing;

use super::{derive, wrap};
use crate::{
    Operation, Reply, TokenError,
    mechanisms::{Derivation, Mechanisms},
};

const COMMITMENT: [u8; 32] = [0; 32];
const TAG_BYTES: usize = 16;
/// Handles that a session remembers; beyond it, it starts afresh.
const MOST_HANDLES: usize = 4096;

/// One session.
pub(super) struct Keys {
    session: Session,
    mechanisms: Mechanisms,
    /// By label: a search takes longer with every key in the token.
    handles: HashMap<String, ObjectHandle>,
}

impl Keys {
    pub(super) fn new(session: Session, mechanisms: Mechanisms) -> Self {
        Self {
            session,
            mechanisms,
            handles: HashMap::new(),
        }
    }

    /// Ends the login of all sessions.
    pub(super) fn logout(&self) -> Result<(), TokenError> {
        Ok(self.session.logout()?)
    }

    pub(super) fn run(&mut self, operation: &Operation) -> Reply {
        match operation {
            Operation::CreateKey(label) => self.create(label)?,
            Operation::DestroyKey(label) => {
                for class in [
                    ObjectClass::SECRET_KEY,
                    ObjectClass::PRIVATE_KEY,
                    ObjectClass::PUBLIC_KEY,
                ] {
                    for key in find(&self.session, class, label)? {
                        self.session.destroy_object(key)?;
                    }
                }
            }
            Operation::Seal {
                key,
                aad,
                plaintext,
            } => return self.seal(key, aad, plaintext),
            Operation::Open { key, aad, sealed } => return self.open(key, aad, sealed),
            Operation::Wrap {
                key,
                wrapping,
                secret,
            } => {
                return wrap::wrap(
                    &self.session,
                    *wrapping,
                    self.mechanisms.rsa_bits,
                    key,
                    secret,
                );
            }
            Operation::Unwrap {
                key,
                wrapping,
                wrapped,
            } => return wrap::unwrap(&self.session, *wrapping, key, wrapped),
            Operation::Random(count) => {
                // A key store connects with this operation, which must fail on an unsuitable token.
                self.mechanisms.derivation()?;
                return Ok(self.session.generate_random_vec((*count).into())?.into());
            }
        }
        Ok(Vec::new().into())
    }

    fn create(&self, label: &str) -> Result<(), TokenError> {
        if !self.find(label)?.is_empty() {
            return Ok(());
        }
        // It derives and does nothing else: who could encrypt with it could compute message keys.
        let template = aes_key([
            Attribute::Token(true),
            Attribute::Label(label.into()),
            Attribute::Derive(true),
            Attribute::Encrypt(false),
            Attribute::Decrypt(false),
        ]);
        self.session
            .generate_key(&Mechanism::AesKeyGen, &template)?;
        Ok(())
    }

    fn seal(&mut self, label: &str, aad: &[u8], plaintext: &[u8]) -> Reply {
        let key = self.handle(label)?;
        let mut salt = [0; 32];
        self.session.generate_random_slice(&mut salt)?;
        let padded = Zeroizing::new([&COMMITMENT, plaintext].concat());
        // Any IV will do under a key of one message. Some tokens put one of their own here.
        let mut iv = [0; 12];
        let body = self.with_message_key(self.mechanisms.derivation()?, key, &salt, |key| {
            Ok(self
                .session
                .encrypt(&gcm(&mut iv, aad)?, key, &padded)?
                .into())
        })?;
        Ok([&salt[..], &iv, &body].concat().into())
    }

    fn open(&mut self, label: &str, aad: &[u8], sealed: &[u8]) -> Reply {
        let first = self.handle(label)?;
        let opened = self.open_with(first, aad, sealed);
        if opened != Err(TokenError::InvalidCiphertext) {
            return opened;
        }
        // A CreateKey that was repeated on another node, before the HSMs of a cluster had told each
        // other, has left two keys with one label.
        let others = self.find(label)?.into_iter().filter(|key| *key != first);
        others
            .map(|key| self.open_with(key, aad, sealed))
            .find(Result::is_ok)
            .unwrap_or(opened)
    }

    /// A ciphertext does not name its derivation, and new firmware may have added a preferred one.
    fn open_with(&self, key: ObjectHandle, aad: &[u8], sealed: &[u8]) -> Reply {
        let preferred = self.open_derived(self.mechanisms.derivation()?, key, aad, sealed);
        if preferred == Err(TokenError::InvalidCiphertext) {
            for derivation in self.mechanisms.derivations.iter().skip(1) {
                match self.open_derived(*derivation, key, aad, sealed) {
                    // A token may list a derivation that it refuses for this key.
                    Err(TokenError::InvalidCiphertext | TokenError::Module(_)) => {}
                    opened => return opened,
                }
            }
        }
        preferred
    }

    fn open_derived(
        &self,
        derivation: Derivation,
        key: ObjectHandle,
        aad: &[u8],
        sealed: &[u8],
    ) -> Reply {
        let (salt, mut iv, body) = split(sealed).ok_or(TokenError::InvalidCiphertext)?;
        let padded = self.with_message_key(derivation, key, salt, |key| {
            let opened = self.session.decrypt(&gcm(&mut iv, aad)?, key, body);
            opened.map(Zeroizing::new).map_err(of_decryption)
        })?;
        let plaintext = padded.strip_prefix(&COMMITMENT);
        Ok(plaintext
            .ok_or(TokenError::InvalidCiphertext)?
            .to_vec()
            .into())
    }

    fn with_message_key(
        &self,
        derivation: Derivation,
        key: ObjectHandle,
        salt: &[u8; 32],
        work: impl FnOnce(ObjectHandle) -> Reply,
    ) -> Reply {
        let message_key = derive::message_key(&self.session, derivation, key, salt)?;
        let reply = work(message_key);
        self.session.destroy_object(message_key)?;
        reply
    }

    fn handle(&mut self, label: &str) -> Result<ObjectHandle, TokenError> {
        // A token gives the handle of a destroyed key to another one.
        let is_still = |key: &&ObjectHandle| {
            let found = self.session.get_attributes(**key, &[AttributeType::Label]);
            matches!(found.as_deref(), Ok([Attribute::Label(has)]) if has == label.as_bytes())
        };
        if let Some(known) = self.handles.get(label).filter(is_still) {
            return Ok(*known);
        }
        let key = *self.find(label)?.first().ok_or(TokenError::KeyNotFound)?;
        if self.handles.len() >= MOST_HANDLES {
            self.handles.clear();
        }
        self.handles.insert(label.to_owned(), key);
        Ok(key)
    }

    fn find(&self, label: &str) -> Result<Vec<ObjectHandle>, TokenError> {
        find(&self.session, ObjectClass::SECRET_KEY, label)
    }
}

pub(super) fn find(
    session: &Session,
    class: ObjectClass,
    label: &str,
) -> Result<Vec<ObjectHandle>, TokenError> {
    // A session that was logged out finds nothing, and is not told why.
    if session.get_session_info()?.session_state() != SessionState::RwUser {
        return Err(TokenError::Lost("it was logged out".into()));
    }
    Ok(session.find_objects(&[Attribute::Class(class), Attribute::Label(label.into())])?)
}

/// Each vendor has another code for a wrong tag. So it is the ciphertext's fault, unless the code
/// is known to be the token's own.
fn of_decryption(error: Error) -> TokenError {
    let is_own = matches!(
        error,
        Error::Pkcs11(_, Function::DecryptInit)
            | Error::Pkcs11(RvError::DeviceMemory | RvError::HostMemory, _)
    );
    match error.into() {
        TokenError::Module(_) if !is_own => TokenError::InvalidCiphertext,
        other => other,
    }
}

fn split(sealed: &[u8]) -> Option<(&[u8; 32], [u8; 12], &[u8])> {
    let (salt, rest) = sealed.split_first_chunk()?;
    let (iv, body) = rest.split_first_chunk()?;
    // Callers choose these bytes: a library is given nothing shorter than it has made.
    (body.len() >= COMMITMENT.len() + TAG_BYTES).then_some((salt, *iv, body))
}

fn gcm<'a>(iv: &'a mut [u8], aad: &'a [u8]) -> Result<Mechanism<'a>, TokenError> {
    Ok(Mechanism::AesGcm(GcmParams::new(iv, aad, 128.into())?))
}

/// An AES-256 key that never leaves the token. Attributes in `more` replace the defaults.
pub(super) fn aes_key(more: impl IntoIterator<Item = Attribute>) -> Vec<Attribute> {
    let mut template = vec![
        Attribute::Class(ObjectClass::SECRET_KEY),
        Attribute::KeyType(KeyType::AES),
        Attribute::ValueLen(32.into()),
        Attribute::Private(true),
        Attribute::Sensitive(true),
        Attribute::Extractable(false),
        Attribute::Wrap(false),
        Attribute::Unwrap(false),
        Attribute::Sign(false),
        Attribute::Verify(false),
    ];
    for attribute in more {
        template.retain(|default| default.attribute_type() != attribute.attribute_type());
        template.push(attribute);
    }
    template
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ciphertext_without_a_whole_commitment_and_tag_is_not_split() {
        let sealed = [&[1; 32][..], &[2; 12], &[3; 48]].concat();
        assert_eq!(split(&sealed), Some((&[1; 32], [2; 12], &[3; 48][..])));
        assert!((0..sealed.len()).all(|length| split(&sealed[..length]).is_none()));
    }
}
