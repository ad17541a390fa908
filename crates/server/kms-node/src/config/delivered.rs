//! The directory in which a node stores what the kit delivers (docs/adr/0038-the-root-of-trust.md).
//!
//! A delivered file stands in for the configured one that the node had at that time. If an operator
//! changes the configured file afterwards, that one leads again.

use kms_os::{
    error::{FileError, explain},
    file::{replace_private, secret_dir},
};
use kms_types::{NodeId, Region};
use std::path::{Path, PathBuf};

use crate::config::{NodeConfig, RootKeyConfig, TlsFiles};

pub(crate) const ROOT_KEY: &str = "root.key";
pub(crate) const SIGNING_KEY: &str = "signing.key";
pub(crate) const AUTHORITIES: &str = "ca.pem";
pub(crate) const CERTIFICATE: &str = "node.pem";
pub(crate) const ISSUER: &str = "issuer.pem";
pub(crate) const API_CERTIFICATE: &str = "api.pem";

/// One node's directory. The default, for a configuration without a file, has nothing.
#[derive(Debug, Clone, Default)]
pub struct Delivered(Option<PathBuf>);

impl Delivered {
    /// Several nodes may have their configurations in one directory.
    pub fn beside(config: &Path, region: &Region, node: NodeId) -> Self {
        let dir = config.with_file_name("delivered");
        Self(Some(dir.join(format!("{region}-node-{node}"))))
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0
            .as_ref()
            .map(|dir| dir.join(name))
            .unwrap_or_default()
    }

    /// Returns the files that exist of the two, the leading one first, or else the configured one.
    pub(crate) fn both(&self, name: &str, configured: &Path) -> Vec<PathBuf> {
        let delivered = self.path(name);
        let configured = configured.to_owned();
        // A file that cannot be inspected must be reported, not skipped.
        let is_missing = |path: &Path| match path.try_exists() {
            Ok(exists) => !exists,
            Err(error) => error.kind() == std::io::ErrorKind::NotADirectory,
        };
        if is_missing(&delivered) {
            vec![configured]
        } else if is_missing(&configured) {
            vec![delivered]
        } else if kms_os::file::read(&configured).is_ok_and(|it| self.is_replaced(name, &it)) {
            vec![delivered, configured]
        } else {
            vec![configured, delivered]
        }
    }

    /// Returns the file that leads.
    pub(crate) fn current(&self, name: &str, configured: &Path) -> PathBuf {
        self.both(name, configured).swap_remove(0)
    }

    pub(crate) fn tls_files(&self, configured: &TlsFiles) -> TlsFiles {
        TlsFiles {
            ca: self.current(AUTHORITIES, &configured.ca),
            cert: self.current(CERTIFICATE, &configured.cert),
            key: configured.key.clone(),
            issuer: configured
                .issuer
                .as_ref()
                .map(|it| self.current(ISSUER, it)),
        }
    }

    /// Returns `true` if a delivery has replaced exactly this content.
    pub(crate) fn is_replaced(&self, name: &str, content: &[u8]) -> bool {
        kms_os::file::read(&self.marker(name)).is_ok_and(|it| *it == digest(content).as_bytes())
    }

    pub(crate) fn mark_replaced(&self, name: &str, content: &[u8]) -> Result<(), FileError> {
        self.create()?;
        replace_private(&self.marker(name), digest(content).as_bytes())
    }

    /// Lets a file that is stored here lead.
    pub(crate) fn prefer(&self, name: &str, configured: &Path) -> Result<(), FileError> {
        self.mark_replaced(name, &kms_os::file::read(configured).unwrap_or_default())
    }

    pub(crate) fn store(&self, name: &str, configured: &Path, new: &[u8]) -> Result<(), FileError> {
        self.create()?;
        replace_private(&self.path(name), new)?;
        self.prefer(name, configured)
    }

    pub(crate) fn create(&self) -> Result<(), FileError> {
        self.0.iter().try_for_each(|dir| secret_dir(dir))
    }

