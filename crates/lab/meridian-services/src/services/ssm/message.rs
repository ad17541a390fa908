//! The value of an advanced SecureString: an AWS Encryption SDK message with one data key and one
//! frame, in the suite `AES_256_GCM_HKDF_SHA512_COMMIT_KEY`.

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey},
    hkdf::{HKDF_SHA512, Salt},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use kms_os::system::OsEntropy;
use kms_types::Entropy;

use crate::kms::DataKey;

const VERSION_AND_SUITE: &[u8] = b"\x02\x04\x78";
/// Framed content, and a frame length of 16 KiB, which exceeds every value.
const FRAMING: &[u8] = b"\x02\0\0\x40\0";
/// The mark of the final frame, and the sequence number 1.
const FINAL_FRAME: &[u8] = b"\xff\xff\xff\xff\0\0\0\x01";
const FRAME_IV: [u8; 12] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
const ONE_ENTRY: &[u8] = b"\0\x01";
const KEY_BYTES: usize = 32;
const TAG_BYTES: usize = 16;

pub(super) struct Message<'a> {
    id: &'a [u8],
    pub(super) encrypted_data_key: &'a [u8],
    /// Includes the tag.
    ciphertext: &'a [u8],
}

/// The encryption context of `data_key` must have one pair.
pub(super) fn encrypt(data_key: &DataKey, plaintext_key: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let id: [u8; 32] = (&mut OsEntropy as &mut dyn Entropy).array();
    let (name, arn) = data_key.encryption_context.as_object()?.iter().next()?;
    let pairs = [
        ONE_ENTRY,
        &field(name.as_bytes())?,
        &field(arn.as_str()?.as_bytes())?,
    ]
    .concat();
    let header = [
        VERSION_AND_SUITE,
        &id,
        &field(&pairs)?,
        ONE_ENTRY,
        &field(b"aws-kms")?,
        &field(data_key.key_arn.as_bytes())?,
        &field(&STANDARD.decode(&data_key.ciphertext).ok()?)?,
        FRAMING,
        &derive(plaintext_key, &id, b"COMMITKEY")?,
    ]
    .concat();
    let cipher = cipher(plaintext_key, &id)?;
    let mut header_tag = Vec::new();
    let mut ciphertext = value.to_vec();
    cipher
        .seal_in_place_append_tag(
            Nonce::from(&[0_u8; 12]),
            Aad::from(&header),
            &mut header_tag,
        )
        .ok()?;
    cipher
        .seal_in_place_append_tag(
            Nonce::from(&FRAME_IV),
            frame_aad(&id, value.len()),
            &mut ciphertext,
        )
        .ok()?;
    let length = u32::try_from(value.len()).ok()?.to_be_bytes();
    Some(
        [
            &*header,
            &header_tag,
            FINAL_FRAME,
            &FRAME_IV,
            &length,
            &ciphertext,
        ]
        .concat(),
    )
}

impl<'a> Message<'a> {
    /// Parses the output of [`encrypt`].
    pub(super) fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (id, rest) = bytes
            .strip_prefix(VERSION_AND_SUITE)?
            .split_at_checked(32)?;
        let (_pairs, rest) = split_field(rest)?;
        let (_provider, rest) = split_field(rest.strip_prefix(ONE_ENTRY)?)?;
        let (_key_arn, rest) = split_field(rest)?;
        let (encrypted_data_key, rest) = split_field(rest)?;
        let frame = rest.strip_prefix(FRAMING)?.get(KEY_BYTES + TAG_BYTES..)?;
        let ciphertext = frame
            .strip_prefix(FINAL_FRAME)?
            .get(FRAME_IV.len() + size_of::<u32>()..)?;
        Some(Self {
            id,
            encrypted_data_key,
            ciphertext,
        })
    }

    pub(super) fn decrypt(&self, plaintext_key: &[u8]) -> Option<Vec<u8>> {
        let aad = frame_aad(self.id, self.ciphertext.len().checked_sub(TAG_BYTES)?);
        let mut buffer = self.ciphertext.to_vec();
        Some(
            cipher(plaintext_key, self.id)?
                .open_in_place(Nonce::from(&FRAME_IV), aad, &mut buffer)
                .ok()?
                .to_vec(),
        )
    }
}

fn cipher(data_key: &[u8], id: &[u8]) -> Option<LessSafeKey> {
    let key = derive(data_key, id, b"\x04\x78DERIVEKEY")?;
    UnboundKey::new(&AES_256_GCM, &key)
        .ok()
        .map(LessSafeKey::new)
}

fn derive(data_key: &[u8], id: &[u8], label: &[u8]) -> Option<[u8; KEY_BYTES]> {
    let mut key = [0; KEY_BYTES];
    Salt::new(HKDF_SHA512, id)
        .extract(data_key)
        .expand(&[label], &AES_256_GCM)
        .ok()?
        .fill(&mut key)
        .ok()?;
    Some(key)
}

fn frame_aad(id: &[u8], length: usize) -> Aad<Vec<u8>> {
    Aad::from(
        [
            id,
            b"AWSKMSEncryptionClient Final Frame",
            &1_u32.to_be_bytes(),
            &(length as u64).to_be_bytes(),
        ]
        .concat(),
    )
}

/// Prefixes `bytes` with their length.
fn field(bytes: &[u8]) -> Option<Vec<u8>> {
    Some([&u16::try_from(bytes.len()).ok()?.to_be_bytes(), bytes].concat())
}

fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(u16::from_be_bytes(*length).into())
}
