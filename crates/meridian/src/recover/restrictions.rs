//! The flags by which `recover` and `restore` keep or waive a lost Region's restrictions.

use clap::{ArgGroup, Args};
use kms_crypto::ShareCount;
use kms_os::error::io_error;
use kms_recovery::{request::RecoveryRequest, restrictions::Restriction, seal::NewSeal};
use std::path::PathBuf;

use crate::{
    failure::Failure,
    opener::{read_passphrase, read_tokens, share_count},
};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("seal").multiple(true).args(["new_passphrase_file", "new_shares", "new_tokens"]))]
pub(crate) struct RestrictionArgs {
    /// Seal the new root key with the passphrase in this file.
    #[arg(long, value_name = "FILE")]
    new_passphrase_file: Option<PathBuf>,
    /// Seal the new root key with shares, such as any 3 of 5.
    #[arg(long, value_name = "M/N", value_parser = share_count)]
    new_shares: Option<ShareCount>,
    /// Seal the new root key with the [[root_key.token]] entries of this file.
    #[arg(long, value_name = "FILE")]
    new_tokens: Option<PathBuf>,
    /// Accept that a node's disk opens every key, although the old root key was sealed.
    #[arg(long, conflicts_with = "seal")]
    unsealed: bool,
    /// Accept that the Region loses this restriction: api_tls.client_ca, api_tls.client_names or
    /// listen. May be repeated.
    #[arg(long, value_name = "SETTING")]
    waive: Vec<Restriction>,
}

impl RestrictionArgs {
    pub(crate) fn add_to(&self, request: RecoveryRequest) -> RecoveryRequest {
        let unsealed = self.unsealed.then_some(Restriction::Seal);
        RecoveryRequest {
            seals: self.seals(),
            waived: self.waive.iter().copied().chain(unsealed).collect(),
            ..request
        }
    }

    pub(crate) fn seals(&self) -> bool {
        self.new_passphrase_file.is_some() || self.new_shares.is_some() || self.new_tokens.is_some()
    }

    pub(crate) fn seal(&self) -> Result<Option<NewSeal>, Failure> {
        let passphrase = self.new_passphrase_file.as_deref().map(read_passphrase);
        let tokens = self.new_tokens.as_deref().map(|path| {
            // The paths in it go into the configurations of other directories.
            read_tokens(&std::path::absolute(path).map_err(io_error("find", path))?)
        });
        let seal = NewSeal {
            passphrase: passphrase.transpose()?,
            shares: self.new_shares,
            tokens: tokens.transpose()?.unwrap_or_default(),
        };
        Ok(self.seals().then_some(seal))
    }
}