    /// Says why files could not be stored here, or would not last.
    pub(crate) fn check(&self, allows_volatile: bool) -> Result<(), String> {
        let dir = self.0.as_ref().ok_or("it has no configuration file")?;
        let nearest = dir.ancestors().find(|it| it.exists());
        let nearest = nearest.unwrap_or(Path::new("."));
        let refuse = |why: &str| format!("it cannot keep files in `{}`: {why}", dir.display());
        let writable = rustix::fs::access(nearest.join("."), rustix::fs::Access::WRITE_OK);
        writable.map_err(|error| refuse(&explain(&error)))?;
        match kms_os::platform::is_ephemeral(nearest) {
            _ if allows_volatile => Ok(()),
            Ok(false) => Ok(()),
            Ok(true) => Err(refuse("they would end with its container, or at a reboot")),
            Err(error) => Err(refuse(&explain(&error))),
        }
    }

    fn marker(&self, name: &str) -> PathBuf {
        self.path(&format!("{name}.replaces"))
    }
}

impl NodeConfig {
    /// Names the files that lead, for a command that reads them while the node does not run.
    #[must_use]
    pub fn with_delivered_files(mut self) -> Self {
        let delivered = std::mem::take(&mut self.delivered);
        self.tls = delivered.tls_files(&self.tls);
        self.signing_key = delivered.current(SIGNING_KEY, &self.signing_key);
        if let Some(root_key) = &mut self.root_key {
            root_key.file = delivered.current(ROOT_KEY, &root_key.file);
        }
        if let Some(tls) = &mut self.api_tls {
            tls.cert = delivered.current(API_CERTIFICATE, &tls.cert);
        }
        self
    }

    /// Returns the root key file that does not lead. It has the Region's key if someone has changed
    /// an outdated file.
    pub fn other_root_key(&self) -> Option<RootKeyConfig> {
        let configured = self.root_key.clone()?;
        let mut both = self.delivered.both(ROOT_KEY, &configured.file).into_iter();
        Some(RootKeyConfig {
            file: both.nth(1)?,
            ..configured
        })
    }

    /// Returns the root key file that leads.
    pub fn current_root_key(&self) -> Option<PathBuf> {
        Some(
            self.delivered
                .current(ROOT_KEY, &self.root_key.as_ref()?.file),
        )
    }
}

fn digest(content: &[u8]) -> String {
    hex::encode(kms_crypto::sha256(&[b"meridian/v1/replaced\0", content]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_file_that_was_written_last_leads() {
        let dir = tempfile::tempdir().unwrap();
        let configured = dir.path().join("a.pem");
        let delivered = Delivered::beside(&configured, &"us-east-1".parse().unwrap(), 1);
        let contents = || {
            let both = delivered.both(CERTIFICATE, &configured).into_iter();
            String::from_iter(both.flat_map(fs::read_to_string))
        };
        fs::write(&configured, "a").unwrap();
        assert_eq!(contents(), "a");
        delivered.store(CERTIFICATE, &configured, b"b").unwrap();
        assert_eq!(contents(), "ba");
        // A tool copies the same file again at each start.
        fs::write(&configured, "a").unwrap();
        assert_eq!(contents(), "ba");
        fs::write(&configured, "c").unwrap();
        assert_eq!(contents(), "cb");
        delivered.store(CERTIFICATE, &configured, b"d").unwrap();
        assert_eq!(contents(), "dc");
        fs::remove_file(&configured).unwrap();
        assert_eq!(contents(), "d");
    }

    #[test]
    fn a_file_in_place_of_the_directory_is_an_obstacle_and_hides_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let configured = dir.path().join("a.pem");
        let delivered = Delivered::beside(&configured, &"us-east-1".parse().unwrap(), 1);
        assert_eq!(delivered.check(true), Ok(()));
        fs::write(dir.path().join("delivered"), "").unwrap();
        assert!(delivered.check(true).is_err());
        assert_eq!(delivered.both(CERTIFICATE, &configured), [configured]);
    }
}
