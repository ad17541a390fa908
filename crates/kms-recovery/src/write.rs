//! Carries out a confirmed plan: gives the lost Regions new incarnations, and writes their nodes.

use kms_admin::{
    AdminClient, OperatorError, OperatorOrders,
    access::{Access, BACKUP_RECIPIENT, Contact},
    admin_messages as messages,
    deployment::{contacts, order, voter_entries},
    first_keys::write_region_keys,
    node_file::{ApiTls, Listen, Member, NodeFile, Role, RootKey, Tls},
};
use kms_crypto::VerifyingKey;
use kms_node::{
    Hex,
    backup::restore::{Recovered, RestoreError},
};
use kms_os::{
    error::{cannot_create, io_error},
    file::{private_dir, replace_private, write_private},
    system::{OsEntropy, now},
};
use kms_region::OrderedAction;
use kms_rootkey::{FileProvider, RootKeyProvider};
use kms_state::{
    DeploymentFact, Directory, RegionClock, RegionRole, RemovedVoter, RestoredKeys, SignedOrder,
    State, Voter, decode, encode,
};
use kms_types::{Entropy, Incarnation, RegionMode};
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};
use toml::Table;

use crate::{
    directories::{self, CONFIG, copy, listen_address, node_name, permitted_names},
    error::RecoveryError,
    findings::FindingKind,
    journal::{Journal, OutputDir, VOTER, WrittenRegion, identity_dir},
    kit::{Kit, public, write_credentials},
    merge::Sources,
    plan::{Plan, RegionPlan},
    profile::split_address,
    rebuild::Rebuild,
};

/// A running Region sends at least two messages in this time.
const SILENCE: Duration = Duration::from_secs(3);

/// The keys and the incarnation of a recovered Region.
struct NewIdentity {
    dir: PathBuf,
    voter: Voter,
}

/// Everything that the directories of all nodes have in common.
struct NodeWriter<'a> {
    kit: &'a Kit,
    /// Any source, for the deployment's id and mode.
    model: &'a Recovered,
    directory: &'a Directory,
    contacts: &'a [Contact],
    registration: Option<SignedOrder>,
}

/// Writes and commits the output directory. `verifier` checks the orders in the sources.
pub async fn run(
    output: &OutputDir,
    kit: &Kit,
    verifier: &OperatorOrders,
    plan: &mut Plan,
) -> Result<Journal, RecoveryError> {
    let staged = output.begin()?;
    let confirmed = plan.as_json();
    let identities = plan
        .lost
        .iter()
        .map(|lost| NewIdentity::ensure(&output.work(), lost));
    let identities = identities.collect::<Result<Vec<_>, _>>()?;
    let directory = match plan.proposer() {
        Some(_) => renew(kit, plan, &identities).await?,
        None => found_again(plan, &identities)?,
    };
    let sources = plan.sources();
    let registers = sources.registers();
    let model = *sources.0.first().ok_or(OperatorError::NoRegion)?;
    let identity_key = kms_state::iam::identity_key_id(model.about().deployment);
    let home = registers
        .get(&identity_key)
        .and_then(|it| Some(&it.committed.as_ref()?.primary));
    let contacts = contacts(&directory, home, |region| {
        plan.others
            .get(region)
            .or(directory.links.get(region))
            .cloned()
            .unwrap_or_default()
    });
    let rebuild = Rebuild {
        sources: &sources,
        registers: &registers,
        directory: &directory,
        has_majority: plan.has_majority(),
        level: plan.level(),
        authority: verifier,
        keys: match plan.keys_disabled {
            true => RestoredKeys::Disabled,
            false => RestoredKeys::AsTheyWere,
        },
        now: now(),
    };
    let registration = registration(kit, plan, model)?;
    let writer = NodeWriter {
        kit,
        model,
        directory: &directory,
        contacts: &contacts,
        registration,
    };
    let trusted = format!(
        "{}{}",
        kit.authority.certificate_pem(),
        plan.authorities
            .replace(kit.authority.certificate_pem(), "")
    );
    let mut regions = BTreeMap::new();
    for (lost, identity) in plan.lost.iter().zip(&identities) {
        kms_os::say_err!("Writing the nodes of {}...", lost.region);
        let root_keys = (!lost.is_witness)
            .then(|| FileProvider::new(identity.dir.join("root.key")).root_keys());
        let rebuilt = rebuild.region(&lost.region, root_keys.transpose()?.as_ref())?;
        for node in &lost.nodes {
            let dir = staged.join(node_name(&lost.region, node.id));
            writer.write(&dir, lost, identity, node)?;
            replace_private(&dir.join("ca.pem"), trusted.as_bytes())?;
            let mut config = crate::toml_file::read_node(&dir.join(CONFIG))
                .map_err(RecoveryError::Description)?;
            config
                .check()
                .map_err(cannot_create("a node's configuration"))?;
            config.data_dir = dir.join("data");
            rebuilt.write(&config)?;
        }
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
        };
        regions.insert(lost.region.clone(), written);
    }

    let operator = staged.join("operator");
    let mut secrets = sources.access_secrets(&kit.backup_keys()?);
    kit.write_operator_dir(&operator, &contacts)?;
    replace_private(&operator.join("ca.pem"), trusted.as_bytes())?;
    write_credentials(
        &operator,
        &kit.profile(home.unwrap_or(&model.about().region), &sources)?,
        &secrets,
    )?;
    writer
        .registration
        .iter()
        .try_for_each(|it| public::write(&operator, it))?;
    // The home renews access keys by itself if its own state has the same secrets.
    let of_home = home.and_then(|home| plan.source(home)).map(|it| &it.data);
    let newest = sources
        .newest_identity()
        .map(|state| state.identity().position());
    if let Some(home) = of_home.filter(|it| Some(it.state().identity().position()) == newest) {
        let kept: BTreeMap<_, _> = Sources(vec![home])
            .access_secrets(&[])
            .into_iter()
            .collect();
        secrets.retain(|(id, _)| !kept.contains_key(id));
    }
    let recipient = kit.recipient()?;
    let sealed = secrets.iter().map(|(id, secret)| {
        let sealed = recipient.seal_access_secret(id, secret, &mut OsEntropy);
        sealed.map(|sealed| (id.clone(), Hex(sealed)))
    });
    let journal = Journal {
        written_at: now().to_rfc3339(),
        plan: confirmed,
        options: plan.options.clone(),
        regions,
        contacts,
        authorities: plan.authorities.clone(),
        secrets: sealed
            .collect::<Result<_, _>>()
            .map_err(cannot_create("the journal"))?,
    };
    output.commit(&journal)?;
    Ok(journal)
}

