//! Algorithm suites, and the keys that they derive [ESDK:message-format].

use aws_lc_rs::{
    aead::{AES_128_GCM, AES_192_GCM, AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    digest::{Context, SHA256, SHA384},
    signature::{ECDSA_P256_SHA256_ASN1, ECDSA_P384_SHA384_ASN1, EcdsaVerificationAlgorithm},
};
use hkdf::Hkdf;
use sha2::Sha512;
use std::io;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use crate::{MessageError, legacy_suite::LegacySuite, transcript::Transcript};

pub(crate) const KEY_BYTES: usize = 32;
pub(crate) const ID_BYTES: usize = 32;
pub(crate) const TAG_BYTES: usize = 16;
pub(crate) const IV_BYTES: usize = 12;

/// The suites of format version 2 use AES-256-GCM, HKDF with SHA-512, and key commitment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suite {
    /// 0578: signed with ECDSA on P-384, so that who can decrypt cannot forge.
    Signed,
    /// 0478: whoever can decrypt can write messages as well.
    Unsigned,
    Legacy(LegacySuite),
}

impl Suite {
    pub(crate) const fn bytes(self) -> [u8; 2] {
        match self {
            Self::Signed => [0x05, 0x78],
            Self::Unsigned => [0x04, 0x78],
            Self::Legacy(suite) => suite.id,
        }
    }

    pub(crate) const fn is_committing(self) -> bool {
        !matches!(self, Self::Legacy(_))
    }

    /// Returns `None` if messages are not signed.
    pub(crate) const fn curve(self) -> Option<Curve> {
        match self {
            Self::Signed => Some(Curve::P384),
            Self::Unsigned => None,
            Self::Legacy(suite) => suite.curve,
        }
    }

    pub(crate) fn of(bytes: [u8; 2]) -> Result<Self, MessageError> {
        let known = [Self::Signed, Self::Unsigned].into_iter();
        let mut same = known.filter(|suite| suite.bytes() == bytes);
        same.next()
            .ok_or(MessageError::Unknown("an unknown algorithm suite"))
    }
}

/// What seals one message.
pub(crate) struct MessageKey {
    key: LessSafeKey,
    id: Vec<u8>,
}

/// The parts of a body, by what their authenticated data says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    Frame,
    FinalFrame,
    /// The whole body of a non-framed message.
    SingleBlock,
}

impl MessageKey {
    /// The key for a message, and the bytes by which its header commits to the data key.
    pub(crate) fn derive(
        data_key: &[u8],
        suite: Suite,
        id: &[u8],
    ) -> Result<(Self, Vec<u8>), MessageError> {
        match suite {
            Suite::Legacy(suite) if data_key.len() == suite.key_bytes => {
                Ok((Self::new(&suite.derive(data_key, id)?, id)?, Vec::new()))
            }
            Suite::Signed | Suite::Unsigned if data_key.len() == KEY_BYTES => {
                let hkdf = Hkdf::<Sha512>::new(Some(id), data_key);
                let mut key = Zeroizing::new([0; KEY_BYTES]);
                let mut commitment = vec![0; KEY_BYTES];
                hkdf.expand_multi_info(&[&suite.bytes(), b"DERIVEKEY"], &mut *key)
                    .and_then(|()| hkdf.expand(b"COMMITKEY", &mut commitment))
                    .map_err(|_| MessageError::Malformed("key derivation failed"))?;
                Ok((Self::new(&*key, id)?, commitment))
            }
            _ => Err(MessageError::OtherKey),
        }
    }

    fn new(key: &[u8], id: &[u8]) -> Result<Self, MessageError> {
        let algorithm = match key.len() {
            16 => &AES_128_GCM,
            24 => &AES_192_GCM,
            _ => &AES_256_GCM,
        };
        let key = UnboundKey::new(algorithm, key).map_err(|_| MessageError::OtherKey)?;
        Ok(Self {
            key: LessSafeKey::new(key),
            id: id.to_vec(),
        })
    }

