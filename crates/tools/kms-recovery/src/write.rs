//! Carries out a confirmed plan: gives the lost Regions new incarnations, and writes their nodes.

use kms_admin::{
    AdminClient, OperatorError, OperatorOrders,
    access::Access,
    deployment::{contacts, order},
    node_file::Role,
    pins::{Pins, RegionPins},
};
use kms_crypto::Envelope;
use kms_node::Hex;
use kms_os::{
    error::cannot_create,
    file::secret_dir,
    system::{OsEntropy, now},
};
use kms_procedures::{
    files::{copy, node_name},
    kit::{AccessSecret, Kit, public},
    regions::{RegionChange, Renewal, prepare::PreparedRegion},
};
use kms_region::OrderedAction;
use kms_rootkey::{FileProvider, RootKeyProvider, RootKeys};
use kms_state::{DeploymentFact, Directory, SignedOrder, State};
use std::{collections::BTreeMap, path::Path, time::Duration};

use crate::{
    directories::{member_pin, permitted_names},
    error::RecoveryError,
    findings::FindingKind,
    journal::{ClientAccess, Journal, OutputDir, WrittenRegion},
    kit::write_credentials,
    merge::Sources,
    node_files::{NewIdentity, NodeWriter},
    plan::{Plan, RegionPlan},
    profile::split_address,
    recovered::Recovered,
    seal::NewSeal,
};

/// A running Region sends at least two messages in this time.
const SILENCE: Duration = Duration::from_secs(3);

/// Carries out a confirmed plan, and commits the output directory.
pub async fn run(
    output: &OutputDir,
    kit: &mut Kit,
    plan: &mut Plan,
    seal: Option<&NewSeal>,
) -> Result<Journal, RecoveryError> {
    plan.check_restrictions()?;
    if let Some(hosts) = &plan.wider_api_hosts {
        kit.api_authority = kit.api_authority.widened(hosts, now())?;
    }
    execute(
        output,
        kit,
        &kit.order_authority()?,
        plan,
        seal,
        Purpose::Recovery,
    )
    .await
}

#[derive(PartialEq, Eq)]
pub(crate) enum Purpose {
    Recovery,
    /// No operator directory is written, because it would hold the root credentials.
    Rehearsal,
}

