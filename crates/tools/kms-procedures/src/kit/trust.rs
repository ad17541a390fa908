//! Checks the authority that a command is about to use.

use kms_admin::{deployment::DeploymentView, is_retired};
use kms_os::{error::io_error, file::read_to_string, system::now};
use kms_pki::{CertificateTrust, authority::Authority};
use kms_state::SignedOrder;
use std::path::{Path, PathBuf};

use super::public;
use crate::{KitError, Notify, ProcedureError};

/// What an offline command can learn of a replacement of the kit.
pub struct OfflineTrust {
    /// The operator directory. It may be missing, damaged or another deployment's.
    pub operator_dir: Option<PathBuf>,
    /// Receives a doubt that does not stop the command.
    pub notify: Notify,
}

/// Fails if a running Region has retired the authority.
pub fn check_online(authority: &Authority, view: &DeploymentView) -> Result<(), KitError> {
    match view
        .registration()
        .is_some_and(|it| retires(&it, authority))
    {
        true => Err(KitError::Replaced),
        false => Ok(()),
    }
}

impl OfflineTrust {
    /// Fails if local files show that the authority's certificates would not work in `dir`.
    /// `replaced` is the certificate that is being renewed.
    pub(crate) fn check(
        &self,
        authority: &Authority,
        dir: &Path,
        replaced: Option<&str>,
    ) -> Result<(), ProcedureError> {
        self.check_operator_dir(authority)?;
        let path = dir.join("ca.pem");
        if !path.try_exists().map_err(io_error("read", &path))? {
            return Ok(());
        }
        let listed = read_to_string(&path).map_err(io_error("read", &path))?;
        let trust = |pem: &str| CertificateTrust::of(pem, &listed);
        match trust(&authority.issue_operator(now())?.certificate_pem) {
            CertificateTrust::Trusted => Ok(()),
            // The replacement may be unfinished, and the renewal makes nothing worse.
            CertificateTrust::Superseded
                if replaced.map(trust) == Some(CertificateTrust::Superseded) =>
            {
                (self.notify)(&format!("warning: {}", KitError::AuthorityReplaced(path)));
                Ok(())
            }
            CertificateTrust::Superseded => Err(KitError::AuthorityReplaced(path).into()),
            CertificateTrust::Untrusted => Err(KitError::AuthorityUnlisted(path).into()),
        }
    }

    /// A retired kit may be the only one left, and still recovers its own backups.
    pub fn warn_if_retired(&self, authority: &Authority) {
        if let Err(retired) = self.check_operator_dir(authority) {
            (self.notify)(&format!("warning: {retired}"));
        }
    }

    fn check_operator_dir(&self, authority: &Authority) -> Result<(), KitError> {
        let path = self.operator_dir.as_ref().map(|dir| dir.join(public::FILE));
        match path.filter(|path| public::read(path).is_ok_and(|it| retires(&it, authority))) {
            Some(path) => Err(KitError::AuthorityReplaced(path)),
            None => Ok(()),
        }
    }
}

fn retires(registration: &SignedOrder, authority: &Authority) -> bool {
    public::trust_root(registration).is_some_and(|it| is_retired(&it, authority.certificate_pem()))
}
