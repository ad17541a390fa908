//! The first two steps of a Region's life: its Raft group, and the entry that says what the Region
//! is.
//!
//! One node does this, after admission and the founding checks have found no earlier history. The
//! other nodes wait to be contacted.

use kms_crypto::{DomainKey, RootKey};
use kms_state::{Command, Directory, Origin, Outcome, Proposal, Refusal};
use kms_types::{Entropy, ProposalId};
use std::{sync::Arc, time::Duration};

use crate::{EngineConfig, entropy::OsEntropy, group::Group, keyring::RegionKeyRing};

/// A Region that cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// The consensus group refuses its first members.
    #[error("the Raft group cannot be initialised: {0}")]
    Initialize(String),
    /// The history id cannot be written to the data directory.
    #[error("the history id cannot be stored: {0}")]
    History(std::io::Error),
    /// The identity key cannot be made.
    #[error("cannot create the identity key: {0}")]
    IdentityKey(String),
    /// The first entry was refused.
    #[error("the Region cannot be bootstrapped: {0}")]
    Refused(Refusal),
}

/// Returns `true` once this node is to found its Region, or to finish a founding that a restart
/// interrupted.
pub async fn is_founder(config: &EngineConfig, group: &Group) -> bool {
    if !config.may_found() || group.applied().state.is_bootstrapped() {
        return false;
    }
    // Read before admission: after it, the log may be that of a Region that has added this node.
    let had_log = group.positions().own().last.is_some();
    group.until_admitted().await || had_log
}

/// Creates the Region if this node is told to and nobody has yet.
pub async fn bootstrap(
    config: &EngineConfig,
    group: &Group,
    keyring: &RegionKeyRing,
    joining: Option<Directory>,
) -> Result<(), BootstrapError> {
    if !is_founder(config, group).await {
        return Ok(());
    }
    // Before the first entry, so that every node that takes an entry learns the id with it.
    if group.positions().own().last.is_none() {
        group.begin_history().map_err(BootstrapError::History)?;
    }
    // A node that stopped between the two steps has a log and no first entry. `initialize` then
    // changes nothing, and only the entry is still to come.
    group
        .initialize(config.members.clone())
        .await
        .map_err(|e| BootstrapError::Initialize(e.to_string()))?;
    // Without its root key a Region would begin with nothing to wrap its keys under.
    while config.has_root_key && keyring.root_keys().is_none() {
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    let roots = keyring.root_keys();
    let root = roots.as_ref().map(|keys| &**keys.newest());
    let proposal = first_entry(config, root, joining)?;
    loop {
        // The same proposal id each time: at most one of the attempts has effect (invariant B4).
        match group.propose(proposal.clone()).await {
            Ok(Outcome::Refused(Refusal::AlreadyBootstrapped)) | Ok(Outcome::Applied) => {
                return Ok(());
            }
            Ok(Outcome::Refused(refusal)) => return Err(BootstrapError::Refused(refusal)),
            Ok(_) => return Ok(()),
            Err(error) => tracing::info!(%error, "waiting for the other nodes of the Region"),
        }
        tokio::time::sleep(Duration::from_millis(200)).await;
        if group.applied().state.is_bootstrapped() {
            return Ok(());
        }
    }
}

/// A Region that joins a deployment begins with the directory of its invitation, and gets the
/// identity key from the others.
fn first_entry(
    config: &EngineConfig,
    root: Option<&RootKey>,
    joining: Option<Directory>,
) -> Result<Arc<Proposal>, BootstrapError> {
    let entropy: &mut dyn Entropy = &mut OsEntropy;
    let domain = root.map(|root| (root, Arc::new(DomainKey::generate(1, entropy))));
    let wrapped = domain
        .as_ref()
        .map(|(root, domain)| root.wrap_domain_key(domain, entropy));
    // One Region makes the identity key; the others get it from there (docs/adr/0013).
    let is_home = joining.is_none() && config.identity_home.as_ref() == Some(&config.region);
    let identity_key = match domain.filter(|_| is_home) {
        Some((_, domain)) => {
            let key = kms_ops::create_identity_key(config.deployment, domain, entropy);
            Some(Box::new(
                key.map_err(|e| BootstrapError::IdentityKey(e.to_string()))?,
            ))
        }
        None => None,
    };
    Ok(Arc::new(Proposal {
        id: ProposalId::from_random(entropy.array()),
        origin: Origin::Service { node: config.node },
        expect: None,
        command: Command::Bootstrap {
            deployment: config.deployment,
            region: config.region.clone(),
            incarnation: config.incarnation,
            directory: joining.unwrap_or_else(|| config.directory.clone()),
            domain_keys: wrapped.into_iter().collect(),
            level: config.release.knows,
            clock: config.clock,
            identity_key,
        },
    }))
}
