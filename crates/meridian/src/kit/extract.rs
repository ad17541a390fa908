//! `meridian kit operator` and `meridian kit unpack`: directories that are made from the kit.

use clap::Args;
use futures::future::join_all;
use kms_admin::{access::Access, deployment::DeploymentView};
use kms_os::say;
use kms_recovery::{
    RecoveryError, directories,
    kit::{AccessSecret, Kit, public, write_credentials},
    merge::Sources,
    profile::{Profile, split_address},
};
use serde_json::json;
use std::path::PathBuf;

use super::file::KitArgs;
use crate::failure::Failure;

/// Flags of `kit unpack`.
#[derive(Debug, Args)]
pub(crate) struct UnpackArgs {
    #[command(flatten)]
    kit: KitArgs,
    /// The new directory.
    #[arg(long, value_name = "DIR")]
    output: PathBuf,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

/// Flags of `kit operator`.
#[derive(Debug, Args)]
pub(crate) struct OperatorArgs {
    #[command(flatten)]
    common: UnpackArgs,
    /// The cluster address of a running node [default: those in the kit]. May be repeated.
    #[arg(long = "peer", value_name = "HOST:PORT")]
    peers: Vec<String>,
    /// Also write the accounts' root credentials for the KMS API, which give access to data.
    #[arg(long)]
    with_credentials: bool,
}

pub(super) fn unpack(args: &UnpackArgs) -> Result<(), Failure> {
    let kit = args.kit.open()?;
    directories::create(&args.output, |dir| kit.write_authority_dir(dir))?;
    say::answer(args.json, &json!({ "output": args.output }), || {
        say!(
            "`{}` is as secret as the kit: delete it after use.",
            args.output.display()
        );
    });
    Ok(())
}

pub(super) async fn operator(args: &OperatorArgs) -> Result<(), Failure> {
    let UnpackArgs { kit, output, json } = &args.common;
    let mut kit = kit.open()?;
    let operator = kit.operator("")?;
    let addresses = args
        .peers
        .iter()
        .chain(kit.contacts.iter().flat_map(|it| &it.nodes));
    let asked = addresses.map(async |address| {
        let status = operator.status(address).await?;
        let view = DeploymentView::of(&mut operator.connect(address).await?).await?;
        kit.check_deployment(view.deployment, address)?;
        Ok::<_, Failure>((view, status))
    });
    let replies = join_all(asked).await;
    let newest = replies
        .iter()
        .flatten()
        .max_by_key(|(view, it)| (view.directory.generation, it.ready));
    let (view, status) = newest.ok_or_else(|| {
        let errors = replies.iter().filter_map(|reply| reply.as_ref().err());
        RecoveryError::NoPeer(errors.map(Failure::explain).collect())
    })?;
    let mut contacts = view.contacts();
    contacts.sort_by_key(|it| Some(it.region.as_str()) != status.identity.home.as_deref());
    let credentials = match args.with_credentials {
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
    let names: Vec<_> = kit
        .profiles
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
    directories::create(output, |dir| {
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
    })?;
    say::answer(*json, &json!({ "output": output }), || {
        say!(
            "Use it with: meridian status --operator {}",
            output.display()
        );
    });
    Ok(())
}

async fn credentials(kit: &Kit, access: &Access) -> Result<(Profile, Vec<AccessSecret>), Failure> {
    let home = kit.read_region(&mut access.leader(None).await?).await?;
    let sources = Sources(vec![&home]);
    let profile = kit.profile(&home.about().region, &sources, &Default::default())?;
    Ok((profile, sources.access_secrets(&kit.backup_keys()?)))
}
