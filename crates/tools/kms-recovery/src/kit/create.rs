//! Makes a kit from the separate files of an existing deployment.

use kms_admin::{access::Contact, node_file::Role};
use kms_os::error::damaged;
use kms_procedures::{
    files,
    kit::{
        Kit,
        create::{AssembledKit, from_key_files},
    },
};
use std::path::{Path, PathBuf};

use crate::{
    RecoveryError,
    directories::{self, CONFIG},
    profile::Profile,
    toml_file,
};

/// Adds the profiles of `configs`, and of the nodes in `from`, to the kit from these key files.
pub fn assemble(
    from: Option<&Path>,
    backup_keys: &[PathBuf],
    configs: &[PathBuf],
) -> Result<AssembledKit, RecoveryError> {
    let mut assembled = from_key_files(from, backup_keys)?;
    let directories = from.map(files::entries).transpose()?.unwrap_or_default();
    let found = directories.iter().map(|dir| dir.join(CONFIG));
    for path in found.filter(|it| it.exists()).chain(configs.to_vec()) {
        add_profile(&mut assembled.kit, &directories::config_in(&path))?;
    }
    Ok(assembled)
}

/// Adds the deployment, the addresses and the profile in a node's configuration.
pub fn add_profile(kit: &mut Kit, path: &Path) -> Result<(), RecoveryError> {
    let config = toml_file::read_node(path).map_err(RecoveryError::Description)?;
    kit.check_deployment(config.deployment, path.display())?;
    kit.deployment = Some(config.deployment);
    if kit
        .contacts
        .iter()
        .all(|known| known.region != config.region)
    {
        kit.contacts.push(Contact {
            region: config.region.clone(),
            role: config
                .root_key
                .as_ref()
                .map_or(Role::Witness, |_| Role::Data),
            nodes: config.members.iter().map(|it| it.cluster.clone()).collect(),
        });
    }
    let profile = Profile::of(path, &config).map_err(RecoveryError::Description)?;
    let profile = serde_json::to_value(profile).map_err(damaged(path))?;
    kit.profiles.insert(config.region, profile);
    Ok(())
}
