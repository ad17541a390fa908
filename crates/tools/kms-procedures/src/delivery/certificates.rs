//! Renews the certificates of running nodes, for the keys that they have.

use kms_admin::{
    OperatorError,
    access::Access,
    delivery::{Delivery, NodeCertificates},
};
use kms_os::system::now;
use kms_pki::{
    TlsPeer,
    authority::{Issued, PkiError},
};
use kms_types::Region;

use super::{Addressee, failure};
use crate::{
    ChangeReport, ProcedureError, Remainder, kit::Kit, serving, serving::leader_status,
    thefts::Exposures,
};

/// Renews the node, issuer and API certificates in one Region, or in all.
pub async fn renew(
    access: &Access,
    region: Option<&Region>,
    kit: &Kit,
) -> Result<ChangeReport, ProcedureError> {
    let access = &access.with_all_regions().await?;
    let regions = match region {
        Some(region) => vec![region.clone()],
        None => serving::regions(access).await?.into_keys().collect(),
    };
    let exposures = Exposures::recorded(access).await;
    if let Some(robbed) = regions.iter().find(|it| exposures.lists_node_of(it)) {
        return Err(crate::KeyError::ThiefMayBeMember(robbed.clone()).into());
    }
    let mut report = ChangeReport::default();
    let mut failures = Vec::new();
    for region in regions {
        let leader = async {
            let leader = leader_status(access, Some(&region)).await?;
            exposures.check_may_get_secrets(&region)?;
            Ok::<_, ProcedureError>(leader)
        };
        let leader = match leader.await {
            Ok(leader) => leader,
            Err(error) => {
                failures.push(format!("{region}: {}", kms_os::error::explain(&error)));
                continue;
            }
        };
        let (nodes, unable) = Addressee::of_region(access, kit, &leader, |_| false).await?;
        failures.extend(unable);
        for mut node in nodes {
            let number = node.status.node;
            match renew_on(&mut node, kit).await {
                Ok(what) => report
                    .steps
                    .push(format!("node {number} of {region}: {what}")),
                Err(error) => failures.push(failure(&leader, number, &error)),
            }
        }
    }
    if !failures.is_empty() {
        report.remainders.push(Remainder::NotServed(failures));
    }
    Ok(report)
}

async fn renew_on(node: &mut Addressee, kit: &Kit) -> Result<&'static str, ProcedureError> {
    let reply = &node.view.reply;
    if kms_pki::key_from_pem(reply.certificate.as_bytes()) != Some(node.client.server().key) {
        return Err(OperatorError::OtherAnswer("it reports another's certificate".into()).into());
    }
    let region = node.view.region.clone();
    let (api, what) = match kit.api_authority.recertify(&reply.api_certificate, now()) {
        Ok(renewed) => (Some(renewed), "its node and API certificates are renewed"),
        Err(_) if reply.api_certificate.is_empty() => (None, "its node certificate is renewed"),
        Err(PkiError::OtherIssuer) => (
            None,
            "its node certificate is renewed; its API certificate is not from this kit",
        ),
        Err(error) => return Err(error.into()),
    };
    let Issued {
        certificate_pem,
        key_pem,
    } = kit.authority.issue_issuer(&region, now())?;
    let peer = TlsPeer::Node {
        region,
        node: node.status.node,
    };
    let certificates = NodeCertificates {
        node: kit.authority.recertify(&peer, &reply.certificate, now())?,
        issuer: (certificate_pem, key_pem.into()),
        api,
    };
    node.send(kit, &Delivery::Certificates(certificates))
        .await?;
    Ok(what)
}
