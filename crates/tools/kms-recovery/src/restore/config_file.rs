//! Edits the configurations of a Region's nodes in place, keeping their comments and layout.

use kms_node::NodeConfig;
use kms_types::{DeploymentId, Incarnation, Region};
use serde::Deserialize;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

use crate::recovered::RestoreError;

/// The configuration file of one node of the Region that is restored.
pub(super) struct ConfigFile(PathBuf);

/// The settings that a restore reads or changes.
#[derive(Deserialize)]
struct Settings {
    deployment: DeploymentId,
    region: Region,
    incarnation: Incarnation,
}

impl ConfigFile {
    /// Does not check the file.
    pub(super) fn new(path: &Path) -> Self {
        Self(path.to_owned())
    }

    /// Checks that the file is for the same deployment and Region as `config`.
    pub(super) fn open(path: &Path, config: &NodeConfig) -> Result<Self, RestoreError> {
        let file = Self::new(path);
        let (_, found) = file.read()?;
        if (found.deployment, &found.region) != (config.deployment, &config.region) {
            return Err(file.error(format!(
                "it is for `{}` of deployment {}, not for `{}` of {}",
                found.region, found.deployment, config.region, config.deployment
            )));
        }
        Ok(file)
    }

    /// Replaces the Region's incarnation, which the list of voters repeats.
    pub(super) fn set_incarnation(&self, new: Incarnation) -> Result<(), RestoreError> {
        let (text, found) = self.read()?;
        if found.incarnation == new {
            return Ok(());
        }
        let old = found.incarnation.to_string();
        self.write(&Zeroizing::new(text.replace(&old, &new.to_string())))?;
        match self.read()?.1.incarnation == new {
            true => Ok(()),
            false => Err(self.error(format!("set its incarnation to {new} yourself"))),
        }
    }

    fn read(&self) -> Result<(Zeroizing<String>, Settings), RestoreError> {
        let text = kms_os::file::read_text_file_verbatim(&self.0)
            .map_err(|error| self.error(error.to_string()))?;
        let settings =
            kms_config::parse_toml(&text).map_err(|error| self.error(error.to_string()))?;
        Ok((text, settings))
    }

    fn write(&self, text: &str) -> Result<(), RestoreError> {
        kms_os::file::update(&self.0, text.as_bytes())
            .map_err(|error| self.error(error.to_string()))
    }

    fn error(&self, why: String) -> RestoreError {
        RestoreError::Configuration {
            path: self.0.clone(),
            why,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::MetadataExt;
    use std::os::unix::fs::{PermissionsExt, symlink};

    #[test]
    fn only_the_value_changes_and_the_file_keeps_its_mode_and_its_link() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("real.toml");
        let link = dir.path().join("link.toml");
        let id = Incarnation::from_random([1; 16]);
        let new = Incarnation::from_random([2; 16]);
        let text = |incarnation| {
            format!(
                "\u{feff}# kept\r\ndeployment = \"{}\"\r\nregion = \"us-east-1\"\r\n\
                 incarnation=\"{incarnation}\" # kept\r\n",
                DeploymentId::from_random([3; 16])
            )
        };
        fs::write(&path, text(id)).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        symlink(&path, &link).unwrap();
        ConfigFile(link).set_incarnation(new).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), text(new));
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o640);
    }
}
