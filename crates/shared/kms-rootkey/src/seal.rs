//! A new seal, as an operator makes it for a file or for nodes.

use kms_crypto::SealingKey;
use kms_types::Entropy;
use serde::{Deserialize, Serialize};
use std::{path::Path, sync::Arc};
use zeroize::Zeroizing;

use crate::{
    Opener, Recipients, RootKeyError, RootKeys, WrittenShare, passphrase, sealed_format::SealedKeys,
};

/// So many fit into a file that is read again.
const MOST_TOKENS: usize = 16;

/// Lets its holder seal keys for the recipients, without their passphrase, shares or PINs.
#[derive(Clone, Serialize, Deserialize)]
pub struct Seal {
    /// A sealed file.
    pub(crate) text: String,
    /// The key that each recipient's line encrypts.
    secret: Zeroizing<[u8; 32]>,
}

impl Seal {
    /// Seals `keys`, and checks that each recipient opens them. Errors name `path`.
    pub fn new(
        keys: &RootKeys,
        recipients: &Recipients,
        path: &Path,
        entropy: &mut dyn Entropy,
    ) -> Result<(Self, Vec<WrittenShare>), RootKeyError> {
        let path = || path.to_owned();
        let none = || RootKeyError::NoRecipient { path: path() };
        let is_for_people = recipients.passphrase.is_some() || recipients.shares.is_some();
        match recipients.tokens.len() {
            0 if !is_for_people => return Err(none()),
            // A key that cannot be copied is lost with its token, and the Region with it.
            1 if !is_for_people => return Err(RootKeyError::OneToken),
            count if count > MOST_TOKENS => return Err(none()),
            _ => {}
        }
        let passphrase = recipients.passphrase.as_ref();
        let recipients = Recipients {
            passphrase: passphrase
                .map(|it| passphrase::for_sealing(it))
                .transpose()?,
            ..recipients.clone()
        };
        let sealed = SealedKeys::seal(keys, &recipients, entropy);
        let (sealed, secret, shares) = sealed.ok_or_else(none)?;
        let text = sealed.encode();
        let opens = |opener| {
            let sealed = SealedKeys::decode(&text)?;
            sealed.open(&sealed.open_by(&opener)?)
        };
        let mut openers = (recipients.tokens.into_iter())
            .map(|(secret, _)| Opener::Token(secret))
            .chain(recipients.passphrase.map(Opener::Passphrase))
            .chain(recipients.shares.map(|_| Opener::Shares(shares.clone())));
        match openers.all(|opener| opens(opener).as_ref() == Some(keys)) {
            true => Ok((Self { text, secret }, shares)),
            false => Err(RootKeyError::Unverified { path: path() }),
        }
    }

    /// Returns the labels of the tokens among its recipients.
    pub fn tokens(&self) -> Vec<String> {
        let tokens = SealedKeys::decode(&self.text).map(SealedKeys::tokens);
        tokens.into_iter().flatten().map(|it| it.token).collect()
    }

    pub(crate) fn parse(&self) -> Option<(SealedKeys, Arc<SealingKey>)> {
        let sealed = SealedKeys::decode(&self.text)?;
        let under = SealingKey::from_secret(self.secret.as_slice())?;
        sealed.open(&under).map(|_| (sealed, Arc::new(under)))
    }
}