/// `verifier` checks the orders in the sources.
pub(crate) async fn execute(
    output: &OutputDir,
    kit: &Kit,
    verifier: &OperatorOrders,
    plan: &mut Plan,
    seal: Option<&NewSeal>,
    purpose: Purpose,
) -> Result<Journal, RecoveryError> {
    let staged = output.begin()?;
    let confirmed = plan.as_json();
    // First, because a seal can fail, and running Regions have not been changed yet.
    let mut root_keys = BTreeMap::new();
    for lost in plan.lost.iter().filter(|it| !it.is_witness) {
        root_keys.insert(
            lost.region.clone(),
            write_root_key(&staged, lost, seal).await?,
        );
    }
    let identities = plan
        .lost
        .iter()
        .map(|lost| NewIdentity::ensure(&output.work(), lost));
    let identities = identities.collect::<Result<Vec<_>, _>>()?;
    let directory = match plan.proposer() {
        Some(_) => renew(kit, plan, &identities).await?,
        None => plan.new_directory(&Vec::from_iter(
            identities.iter().map(|it| it.voter.clone()),
        ))?,
    };
    if plan.carry.changes_identities() && !plan.can_change_identities() {
        return Err(RecoveryError::HomeMoved);
    }

    let rebuild = plan.rebuild(&directory, verifier);
    let model = *rebuild.sources.0.first().ok_or(OperatorError::NoRegion)?;
    let identity_key = kms_state::iam::identity_key_id(model.about().deployment);
    let home = rebuild
        .registers
        .get(&identity_key)
        .and_then(|it| Some(&it.committed.as_ref()?.primary));
    let contacts = contacts(&directory, home, |region| {
        plan.others
            .get(region)
            .or(directory.links.get(region))
            .cloned()
            .unwrap_or_default()
    });
    let own_authority = kit.authority.certificate_pem();
    let writer = NodeWriter {
        kit,
        model,
        directory: &directory,
        contacts: &contacts,
        registration: registration(kit, plan, model)?,
        trusted: [own_authority, &plan.authorities.replace(own_authority, "")].concat(),
        tokens: seal.map_or(&[], |it| &it.tokens),
    };
    let mut secrets = rebuild.sources.access_secrets(&kit.backup_keys()?);
    secrets.retain(|(id, _)| !plan.carry.removes_secret(id));

    let mut regions = BTreeMap::new();
    let mut pins = Pins::default();
    for (lost, identity) in plan.lost.iter().zip(&identities) {
        kms_os::say_err!("Writing the nodes of {}...", lost.region);
        let rebuilt = rebuild.region(&lost.region, root_keys.get(&lost.region), now())?;
        let mut members = RegionPins::new();
        for node in &lost.nodes {
            let dir = staged.join(node_name(&lost.region, node.id));
            rebuilt.write(&writer.write(&dir, lost, identity, node)?)?;
            members.insert(node.id, member_pin(&dir, &node.cluster)?);
        }
        pins.set(&lost.region, members);
        let earlier = rebuild.sources.of_region(&lost.region);
        pins.add_former(earlier.flat_map(|it| it.applied.member_keys()));
        let missing = lost
            .findings
            .0
            .iter()
            .filter(|it| it.kind == FindingKind::Missing);
        let written = WrittenRegion {
            incarnation: identity.voter.incarnation,
            nodes: lost
                .nodes
                .iter()
                .map(|node| (node.id, node.cluster.clone()))
                .collect(),
            ciphertexts: rebuild
                .test_ciphertexts(&rebuilt)
                .into_iter()
                .map(Hex)
                .collect(),
            missing: missing.map(|finding| finding.item.clone()).collect(),
            client: Some(client_access(kit, lost, &secrets)?),
        };
        regions.insert(lost.region.clone(), written);
    }
    if purpose == Purpose::Recovery {
        let profiles = plan
            .lost
            .iter()
            .filter(|it| !it.is_witness)
            .map(|it| (it.region.clone(), it.profile.clone()));
        let profile = crate::kit::profile(
            kit,
            home.unwrap_or(&model.about.region),
            &rebuild.sources,
            &profiles.collect(),
        )?;
        let operator = staged.join("operator");
        kit.write_operator_dir(&operator, &contacts)?;
        pins.write(&operator)?;
        writer.write_trust(&operator)?;
        write_credentials(&operator, &profile, &secrets)?;
    }

    // The home renews access keys by itself if its own state has the same secrets.
    let of_home = home.and_then(|home| plan.source(home)).map(|it| &it.data);
    let newest = rebuild
        .sources
        .newest_identity()
        .map(|state| state.identity().position());
    if let Some(home) = of_home.filter(|it| Some(it.state().identity().position()) == newest) {
        let kept = BTreeMap::from_iter(Sources(vec![home]).access_secrets(&[]));
        secrets.retain(|(id, _)| !kept.contains_key(id));
    }
    let journal = Journal {
        written_at: now().to_rfc3339(),
        plan: confirmed,
        options: plan.options.clone(),
        regions,
        contacts,
        authorities: plan.authorities.clone(),
        has_new_api_authority: plan.wider_api_hosts.is_some(),
        audit_sources: plan.audit_sources.clone(),
        secrets: encrypt_secrets(kit, &secrets)?,
    };
    output.commit(&journal)?;
    Ok(journal)
}

/// Gives the nodes of a Region one new root key.
async fn write_root_key(
    staged: &Path,
    lost: &RegionPlan,
    seal: Option<&NewSeal>,
) -> Result<RootKeys, RecoveryError> {
    let dirs = lost
        .nodes
        .iter()
        .map(|node| staged.join(node_name(&lost.region, node.id)));
    dirs.clone().try_for_each(|dir| secret_dir(&dir))?;
    let mut paths = dirs.map(|dir| dir.join("root.key"));
    let first = paths.next().ok_or(OperatorError::NoRegion)?;
    let keys = match seal {
        Some(seal) => {
            seal.apply(&first, &staged.join(format!("{}-shares", lost.region)))
                .await?
        }
        None => FileProvider::create(&first, &mut OsEntropy)?.root_keys()?,
    };
    paths.try_for_each(|path| copy(&first, &path))?;
    Ok(keys)
}

fn client_access(
    kit: &Kit,
    lost: &RegionPlan,
    secrets: &[AccessSecret],
) -> Result<ClientAccess, RecoveryError> {
    let roots = lost.profile.access_keys("credential");
    let root = secrets
        .iter()
        .find(|(id, _)| roots.iter().any(|it| it.0 == id));
    let nodes = lost.nodes.iter().filter(|_| !lost.is_witness);
    let addresses = nodes.map(|node| {
        let names = permitted_names(
            &kit.api_authority,
            split_address(&node.api).0,
            &lost.profile.api_names,
        );
        (
            node.id,
            (
                node.api.clone(),
                names.into_iter().next().unwrap_or_default(),
            ),
        )
    });
    Ok(ClientAccess {
        addresses: addresses.collect(),
        authority: kit.api_authority.certificate_pem().to_owned(),
        needs_certificate: lost.restrictions.client_ca.is_some(),
        credential: encrypt_secrets(kit, root)?.pop(),
    })
}