    /// As [`Self::derive`], for a message whose header has this commitment.
    pub(crate) fn committed(
        data_key: &[u8],
        suite: Suite,
        id: &[u8],
        commitment: &[u8],
    ) -> Result<Self, MessageError> {
        let (key, own) = Self::derive(data_key, suite, id)?;
        match bool::from(own.ct_eq(commitment)) {
            true => Ok(key),
            false => Err(MessageError::OtherKey),
        }
    }

    pub(crate) fn header_tag(&self, header: &[u8]) -> Result<[u8; TAG_BYTES], MessageError> {
        self.seal(0, header, &mut [])
    }

    pub(crate) fn check_header(
        &self,
        header: &[u8],
        iv: [u8; IV_BYTES],
        mut tag: [u8; TAG_BYTES],
    ) -> Result<(), MessageError> {
        let nonce = Nonce::assume_unique_for_key(iv);
        let result = self.key.open_in_place(nonce, Aad::from(header), &mut tag);
        result
            .map(drop)
            .map_err(|_| MessageError::Changed("its header failed authentication"))
    }

    pub(crate) fn seal_frame(
        &self,
        part: Part,
        number: u32,
        data: &mut [u8],
    ) -> Result<[u8; TAG_BYTES], MessageError> {
        let about = self.about(part, number, data.len());
        self.seal(number, &about, data)
    }

    /// Opens in place; `sealed` is the data and its tag.
    pub(crate) fn open_frame<'a>(
        &self,
        part: Part,
        number: u32,
        iv: [u8; IV_BYTES],
        sealed: &'a mut [u8],
    ) -> Result<&'a [u8], MessageError> {
        let length = sealed.len().saturating_sub(TAG_BYTES);
        let about = Aad::from(self.about(part, number, length));
        let opened = self
            .key
            .open_in_place(Nonce::assume_unique_for_key(iv), about, sealed);
        opened
            .map(|data| &*data)
            .map_err(|_| MessageError::Changed("its content failed authentication"))
    }

    fn seal(
        &self,
        number: u32,
        about: &[u8],
        data: &mut [u8],
    ) -> Result<[u8; TAG_BYTES], MessageError> {
        let tag = self
            .key
            .seal_in_place_separate_tag(nonce(number), Aad::from(about), data)
            .map_err(|_| MessageError::TooLong)?;
        let tag = tag.as_ref().first_chunk().copied();
        tag.ok_or(MessageError::Malformed(
            "the authentication tag is too short",
        ))
    }

    /// What is authenticated beside a frame: its message, its kind, its place and its length.
    fn about(&self, part: Part, number: u32, length: usize) -> Vec<u8> {
        let kind: &[u8] = match part {
            Part::Frame => b"AWSKMSEncryptionClient Frame",
            Part::FinalFrame => b"AWSKMSEncryptionClient Final Frame",
            Part::SingleBlock => b"AWSKMSEncryptionClient Single Block",
        };
        let mut about = Vec::with_capacity(96);
        about.extend(&self.id);
        about.extend(kind);
        about.extend(number.to_be_bytes());
        about.extend((length as u64).to_be_bytes());
        about
    }
}

/// Every message has a key of its own, so that counting is enough; the header has number zero.
pub(crate) fn iv(number: u32) -> [u8; IV_BYTES] {
    let mut iv = [0; IV_BYTES];
    let numbers = iv.iter_mut().skip(IV_BYTES - 4);
    numbers
        .zip(number.to_be_bytes())
        .for_each(|(to, from)| *to = from);
    iv
}

fn nonce(number: u32) -> Nonce {
    Nonce::assume_unique_for_key(iv(number))
}

/// The curve of a message's ECDSA signature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Curve {
    P256,
    P384,
}

impl Curve {
    /// Starts the hash that a signature covers: every byte of a message before it.
    pub(crate) fn transcript(self) -> io::Result<Transcript> {
        Transcript::start(Context::new(match self {
            Self::P256 => &SHA256,
            Self::P384 => &SHA384,
        }))
    }

    pub(crate) fn algorithm(self) -> &'static EcdsaVerificationAlgorithm {
        match self {
            Self::P256 => &ECDSA_P256_SHA256_ASN1,
            Self::P384 => &ECDSA_P384_SHA384_ASN1,
        }
    }
}