impl NewIdentity {
    /// An interrupted run may already have announced an identity, so that one is used again.
    fn ensure(work: &Path, lost: &RegionPlan) -> Result<Self, RecoveryError> {
        let dir = identity_dir(work, &lost.region, &lost.nodes);
        let unusable = || cannot_create(format!("the identity of {}", lost.region));
        if !dir.exists() {
            directories::create::<RecoveryError>(&dir, |dir| {
                let entropy: &mut dyn Entropy = &mut OsEntropy;
                let root_key = (!lost.is_witness).then(|| dir.join("root.key"));
                let public =
                    write_region_keys(&dir.join("signing.key"), root_key.as_deref(), entropy)?;
                let voter = Voter {
                    incarnation: Incarnation::from_random(entropy.array()),
                    verifying_key: VerifyingKey(
                        hex::FromHex::from_hex(public).map_err(unusable())?,
                    ),
                    role: root_key.map_or(RegionRole::Witness, |_| RegionRole::Data),
                };
                Ok(write_private(&dir.join(VOTER), &encode(&voter))?)
            })?;
        }
        let bytes = std::fs::read(dir.join(VOTER)).map_err(io_error("read", &dir))?;
        Ok(Self {
            voter: decode(&bytes).map_err(cannot_create("a Region's identity"))?,
            dir,
        })
    }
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
    for (lost, NewIdentity { voter, .. }) in plan.lost.iter().zip(identities) {
        kms_os::say_err!("Admitting the new incarnation of {}...", lost.region);
        let request = messages::RegionInviteRequest {
            region: lost.region.to_string(),
            role: if lost.is_witness { "witness" } else { "data" }.into(),
            incarnation: voter.incarnation.to_string(),
            verifying_key: hex::encode(voter.verifying_key.0),
            nodes: lost.nodes.iter().map(|node| node.cluster.clone()).collect(),
            renews: true,
            stays_primary: true,
            unsafe_without_majority: !plan.has_majority(),
            confirmation: lost.region.to_string(),
            order: None,
        };
        let invite =
            async |leader: &mut AdminClient| Ok(leader.region_invite(request.clone()).await?);
        access.command(proposer.as_ref(), invite).await?;
    }
    // Stops and IAM changes may have arrived while the operator read the plan.
    for running in plan.chosen.iter_mut().filter(|it| it.is_running()) {
        running.data = kit
            .read_region(&mut access.leader(Some(running.region())).await?)
            .await?;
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

/// Returns the directory in which every Region is a new incarnation.
fn found_again(plan: &Plan, identities: &[NewIdentity]) -> Result<Directory, RecoveryError> {
    let mut new = plan.lost.iter().zip(identities).peekable();
    let (first, identity) = new.peek().ok_or(OperatorError::NoRegion)?;
    let alone = plan.directory.alone(&first.region, identity.voter.clone());
    let mut directory = alone.map_err(RestoreError::from)?;
    // All sources are now superseded, also those of a Region that was restored separately.
    for earlier in plan.sources().states().filter_map(State::directory) {
        directory.generation = directory.generation.max(earlier.generation + 1);
        for (region, voter) in &earlier.voters {
            let removed = RemovedVoter {
                region: region.clone(),
                verifying_key: voter.verifying_key,
            };
            directory
                .removed
                .entry(voter.incarnation)
                .or_insert(removed);
        }
    }
    for (lost, identity) in new {
        let nodes = lost.nodes.iter().map(|node| node.cluster.clone());
        directory
            .voters
            .insert(lost.region.clone(), identity.voter.clone());
        directory.links.insert(lost.region.clone(), nodes.collect());
        directory.before.insert(lost.region.clone());
    }
    Ok(directory)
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
    kit.sign_as_authority(&order).map(Some)
}

impl NodeWriter<'_> {
    fn write(
        &self,
        dir: &Path,
        lost: &RegionPlan,
        identity: &NewIdentity,
        node: &Member,
    ) -> Result<(), RecoveryError> {
        let Kit {
            authority,
            api_authority,
            ..
        } = self.kit;
        let host = split_address(&node.api).0;
        let api = match lost.is_witness {
            // No client calls it, so its host need not be one that clients accept.
            true => api_authority
                .widened(&[host.into()], now())?
                .issue(&[host.into()], now())?,
            false => api_authority.issue(
                &permitted_names(api_authority, host, &lost.profile.api_names),
                now(),
            )?,
        };
        directories::write_certificates(dir, authority, &lost.region, node.id, Some(&api))?;
        authority
            .issue_issuer(&lost.region, now())?
            .write(dir, "issuer")?;
        self.registration
            .iter()
            .try_for_each(|it| public::write(dir, it))?;
        copy(&identity.dir.join("signing.key"), &dir.join("signing.key"))?;
        let failed = || cannot_create("a node's configuration");
        let mut table = Table::try_from(self.config(lost, identity, node)?).map_err(failed())?;
        if !lost.is_witness {
            copy(&identity.dir.join("root.key"), &dir.join("root.key"))?;
            self.kit.write_recipient(dir)?;
            let mut profile = lost.profile.clone();
            if profile.backup("to").is_some() {
                profile.set("backup", "recipients", vec![BACKUP_RECIPIENT]);
            }
            table.extend(profile.settings());
        }
        // Data of a local cluster stays confined to loopback.
        let is_virtual = self.model.state().clock() != RegionClock::Real;
        if is_virtual || self.model.about().provenance().mode == Some(RegionMode::Test) {
            table.insert(
                "local".into(),
                BTreeMap::from([("virtual_clock", is_virtual)]).into(),
            );
        }
        private_dir(&dir.join("data"))?;
        Ok(write_private(
            &dir.join(CONFIG),
            toml::to_string(&table).map_err(failed())?.as_bytes(),
        )?)
    }

    fn config(
        &self,
        lost: &RegionPlan,
        identity: &NewIdentity,
        node: &Member,
    ) -> Result<NodeFile, RecoveryError> {
        let listen = |address| {
            let (host, port) = split_address(address);
            listen_address(host, port.unwrap_or_default())
        };
        let host = split_address(&node.api).0;
        // Nodes that share a host cannot share a port.
        let addresses = self.contacts.iter().flat_map(|contact| &contact.nodes);
        let has_own_host = addresses.filter(|it| split_address(it).0 == host).count() <= 1;
        let health_port = lost.profile.health_port.filter(|_| has_own_host);
        Ok(NodeFile {
            deployment: self.model.about().deployment.to_string(),
            region: lost.region.to_string(),
            node: node.id,
            role: if lost.is_witness {
                Role::Witness
            } else {
                Role::Data
            },
            incarnation: identity.voter.incarnation.to_string(),
            backup_recipients: vec![self.kit.recipient()?.id().to_string()],
            data_dir: "data".into(),
            bootstrap: false,
            usage_interval_s: None,
            signing_key: "signing.key".into(),
            invitation: None,
            trusted_proxies: Vec::new(),
            listen: Listen {
                api: listen(&node.api),
                health: health_port.map(|port| listen_address(host, port)),
                cluster: listen(&node.cluster),
            },
            tls: Tls {
                ca: "ca.pem".into(),
                cert: "node.pem".into(),
                key: "node.key".into(),
                issuer: Some("issuer.pem".into()),
            },
            api_tls: ApiTls {
                cert: "api.pem".into(),
                key: "api.key".into(),
                plain_http: false,
            },
            root_key: (!lost.is_witness).then(|| RootKey {
                file: "root.key".into(),
            }),
            member: lost.nodes.clone(),
            voter: voter_entries(self.directory, self.contacts),
            credential: Vec::new(),
            oidc_issuer: Vec::new(),
            local: None,
        })
    }
}
