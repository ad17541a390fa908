//! Writes a new operator directory from the kit and a running node.

use futures::future::join_all;
use kms_admin::{access::Access, deployment::DeploymentView};
use kms_os::error::explain;
use kms_procedures::{
    files,
    kit::{AccessSecret, Kit, public},
};
use std::path::Path;

use super::{profile, profiles, read_region, write_credentials};
use crate::{
    RecoveryError, directories,
    merge::Sources,
    profile::{Profile, split_address},
};

/// `peers` are cluster addresses besides those in the kit.
pub async fn write(
    mut kit: Kit,
    peers: &[String],
    with_credentials: bool,
    output: &Path,
) -> Result<(), RecoveryError> {
    let operator = kit.operator("")?;
    let addresses = peers
        .iter()
        .chain(kit.contacts.iter().flat_map(|it| &it.nodes));
    let asked = addresses.map(async |address| {
        let status = operator.status(address).await?;
        let view = DeploymentView::of(&mut operator.connect(address).await?).await?;
        kit.check_deployment(view.deployment, address)?;
        Ok::<_, RecoveryError>((view, status))
    });
    let replies = join_all(asked).await;
    let newest = replies
        .iter()
        .flatten()
        .max_by_key(|(view, it)| (view.directory.generation, it.ready));
    let (view, status) = newest.ok_or_else(|| {
        let errors = replies.iter().filter_map(|reply| reply.as_ref().err());
        RecoveryError::NoPeer(errors.map(|error| explain(error)).collect())
    })?;
    let mut contacts = view.contacts();
    contacts.sort_by_key(|it| Some(it.region.as_str()) != status.identity.home.as_deref());
    let credentials = match with_credentials {
        true => Some(credentials(&kit, &Access::new(operator.clone(), contacts.clone())).await?),
        false => None,
    };
    // A recovery onto other hosts has widened the API authority in the same way.
    let nodes = contacts
        .iter()
        .filter(|it| view.directory.is_data(&it.region))
        .flat_map(|it| &it.nodes);
    let mut hosts: Vec<_> = nodes
        .map(|address| split_address(address).0.to_owned())
        .collect();
    let names: Vec<_> = profiles(&kit)?
        .values()
        .flat_map(|it| it.api_names.clone())
        .collect();
    if hosts
        .iter()
        .any(|host| directories::permitted_names(&kit.api_authority, host, &names).is_empty())
    {
        hosts.extend(names);
        kit.api_authority = kit.api_authority.widened(&hosts, kms_os::system::now())?;
    }
    files::create(output, |dir| {
        kit.write_operator_dir(dir, &contacts)?;
        let own =
            |it: &_| public::trust_root(it).is_some_and(|root| root.kit == kit.verifying_key());
        view.registration()
            .filter(own)
            .iter()
            .try_for_each(|it| public::write(dir, it))?;
        credentials
            .iter()
            .try_for_each(|(profile, secrets)| write_credentials(dir, profile, secrets))
    })
}

async fn credentials(
    kit: &Kit,
    access: &Access,
) -> Result<(Profile, Vec<AccessSecret>), RecoveryError> {
    let home = read_region(kit, &mut access.leader(None).await?).await?;
    let sources = Sources(vec![&home]);
    let profile = profile(kit, &home.about().region, &sources, &Default::default())?;
    Ok((profile, sources.access_secrets(&kit.backup_keys()?)))
}
