//! A root key file that PKCS#11 tokens open (docs/adr/0038): sealing it for them, and opening it,
//! by an operator's command. A running node does the latter in `root_tokens/watch.rs`.

mod watch;

pub(crate) use watch::RootTokens;

use kms_engine::entropy::OsEntropy;
use kms_pkcs11::{Operation, Token, TokenError};
use kms_rootkey::{FileProvider, Opener, RootKeyError, TokenSecret};
use kms_types::Entropy;
use zeroize::Zeroizing;

use crate::config::RootTokenConfig;

/// Makes a new key in the token, and a secret under it: one recipient of a sealed file. Earlier
/// keys stay there, for the files that were sealed before.
pub async fn new_recipient(
    config: &RootTokenConfig,
) -> Result<(Zeroizing<Vec<u8>>, TokenSecret), RootKeyError> {
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let key = format!("meridian-root-{}", hex::encode(entropy.array::<8>()));
    let bytes = Zeroizing::new(entropy.array());
    let made = async {
        let token = logged_in(config).await?;
        let secret = TokenSecret {
            token: config.label.clone(),
            sealed: token.protect_secret(&key, &bytes).await?.bytes,
            key,
        };
        Ok((bytes.to_vec().into(), secret))
    };
    made.await
        .map_err(|error| RootKeyError::Tokens(failure(config, &error)))
}

/// The file, opened by the first of the tokens that can. No PIN is sent twice. Blocks its thread,
/// which is one of a runtime with several.
pub fn open(file: &FileProvider, tokens: &[RootTokenConfig]) -> Result<FileProvider, RootKeyError> {
    let mut said = vec![format!("no token can unlock `{}`", file.path().display())];
    for config in tokens {
        let opened = async {
            let secret = secret_for(file, config)?;
            logged_in(config).await?.run(opening(&secret)?).await
        };
        match tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(opened)) {
            Ok(secret) => return file.opened_by(&Opener::Token(secret)),
            Err(error) => said.push(failure(config, &error)),
        }
    }
    Err(RootKeyError::Tokens(said.join("; ")))
}

/// Loads the token's module and logs in.
pub async fn logged_in(config: &RootTokenConfig) -> Result<Token, TokenError> {
    let pins = config.pins().map_err(TokenError::Module)?;
    let token = Token::attach(&config.address()).await?;
    // `login` does not use a token's last try, so the second PIN cannot lock it.
    for pin in pins {
        match token.login(&pin).await {
            Err(TokenError::WrongPin) => {}
            outcome => return outcome.map(|()| token),
        }
    }
    Err(TokenError::WrongPin)
}

fn secret_for(file: &FileProvider, config: &RootTokenConfig) -> Result<TokenSecret, TokenError> {
    let secrets = file
        .tokens()
        .map_err(|error| TokenError::Module(error.to_string()))?;
    let found = secrets
        .into_iter()
        .find(|secret| secret.token == config.label);
    let none = "the file is not sealed with this token: run `meridian root-key seal --new-tokens`";
    found.ok_or_else(|| TokenError::Module(none.into()))
}

fn opening(secret: &TokenSecret) -> Result<Operation, TokenError> {
    Operation::recover_secret(&secret.key, &secret.sealed)
}

fn failure(config: &RootTokenConfig, error: &TokenError) -> String {
    format!("token `{}`: {error}", config.label)
}
