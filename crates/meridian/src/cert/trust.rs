//! Checks the authority that a command is about to use.

use kms_admin::{deployment::DeploymentView, is_retired};
use kms_os::{error::io_error, file::read_to_string, system::now};
use kms_pki::{CertificateTrust, authority::Authority};
use kms_recovery::{RecoveryError, kit::public};
use kms_state::SignedOrder;
use meridian_local::commands::flags::OPERATOR_VARIABLE;
use std::path::Path;

/// Fails if a running Region has retired the authority.
pub(crate) fn check_online(
    authority: &Authority,
    view: &DeploymentView,
) -> Result<(), RecoveryError> {
    match view
        .registration()
        .is_some_and(|it| retires(&it, authority))
    {
        true => Err(RecoveryError::KitReplaced),
        false => Ok(()),
    }
}

/// Fails if local files show that the authority's certificates would not work in `dir`. `replaced`
/// is the certificate that is being renewed.
pub(crate) fn check_offline(
    authority: &Authority,
    dir: &Path,
    replaced: Option<&str>,
) -> Result<(), RecoveryError> {
    check_operator_directory(authority)?;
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
            kms_os::say_err!("warning: {}", RecoveryError::AuthorityReplaced(path));
            Ok(())
        }
        CertificateTrust::Superseded => Err(RecoveryError::AuthorityReplaced(path)),
        CertificateTrust::Untrusted => Err(RecoveryError::AuthorityUnlisted(path)),
    }
}

/// Fails if the `kit.pub` in `$MERIDIAN_OPERATOR` retires the authority. An offline command does
/// not depend on that directory, so it may be missing, damaged or another deployment's.
pub(crate) fn check_operator_directory(authority: &Authority) -> Result<(), RecoveryError> {
    let path = std::env::var_os(OPERATOR_VARIABLE).map(|dir| Path::new(&dir).join(public::FILE));
    match path.filter(|path| public::read(path).is_ok_and(|it| retires(&it, authority))) {
        Some(path) => Err(RecoveryError::AuthorityReplaced(path)),
        None => Ok(()),
    }
}

fn retires(registration: &SignedOrder, authority: &Authority) -> bool {
    public::trust_root(registration).is_some_and(|it| is_retired(&it, authority.certificate_pem()))
}
