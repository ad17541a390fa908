//! What opens a sealed root key file: a passphrase from a file or typed at a terminal, shares, or a
//! PKCS#11 token.

use clap::Args;
use kms_crypto::ShareCount;
use kms_node::{
    config::{RootKeyConfig, RootTokenConfig},
    keys::root_tokens,
};
use kms_os::{error::cannot_create, file::read_secret_verbatim};
use kms_procedures::{KeyError, ProcedureError, root_key::read_shares};
use kms_recovery::toml_file;
use kms_rootkey::{FileProvider, Opener, RootKeyError};
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcsetattr};
use serde::Deserialize;
use std::{
    io::{self, BufRead, IsTerminal},
    path::PathBuf,
};
use zeroize::Zeroizing;

use crate::failure::Failure;

/// How to open a root key file that is sealed.
#[derive(Debug, Clone, Default, Args)]
pub struct OpenerArgs {
    /// A file with the passphrase of a sealed root key [default: prompt for it].
    #[arg(long, value_name = "FILE", conflicts_with = "shares")]
    passphrase_file: Option<PathBuf>,
    /// A file with a share of the root key; repeat it for as many as are needed.
    #[arg(long = "share", value_name = "FILE")]
    shares: Vec<PathBuf>,
    /// A node's configuration, or any file with [[root_key.token]] entries, whose tokens unlock the
    /// root key.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["shares", "passphrase_file"])]
    tokens: Option<PathBuf>,
}

impl OpenerArgs {
    /// The file, open if that takes anything.
    pub fn open(&self, file: FileProvider) -> Result<FileProvider, Failure> {
        match &self.tokens {
            _ if !file.is_sealed()? => Ok(file),
            Some(path) => Ok(root_tokens::open(&file, &read_tokens(path)?)?),
            None => Ok(file.opened_by(&self.opener()?)?),
        }
    }

    /// The passphrase or the shares.
    pub fn opener(&self) -> Result<Opener, Failure> {
        if self.tokens.is_some() {
            return Err(Failure::TokensOfNodes);
        }
        let passphrase = self.passphrase_file.as_deref();
        Ok(read_opener(passphrase, &self.shares, "the root key")?)
    }

    /// Opens a node's root key with these flags, or else as its configuration says.
    pub(crate) fn open_configured(&self, config: &RootKeyConfig) -> Result<FileProvider, Failure> {
        let file = FileProvider::new(&config.file);
        let has_flag =
            self.passphrase_file.is_some() || !self.shares.is_empty() || self.tokens.is_some();
        match &config.passphrase_file {
            _ if has_flag || !file.is_sealed()? => self.open(file),
            Some(path) => Ok(file.opened_by(&Opener::Passphrase(read_passphrase(path)?))?),
            None if !config.tokens.is_empty() => Ok(root_tokens::open(&file, &config.tokens)?),
            None => self.open(file),
        }
    }
}

/// Reads the shares, or else the passphrase of `what`.
pub(crate) fn read_opener(
    passphrase_file: Option<&std::path::Path>,
    shares: &[PathBuf],
    what: &str,
) -> Result<Opener, ProcedureError> {
    if shares.is_empty() {
        return Ok(Opener::Passphrase(match passphrase_file {
            Some(path) => read_passphrase(path)?,
            None => ask(&format!("Passphrase of {what}: "))?,
        }));
    }
    read_shares(shares)
}

/// The [[root_key.token]] entries of a file, whatever else it has.
pub fn read_tokens(path: &std::path::Path) -> Result<Vec<RootTokenConfig>, Failure> {
    #[derive(Deserialize)]
    struct File {
        root_key: RootKey,
    }
    #[derive(Deserialize)]
    struct RootKey {
        token: Vec<RootTokenConfig>,
    }
    let file: File = toml_file::read(path).map_err(RootKeyError::Tokens)?;
    let mut tokens = file.root_key.token;
    // The same token twice would pass for two.
    tokens.sort_by(|a, b| a.label.cmp(&b.label));
    tokens.dedup_by(|a, b| a.label == b.label);
    toml_file::resolve(path, tokens.iter_mut().flat_map(RootTokenConfig::paths));
    Ok(tokens)
}

/// The one line of a file, verbatim: `kms-rootkey` normalizes passphrases.
pub fn read_passphrase(path: &std::path::Path) -> Result<Zeroizing<String>, ProcedureError> {
    let text = read_secret_verbatim(path)?;
    Ok(Zeroizing::new(text.trim_end_matches('\n').to_owned()))
}

/// Asks at the terminal, without showing what is typed.
pub fn ask(question: &str) -> Result<Zeroizing<String>, ProcedureError> {
    let input = io::stdin();
    if !input.is_terminal() {
        return Err(KeyError::NoPassphrase.into());
    }
    let shown = tcgetattr(&input).map_err(failed)?;
    let mut hidden = shown.clone();
    hidden.local_modes.remove(LocalModes::ECHO);
    tcsetattr(&input, OptionalActions::Flush, &hidden).map_err(failed)?;
    kms_os::say::prompt(question);
    let mut typed = Zeroizing::new(String::with_capacity(1_024));
    let read = input.lock().read_line(&mut typed);
    let restored = tcsetattr(&input, OptionalActions::Flush, &shown);
    kms_os::say_err!();
    read.map_err(failed)?;
    restored.map_err(failed)?;
    Ok(Zeroizing::new(typed.trim_end_matches('\n').to_owned()))
}

fn failed<E: Into<Box<dyn std::error::Error + Send + Sync>>>(error: E) -> ProcedureError {
    cannot_create("a terminal prompt")(error).into()
}

pub(crate) fn share_count(text: &str) -> Result<ShareCount, String> {
    let count = text.split_once('/').and_then(|(needed, made)| {
        Some(ShareCount {
            needed: needed.parse().ok()?,
            made: made.parse().ok()?,
        })
    });
    // With one share for each person, one alone would be a passphrase.
    let makes_sense = |count: &ShareCount| (2..=count.made).contains(&count.needed);
    let count = count.filter(makes_sense);
    count.ok_or_else(|| "write for instance 3/5: any 3 of 5 shares unlock it".to_owned())
}
