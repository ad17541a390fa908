//! The signature of a backup, from feature level 7 (docs/adr/0035-backups.md).
//!
//! ```text
//! encrypted content = length (u16) ‖ certificates and signature ‖ state or changes
//! ```
//!
//! The signature covers the header and the plaintext. Anyone can encrypt a file for a backup key,
//! so decrypting one proves nothing about its writer.

use kms_backup::{About, BackupError, BackupId};
use kms_crypto::{Hashing, KeyPin};
use kms_pki::{TlsIdentity, TlsPeer, signature::CertifiedSignature};
use kms_state::{decode, encode};
use std::io::{self, Read, Write};

const CONTEXT: &[u8] = b"meridian/v1/backup-signature\0";

/// What is known about the writer of a state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authenticity {
    /// It was read from a node or its disk.
    Direct,
    /// It was read from backups that no single node has signed.
    Unsigned,
    /// One node has signed all files from which it was read.
    Signed {
        /// The key of that node.
        node: KeyPin,
        /// The trusted authority that certifies the node, in PEM, if there is one.
        authority: Option<String>,
    },
}

impl Authenticity {
    /// Returns the key that has signed.
    pub fn signer(&self) -> Option<KeyPin> {
        match self {
            Self::Signed { node, .. } => Some(*node),
            Self::Direct | Self::Unsigned => None,
        }
    }

    /// Returns `true` if it is signed, and no trusted authority certifies the signer.
    pub fn has_unknown_authority(&self) -> bool {
        matches!(
            self,
            Self::Signed {
                authority: None,
                ..
            }
        )
    }

    /// Returns its name in JSON.
    pub fn as_str(&self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Unsigned => "unsigned",
            Self::Signed {
                authority: None, ..
            } => "unknown authority",
            Self::Signed { .. } => "signed",
        }
    }

    /// Says why anyone could have written the state, if that is so.
    pub fn weakness(&self) -> Option<&'static str> {
        match self {
            Self::Unsigned => Some("is unsigned"),
            Self::Signed {
                authority: None, ..
            } => Some("is signed under an unknown authority"),
            Self::Direct | Self::Signed { .. } => None,
        }
    }
}

/// Writes the signature for what `content` will write after it.
pub fn write(
    signer: &TlsIdentity,
    id: BackupId,
    content: impl Fn(&mut dyn Write) -> io::Result<()>,
    out: &mut dyn Write,
) -> Result<(), BackupError> {
    let mut hashing = Hashing::new(io::sink());
    content(&mut hashing)?;
    let signature = CertifiedSignature::new(signer, &message(id, hashing.finish().1));
    let signature = encode(&signature.ok_or(BackupError::CannotSign)?);
    let length = u16::try_from(signature.len()).map_err(|_| BackupError::CannotSign)?;
    out.write_all(&length.to_le_bytes())?;
    Ok(out.write_all(&signature)?)
}

/// Reads decrypted content with `read`, and checks the signature if the header names a signer.
pub fn read<T, E: From<BackupError>>(
    input: &mut dyn Read,
    (id, about): (BackupId, &About),
    authorities_pem: &str,
    read: impl FnOnce(&mut dyn Read) -> Result<T, E>,
) -> Result<(T, Authenticity), E> {
    let Some(node) = about.provenance().signer else {
        return Ok((read(input)?, Authenticity::Unsigned));
    };
    let signature = read_signature(input)?;
    let mut hashing = Hashing::new(input);
    let content = read(&mut hashing)?;
    match signature.signer(&message(id, hashing.finish().1)) {
        Some((TlsPeer::Node { region, .. }, key)) if region == about.region && key == node => {}
        _ => return Err(BackupError::BadSignature.into()),
    }
    let mut authorities = authorities_pem.split_inclusive("-----END CERTIFICATE-----");
    let authority = authorities.find(|it| signature.is_certified_by(it));
    let authority = authority.map(str::to_owned);
    Ok((content, Authenticity::Signed { node, authority }))
}

fn read_signature(input: &mut dyn Read) -> Result<CertifiedSignature, BackupError> {
    let mut length = [0; 2];
    input.read_exact(&mut length)?;
    let mut bytes = vec![0; u16::from_le_bytes(length).into()];
    input.read_exact(&mut bytes)?;
    decode(&bytes).map_err(|_| BackupError::BadSignature)
}

fn message(header: BackupId, content: [u8; 32]) -> Vec<u8> {
    [CONTEXT, &encode(&header), &content].concat()
}
