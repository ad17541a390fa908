//! The seal of a recovered Region's root key.

use kms_crypto::ShareCount;
use kms_node::{config::RootTokenConfig, keys::root_tokens};
use kms_os::{
    file::{secret_dir, write_private},
    system::OsEntropy,
};
use kms_rootkey::{FileProvider, Recipients, RootKeyProvider, RootKeys, WrittenShare};
use std::path::Path;
use zeroize::Zeroizing;

use crate::error::RecoveryError;

/// What will unlock a root key. At least one of these is set.
pub struct NewSeal {
    /// A passphrase.
    pub passphrase: Option<Zeroizing<String>>,
    /// Shares, which each Region gets a set of.
    pub shares: Option<ShareCount>,
    /// PKCS#11 tokens, with absolute paths.
    pub tokens: Vec<RootTokenConfig>,
}

impl NewSeal {
    /// Seals the unsealed file at `path`, or creates it sealed. Returns its keys.
    pub(crate) async fn apply(
        &self,
        path: &Path,
        shares_dir: &Path,
    ) -> Result<RootKeys, RecoveryError> {
        let mut recipients = Recipients {
            passphrase: self.passphrase.clone(),
            shares: self.shares,
            tokens: Vec::new(),
        };
        for token in &self.tokens {
            recipients
                .tokens
                .push(root_tokens::new_recipient(token).await?);
        }
        let keep = |shares: &[WrittenShare]| {
            for (number, share) in (1..=u8::MAX).zip(shares) {
                secret_dir(shares_dir)?;
                write_private(
                    &shares_dir.join(format!("{number}.share")),
                    share.to_text().as_bytes(),
                )?;
            }
            Ok(())
        };
        let file = FileProvider::new(path);
        if !path.exists() {
            return file.create_sealed(&recipients, &mut OsEntropy, keep);
        }
        let keys = file.root_keys()?;
        file.seal(&recipients, &mut OsEntropy, keep).map(|()| keys)
    }
}
