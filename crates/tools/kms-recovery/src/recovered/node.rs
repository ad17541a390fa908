//! The keys and the invitation of a node that is restored with its own configuration.

use kms_crypto::SigningKey;
use kms_node::{
    config::{NodeConfig, invitation::Invitation},
    keys::{root_key_files::RootKeyFiles, root_tokens, seed_files::read_signing_keys},
};
use kms_os::system::OsEntropy;
use kms_raft::Applied;
use kms_rootkey::{FileProvider, RootKeyError, RootKeyProvider, RootKeys};
use kms_state::{RegionRole, RestoredPlace, State, Voter};
use kms_types::Entropy;
use std::{path::PathBuf, sync::Arc};
use zeroize::Zeroizing;

use super::{RestoreError, UnfinishedRestore, io_error, open_domain_keys, write_data_dir};

/// The first node of a restored Region.
#[derive(Debug)]
pub struct RestoredNode<'a> {
    /// The keys under which its state must be.
    pub root_keys: RootKeys,
    /// The new incarnation.
    pub voter: Voter,
    invitation: Option<Invitation>,
    config: &'a NodeConfig,
    target: UnfinishedRestore,
}

impl<'a> RestoredNode<'a> {
    /// Reads the files that the configuration names, and creates the keys that were lost.
    pub fn open(
        mut target: UnfinishedRestore,
        config: &'a NodeConfig,
        unsealed: Option<RootKeys>,
    ) -> Result<Self, RestoreError> {
        let root_keys =
            unsealed.map_or_else(|| root_keys(config, &mut OsEntropy, &mut target), Ok)?;
        let verifying_key = signing_key(config, &mut OsEntropy, &mut target)?.verifying();
        let invitation = config
            .invitation
            .as_deref()
            .map(Invitation::read)
            .transpose()?;
        if let Some(invitation) = &invitation {
            invitation.check(config, Some(verifying_key))?;
        }
        let voter = Voter {
            incarnation: config.incarnation,
            verifying_key,
            role: RegionRole::Data,
        };
        Ok(Self {
            root_keys,
            voter,
            invitation,
            config,
            target,
        })
    }

    /// Returns the Region's place, and adds the stops and revocations of any invitation to `state`.
    pub fn place(&self, state: &mut State) -> RestoredPlace {
        let Some(invitation) = &self.invitation else {
            return RestoredPlace::Alone;
        };
        state.apply_deployment_orders(&[], &invitation.revoked());
        let orders = Vec::from_iter(invitation.stop_orders.iter().map(|it| it.0.clone()));
        *state = state.with_stop_orders(&orders);
        RestoredPlace::Among(Box::new(invitation.directory.clone()))
    }

    /// Writes the data directory, with this node as the only member. Returns the created key files.
    pub fn write(self, state: State, index: u64) -> Result<Vec<PathBuf>, RestoreError> {
        let config = self.config;
        let root_key = config.root_key.as_ref().ok_or(RestoreError::Witness)?;
        open_domain_keys(&state, &self.root_keys, &root_key.file)?;
        let own = config
            .initial_members()
            .remove(&config.node)
            .ok_or(RestoreError::NotAMember)?;
        write_data_dir(
            self.target,
            config,
            &Applied::alone(config.node, own, index, state),
        )
    }
}

/// The Region's root key. One that was lost with the Region is made anew: nothing lies under it.
fn root_keys(
    config: &NodeConfig,
    entropy: &mut dyn Entropy,
    target: &mut UnfinishedRestore,
) -> Result<RootKeys, RestoreError> {
    let file = config.root_key.as_ref().ok_or(RestoreError::Witness)?;
    target.create_key_if_missing(&file.file, || {
        FileProvider::create(&file.file, entropy)?;
        Ok(())
    })?;
    let files = RootKeyFiles::open(config)?.ok_or(RestoreError::Witness)?;
    let opened = files.leading();
    let keys = match opened.root_keys() {
        Err(RootKeyError::Sealed { .. }) if !file.tokens.is_empty() => {
            root_tokens::open(opened, &file.tokens)?.root_keys()
        }
        keys => keys,
    };
    Ok(keys?)
}

/// The same for the key that the Region signs with. Others who have invited it know that already.
fn signing_key(
    config: &NodeConfig,
    entropy: &mut dyn Entropy,
    target: &mut UnfinishedRestore,
) -> Result<Arc<SigningKey>, RestoreError> {
    let path = &config.signing_key;
    if config.invitation.is_none() {
        target.create_key_if_missing(path, || {
            let seed = Zeroizing::new(entropy.array::<32>());
            let text = Zeroizing::new(hex::encode(seed.as_slice()));
            let created = kms_os::file::create(path, text.as_bytes());
            created
                .and_then(|()| kms_os::file::ignore_file_in_git(path))
                .map_err(io_error(path))
        })?;
    }
    let keys = read_signing_keys(path).map_err(|error| RestoreError::SigningKey {
        path: path.to_owned(),
        why: error.to_string(),
    })?;
    Ok(keys.newest())
}
