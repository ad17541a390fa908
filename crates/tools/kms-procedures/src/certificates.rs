//! Issues, renews and revokes the certificates of nodes and operators. The authority's key is on an
//! operator's machine, and on no node; only a revocation contacts anybody.

mod summary;

use futures::future::join_all;
use kms_admin::{
    AdminClient, OperatorError, access::Access, admin_messages as messages,
    deployment::DeploymentView, operator_of,
};
use kms_os::{
    error::{cannot_create, explain, io_error},
    file::{replace_private, secret_dir},
    system::now,
};
use kms_pki::{
    authority::{Authority, Issued, PkiError, hosts::HostAuthority},
    certificate_owner,
};
use kms_region::{Order, OrderedAction};
use kms_state::{DeploymentFact, Level, OperatorKey};
use kms_types::{Region, Timestamp};
use std::path::{Path, PathBuf};

pub use self::summary::CertificateSummary;
use crate::{
    ProcedureError,
    kit::{file, trust::OfflineTrust},
};

/// Where an operator's certificate is revoked.
#[derive(Debug, Default)]
pub struct RevocationReport {
    /// Each Region with its summary, or with the reason that it still accepts the certificate.
    pub regions: Vec<(String, Result<String, String>)>,
    /// Whether a Region passes the revocation on to the others.
    pub is_passed_on: bool,
}

/// Writes `NAME.pem` and `NAME.key`, and returns the path of the former.
pub fn issue(
    trust: &OfflineTrust,
    ca_dir: &Path,
    output: &Path,
    name: &str,
    issue: impl FnOnce(&Authority, Timestamp) -> Result<Issued, PkiError>,
) -> Result<PathBuf, ProcedureError> {
    let authority = load(ca_dir)?;
    trust.check(&authority, output, None)?;
    secret_dir(output)?;
    let issued = issue(&authority, now()).and_then(|issued| issued.write(output, name));
    issued.map_err(cannot_create(format!("the certificate `{name}`")))?;
    Ok(output.join(format!("{name}.pem")))
}

/// Renews certificates with their keys. If one is refused, none is changed.
pub fn renew(trust: &OfflineTrust, ca_dir: &Path, paths: &[PathBuf]) -> Result<(), ProcedureError> {
    let renewed = paths.iter().map(|path| renewal(trust, ca_dir, path));
    for (path, issued) in paths.iter().zip(renewed.collect::<Result<Vec<_>, _>>()?) {
        replace_private(path, issued.certificate_pem.as_bytes())?;
    }
    Ok(())
}

/// Revokes the operator's certificate in `path`, in every Region that responds.
pub async fn revoke(access: &Access, path: &Path) -> Result<RevocationReport, ProcedureError> {
    let key = operator_in(path)?;
    // This operator could not repeat the command for a Region that was away.
    if access.operator().is(&key.0) {
        return Err(ProcedureError::OwnCertificate);
    }
    let mut regions = Vec::from_iter(access.regions().map(|(name, _)| Some(name)));
    if regions.is_empty() {
        regions.push(None);
    }
    // One time for all Regions, so that they agree on which orders stay valid.
    let issued_at = now();
    let asked = regions.iter().map(|region| {
        let revoke = async move |leader: &mut AdminClient| revoke_in(leader, key, issued_at).await;
        access.command(*region, revoke)
    });
    let mut report = RevocationReport::default();
    for (region, result) in regions.iter().zip(join_all(asked).await) {
        report.is_passed_on |= matches!(result, Ok((_, true)));
        let result = result.map(|(summary, _)| summary);
        let region = region.map(Region::to_string).unwrap_or_default();
        report
            .regions
            .push((region, result.map_err(|error| explain(&error))));
    }
    if report.regions.iter().any(|(_, result)| result.is_ok()) {
        for region in access.unlisted_regions(&access.views().await?) {
            let why = ProcedureError::UnlistedRegion(region.clone()).to_string();
            report.regions.push((region, Err(why)));
        }
    }
    Ok(report)
}

pub(crate) fn operator_in(path: &Path) -> Result<OperatorKey, ProcedureError> {
    let text = kms_os::file::read(path).map_err(io_error("read", path))?;
    operator_of(&text).ok_or_else(|| ProcedureError::NotOperatorCertificate(path.to_owned()))
}

/// Returns the summary, and whether the Region passes the revocation on.
async fn revoke_in(
    leader: &mut AdminClient,
    key: OperatorKey,
    issued_at: Timestamp,
) -> Result<(String, bool), OperatorError> {
    let status = leader.status(Default::default()).await?;
    if Level::from(status.level) < Level::DEPLOYMENT_ORDERS {
        let key = key.0.to_vec();
        let request = messages::RevokeOperatorRequest { key };
        return Ok((leader.revoke_operator(request).await?.summary, false));
    }
    let action = OrderedAction::Deployment(DeploymentFact::Revocation(key));
    let order = DeploymentView::of(leader).await?.order(action);
    let order = leader.sign_order(&Order { issued_at, ..order })?;
    DeploymentView::after(leader, Some(order)).await?;
    let summary = format!("`{}` has revoked this operator's access", status.region);
    Ok((summary, true))
}

fn load(dir: &Path) -> Result<Authority, ProcedureError> {
    let mut what = format!("certificates with the authority in `{}`", dir.display());
    if dir.join(file::FILE).exists() && !dir.join("ca.key").exists() {
        what.push_str(" until `meridian kit unpack` has taken it out of the recovery kit");
    }
    Ok(Authority::load(dir).map_err(cannot_create(what))?)
}

fn renewal(trust: &OfflineTrust, ca_dir: &Path, path: &Path) -> Result<Issued, ProcedureError> {
    let key = path.with_extension("key");
    let text = |path: &Path| kms_os::file::read_to_string(path).map_err(io_error("read", path));
    let earlier = Issued {
        certificate_pem: text(path)?,
        key_pem: text(&key)?,
    };
    let renewed = match certificate_owner(earlier.certificate_pem.as_bytes()) {
        Some(_) => {
            let authority = load(ca_dir)?;
            trust.check(
                &authority,
                &path.with_file_name(""),
                Some(&earlier.certificate_pem),
            )?;
            authority.renew(&earlier, now())
        }
        None => HostAuthority::load(ca_dir).and_then(|authority| authority.renew(&earlier, now())),
    };
    let renewed = renewed.map_err(cannot_create(format!(
        "a replacement for `{}`",
        path.display()
    )))?;
    Ok(renewed)
}
