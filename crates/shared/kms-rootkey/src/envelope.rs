//! Protects any secret with a passphrase or shares, in the same way as a root key file.

use kms_crypto::{RootKey, SealingKey};
use kms_types::Entropy;
use zeroize::Zeroizing;

use crate::{
    Opener, Recipients, RootKeyError, RootKeys, WrittenShare, passphrase, sealed_format::SealedKeys,
};

const CONTENT: &str = "content ";

/// Returns the sealed text and the shares, or `None` if the recipients are not usable.
pub fn seal(
    secret: &[u8],
    recipients: &Recipients,
    entropy: &mut dyn Entropy,
) -> Result<Option<(String, Vec<WrittenShare>)>, RootKeyError> {
    let typed = recipients.passphrase.as_ref();
    let recipients = Recipients {
        passphrase: typed.map(|it| passphrase::for_sealing(it)).transpose()?,
        ..recipients.clone()
    };
    // The format requires a key. This one protects nothing.
    let filler = RootKeys::one(RootKey::generate(entropy));
    let sealed = SealedKeys::seal(&filler, &recipients, entropy);
    Ok(sealed.and_then(|(sealed, under, shares)| {
        let under = SealingKey::from_secret(under.as_slice())?;
        let content = hex::encode(under.seal(CONTENT, secret, entropy).ok()?);
        Some((format!("{}{CONTENT}{content}\n", sealed.encode()), shares))
    }))
}

/// Returns `None` if the text is damaged, or `opener` is not one of its recipients.
pub fn open(text: &str, opener: &Opener) -> Option<Zeroizing<Vec<u8>>> {
    let (header, content) = text.split_once(CONTENT)?;
    let under = SealedKeys::decode(header)?.open_by(opener)?;
    under.open(CONTENT, &hex::decode(content.trim()).ok()?)
}