fn encrypt_secrets<'a>(
    kit: &Kit,
    secrets: impl IntoIterator<Item = &'a AccessSecret>,
) -> Result<Vec<(String, Hex<Envelope>)>, RecoveryError> {
    let recipient = kit.recipient()?;
    let encrypt = |(id, secret): &AccessSecret| {
        let sealed = recipient.seal_access_secret(id, secret, &mut OsEntropy);
        Ok((
            id.clone(),
            Hex(sealed.map_err(cannot_create("the journal"))?),
        ))
    };
    secrets.into_iter().map(encrypt).collect()
}

/// Has the running Regions admit the new incarnations, as `region renew --stays-primary` does.
async fn renew(
    kit: &Kit,
    plan: &mut Plan,
    identities: &[NewIdentity],
) -> Result<Directory, RecoveryError> {
    let members = |region: &_| {
        let members = plan
            .source(region)
            .into_iter()
            .flat_map(|it| it.data.members());
        members.map(|(_, cluster, _)| cluster.to_owned()).collect()
    };
    let access = Access::new(
        kit.operator(&plan.authorities)?,
        contacts(&plan.directory, None, members),
    );
    let proposer = plan.proposer().map(|it| it.region().clone());
    require_silence(&mut access.leader(proposer.as_ref()).await?, plan).await?;
    if let Some(home) = plan.running_home().cloned() {
        let revocations = std::mem::take(&mut plan.carry.revocations);
        revocations.send(kit, &access, &home).await?;
    }
    let lost = plan.lost.iter().map(|it| &it.region);
    let change = RegionChange {
        access: &lost.fold(access.clone(), Access::without),
        proposer: proposer.as_ref(),
    };
    for (lost, NewIdentity { voter, .. }) in plan.lost.iter().zip(identities) {
        kms_os::say_err!("Admitting the new incarnation of {}...", lost.region);
        let prepared = PreparedRegion {
            region: lost.region.clone(),
            role: if lost.is_witness {
                Role::Witness
            } else {
                Role::Data
            },
            incarnation: voter.incarnation,
            verifying_key: hex::encode(voter.verifying_key.0),
        };
        let nodes = Vec::from_iter(lost.nodes.iter().map(|node| node.cluster.clone()));
        let renewal = Renewal {
            confirmation: lost.region.to_string(),
            stays_primary: true,
            // The new nodes start from the newest IAM records of all sources.
            accepts_iam_loss: true,
            is_unsafe: !plan.has_majority(),
        };
        let admitted = change.renew(&prepared, &nodes, renewal).await?;
        // No reason to stop: the recovery verifies its own goal, once the nodes run.
        admitted
            .remainders
            .iter()
            .for_each(|it| kms_os::say_err!("note: {it}"));
    }
    // Stops and IAM changes may have arrived while the operator read the plan.
    for running in plan.chosen.iter_mut().filter(|it| it.is_running()) {
        running.data =
            crate::kit::read_region(kit, &mut access.leader(Some(running.region())).await?).await?;
    }
    let directory = plan.proposer().and_then(|it| it.data.state().directory());
    Ok(directory.cloned().ok_or(OperatorError::NoRegion)?)
}

/// A Region may have returned during the prompt, or be unreachable only from this machine.
async fn require_silence(leader: &mut AdminClient, plan: &Plan) -> Result<(), RecoveryError> {
    let mut has_waited = false;
    loop {
        let peers = leader.status(Default::default()).await?.peer_regions;
        let lost = peers
            .into_iter()
            .filter(|peer| plan.lost.iter().any(|it| it.region.as_str() == peer.region));
        let heard =
            lost.filter_map(|peer| Some((Duration::from_millis(peer.last_heard_ms?), peer.region)));
        match heard.min().filter(|(ago, _)| *ago < SILENCE) {
            None => return Ok(()),
            Some((_, region)) if has_waited => return Err(RecoveryError::StillHeard(region)),
            Some(_) => tokio::time::sleep(SILENCE + SILENCE / 2).await,
        }
        has_waited = true;
    }
}

/// Returns the order that registers the kit. Running Regions keep the kit that they have.
fn registration(
    kit: &Kit,
    plan: &Plan,
    model: &Recovered,
) -> Result<Option<SignedOrder>, RecoveryError> {
    let sources = plan.sources();
    let orders = sources.states().flat_map(State::deployment_orders);
    let known: Vec<_> = orders.map(|(_, order)| order.signed.clone()).collect();
    if plan.proposer().is_some() {
        let roots = known
            .into_iter()
            .filter_map(|it| Some((public::trust_root(&it)?, it)));
        let own = roots.filter(|(root, _)| root.kit == kit.verifying_key());
        return Ok(own
            .max_by_key(|(root, _)| root.version)
            .map(|(_, signed)| signed));
    }
    let fact = DeploymentFact::Trust(Box::new(kit.next_root(kit, &known)?));
    let about = model.about();
    let order = order(
        about.deployment,
        &about.region,
        OrderedAction::Deployment(fact),
    );
    Ok(kit.sign_as_authority(&order).map(Some)?)
}
