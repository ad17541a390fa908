//! Makes a kit from the separate key files of an existing deployment.

use kms_admin::access::Contact;
use kms_os::{error::io_error, file::read_to_string};
use kms_pki::authority::{Authority, hosts::HostAuthority};
use std::path::{Path, PathBuf};

use super::{Kit, PREDECESSOR};
use crate::{KitError, ProcedureError, files, recovery_key::read_seed};

/// A kit that is not written yet.
pub struct AssembledKit {
    /// The kit.
    pub kit: Kit,
    /// Whether the files had no API authority, so that the kit has a new one.
    pub has_new_api_authority: bool,
}

/// `from` is the output directory of `init`, or its `authority` directory.
pub fn from_key_files(
    from: Option<&Path>,
    backup_keys: &[PathBuf],
) -> Result<AssembledKit, ProcedureError> {
    let mut kit = Kit::generate(&[])?;
    let mut keys = backup_keys.to_vec();
    let mut has_new_api_authority = true;
    if let Some(from) = from {
        let inner = from.join("authority");
        let authority = if inner.is_dir() { &inner } else { from };
        kit.authority = Authority::load(authority)?;
        let previous = authority.join(PREDECESSOR);
        if previous.exists() {
            kit.predecessor = Some(read_to_string(&previous).map_err(io_error("read", &previous))?);
        }
        if authority.join("api-ca.key").exists() {
            kit.api_authority = HostAuthority::load(authority)?;
            has_new_api_authority = false;
        }
        let found = files::entries(authority)?.into_iter().filter(|path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            ["backup.key", "recovery.key"].contains(&&*name) || name.starts_with("earlier-")
        });
        keys.splice(..0, found);
        if from.join("operator").is_dir() {
            kit.contacts = Contact::read_all(&from.join("operator"))?;
        }
    }
    let mut seeds = keys.iter().map(|path| read_seed(path));
    let missing = || KitError::NoBackupKey(from.map(Path::to_owned).unwrap_or_default());
    kit.backup_seed = seeds.next().ok_or_else(missing)??;
    kit.other_seeds = seeds.collect::<Result<_, _>>()?;
    Ok(AssembledKit {
        kit,
        has_new_api_authority,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kit_that_is_unpacked_and_assembled_trusts_the_same_backups() {
        let dir = tempfile::tempdir().unwrap();
        let earlier = Kit::generate(&[]).unwrap();
        let kit = Kit {
            predecessor: Some(earlier.authority.certificate_pem().into()),
            ..Kit::generate(&[]).unwrap()
        };
        kit.write_authority_dir(dir.path()).unwrap();
        let assembled = from_key_files(Some(dir.path()), &[]).unwrap().kit;
        assert_eq!(assembled.backup_authorities(), kit.backup_authorities());
    }
}
