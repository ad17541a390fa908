//! Makes a kit from the separate files of an existing deployment.

use kms_admin::{access::Contact, node_file::Role};
use kms_os::error::damaged;
use kms_pki::authority::{Authority, hosts::HostAuthority};
use kms_procedures::{files, kit::Kit, recovery_key::read_seed};
use std::path::{Path, PathBuf};

use crate::{
    RecoveryError,
    directories::{self, CONFIG},
    profile::Profile,
    toml_file,
};

/// A kit that is not written yet.
pub struct AssembledKit {
    /// The kit.
    pub kit: Kit,
    /// Whether the files had no API authority, so that the kit has a new one.
    pub has_new_api_authority: bool,
}

/// `from` is the output directory of `init`, or its `authority` directory.
pub fn assemble(
    from: Option<&Path>,
    backup_keys: &[PathBuf],
    configs: &[PathBuf],
) -> Result<AssembledKit, RecoveryError> {
    let mut kit = Kit::generate(&[])?;
    let mut keys = backup_keys.to_vec();
    let mut found_configs = Vec::new();
    let mut has_new_api_authority = true;
    if let Some(from) = from {
        let inner = from.join("authority");
        let authority = if inner.is_dir() { &inner } else { from };
        kit.authority = Authority::load(authority)?;
        if authority.join("api-ca.key").exists() {
            kit.api_authority = HostAuthority::load(authority)?;
            has_new_api_authority = false;
        }
        let found = files::entries(authority)?.into_iter().filter(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            ["backup.key", "recovery.key"].contains(&&*name) || name.starts_with("earlier-")
        });
        keys.splice(..0, found);
        found_configs.extend(files::entries(from)?.iter().map(|dir| dir.join(CONFIG)));
        found_configs.retain(|path| path.exists());
        if from.join("operator").is_dir() {
            kit.contacts = Contact::read_all(&from.join("operator"))?;
        }
    }
    let mut seeds = keys.iter().map(|path| read_seed(path));
    let missing = || RecoveryError::NoBackupKey(from.map(Path::to_owned).unwrap_or_default());
    kit.backup_seed = seeds.next().ok_or_else(missing)??;
    kit.other_seeds = seeds.collect::<Result<_, _>>()?;
    for path in found_configs.iter().chain(configs) {
        add_profile(&mut kit, &directories::config_in(path))?;
    }
    Ok(AssembledKit {
        kit,
        has_new_api_authority,
    })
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
