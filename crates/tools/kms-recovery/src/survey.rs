//! Reads every source: backups, surviving disks and running Regions. Changes nothing.

use futures::future::join_all;
use kms_admin::{OperatorError, deployment::DeploymentView, operator::NodeView};
use kms_crypto::RecoveryKey;
use kms_node::backup::{About, BucketOptions, Location};
use kms_os::{error::explain, net};
use kms_procedures::{
    KitError,
    kit::{Kit, public},
};
use kms_state::Directory;
use kms_types::{Incarnation, Region};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use crate::{
    audit_import::AuditSource,
    backup::{BackupSource, Selection},
    candidate::{Candidate, Origin},
    disk,
    error::RecoveryError,
    journal::unfinished_incarnations,
    merge::Sources,
    profile::Profile,
    recovered::RestoreError,
    request::RecoveryRequest,
    select,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Everything that the planner knows about the deployment.
#[derive(Default)]
pub struct Survey {
    pub(crate) candidates: Vec<Candidate>,
    /// The profiles of surviving nodes.
    pub(crate) profiles: BTreeMap<Region, Profile>,
    /// The profiles in the kit.
    pub(crate) of_kit: BTreeMap<Region, Profile>,
    /// The nodes that respond, by address.
    pub(crate) nodes: BTreeMap<String, NodeView>,
    /// Backups that cannot be read, with their Region and their header if that is known.
    pub(crate) unreadable: Vec<(Region, Option<About>, String)>,
    /// Locations and addresses that could not be checked.
    pub(crate) unchecked: BTreeSet<String>,
    /// Named locations without a readable backup of this deployment.
    pub(crate) empty_locations: BTreeSet<String>,
    /// Signs that the kit is not the current one. They also explain why planning may fail.
    pub warnings: BTreeSet<String>,
    /// Incarnations that an interrupted run with the same output directory has created.
    pub(crate) unfinished: Vec<Incarnation>,
    /// The root keys that a restored node keeps, if they could be opened.
    pub(crate) root_keys: Option<kms_rootkey::RootKeys>,
    pub(crate) backup_keys: Vec<Arc<RecoveryKey>>,
    /// The backup locations that were read.
    pub(crate) audit_sources: BTreeSet<AuditSource>,
}

/// Reads the named sources, and those that they lead to.
pub async fn run(
    request: &RecoveryRequest,
    kit: &Kit,
    disks: Vec<disk::SurvivingDisk>,
) -> Result<Survey, RecoveryError> {
    let mut survey = Survey {
        backup_keys: kit.backup_keys()?,
        of_kit: crate::kit::profiles(kit)?,
        unfinished: request
            .output
            .iter()
            .flat_map(|it| unfinished_incarnations(it))
            .collect(),
        ..Survey::default()
    };
    for disk::SurvivingDisk {
        name,
        data,
        profile,
    } in disks
    {
        kit.check_deployment(data.about().deployment, &name)?;
        survey.profiles.insert(data.about().region.clone(), profile);
        survey.candidates.push(Candidate {
            name,
            origin: Origin::Disk,
            data,
        });
    }
    let mut sources = Vec::new();
    for location in &request.backups {
        // A named bucket is usually in the store that the Regions were configured with.
        let profile = survey.of_kit.values().find(|it| it.backup("to").is_some());
        let options = bucket_options(request, profile);
        survey
            .audit_sources
            .insert(AuditSource::new(location, &options));
        for source in select::sources(std::slice::from_ref(location), &options)? {
            let found = source.headers().await?;
            if !found
                .iter()
                .any(|it| kit.check_deployment(it.about.deployment, "").is_ok())
            {
                survey.empty_locations.insert(location.to_string());
            }
            sources.push(source);
        }
    }
    // A configured location would hide that the rehearsed copy is stale or incomplete.
    let reads_configured = !request.rehearse || request.backups.is_empty();
    let mut locations: BTreeSet<_> = request.backups.iter().map(Location::to_string).collect();
    // Regions are configured with the absolute path of a directory.
    for location in &request.backups {
        if let Location::Folder(path) = location {
            locations.extend(path.canonicalize().map(|it| it.display().to_string()));
        }
    }
    let mut asked = BTreeSet::new();
    let mut read_sources = 0;
    // Each source may name further locations and addresses.
    loop {
        for profile in survey.known_profiles(&survey.candidates) {
            if let Some(to) = profile
                .backup("to")
                .filter(|to| reads_configured && locations.insert((*to).to_owned()))
            {
                let options = bucket_options(request, Some(&profile));
                match open_configured(to, &options).await {
                    Ok(found) => {
                        let audit =
                            |it: &BackupSource| AuditSource::new(it.archive.location(), &options);
                        survey.audit_sources.extend(found.iter().map(audit));
                        sources.extend(found);
                    }
                    Err(why) => drop(
                        survey
                            .unchecked
                            .insert(format!("the backups in `{to}`: {why}")),
                    ),
                }
            }
        }
        let has_new_backups = std::mem::replace(&mut read_sources, sources.len()) < sources.len();
        if has_new_backups {
            survey.read_backups(kit, &sources).await?;
        }
        let mut addresses = survey.known_addresses(request, kit);
        addresses.retain(|address| !request.rehearse && asked.insert(address.clone()));
        if !has_new_backups && addresses.is_empty() {
            survey.catch_up_with_home(kit).await?;
            survey.check_kit(kit, &sources).await?;
            return Ok(survey);
        }
        survey.ask_nodes(request, kit, addresses).await?;
    }
}

pub(crate) fn describe_empty(locations: &BTreeSet<String>) -> impl Iterator<Item = String> {
    locations
        .iter()
        .map(|it| format!("`{it}` has no readable backups of this deployment"))
}

fn bucket_options(request: &RecoveryRequest, profile: Option<&Profile>) -> BucketOptions {
    let configured = |name| Some(profile?.backup(name)?.to_owned());
    BucketOptions {
        endpoint: request
            .s3_endpoint
            .clone()
            .or_else(|| configured("s3_endpoint")),
        region: request
            .s3_region
            .clone()
            .or_else(|| configured("s3_region")),
        ..BucketOptions::default()
    }
}

/// A configured location may be lost, or may not be mounted on this machine.
async fn open_configured(to: &str, options: &BucketOptions) -> Result<Vec<BackupSource>, String> {
    let location: Location = to.parse().map_err(|error| format!("{error}"))?;
    if matches!(&location, Location::Folder(path) if !path.is_dir()) {
        return Err("this machine has no such directory".into());
    }
    let sources = select::sources(&[location], options).map_err(|error| explain(&error))?;
    for source in &sources {
        // The error may differ each time, and would change the plan's id.
        let listed = source.archive.list().await;
        listed
            .inspect_err(|error| kms_os::say_err!("{}", explain(error)))
            .map_err(|_| "they cannot be listed")?;
    }
    Ok(sources)
}

impl Survey {
    /// Returns the voters of a directory that serve.
    pub(crate) fn serving(&self, directory: &Directory) -> BTreeSet<Region> {
        let leaders = self.nodes.values().filter(|it| is_serving_leader(it));
        let serving = directory.voters.iter().filter(|(region, voter)| {
            leaders
                .clone()
                .any(|it| it.region == region.as_str() && runs(it, voter.incarnation))
        });
        serving.map(|it| it.0.clone()).collect()
    }

    /// Forgets the nodes of a copy that runs beside the deployment with this directory.
    pub(crate) fn forget_nodes_outside(&mut self, directory: &Directory) {
        let voters = directory.voters.values().map(|it| it.incarnation);
        let known = voters.chain(directory.removed.keys().copied());
        self.nodes
            .retain(|_, view| known.clone().any(|it| runs(view, it)));
    }

    /// An old kit still opens the backups from before its replacement, which would pass for
    /// current.
    async fn check_kit(
        &mut self,
        kit: &Kit,
        sources: &[BackupSource],
    ) -> Result<(), RecoveryError> {
        let own: BTreeSet<_> = self.backup_keys.iter().map(|it| it.public().id()).collect();
        let mut newest = BTreeMap::new();
        for source in sources {
            for header in source.headers().await? {
                let opens = header.recipients.iter().any(|it| own.contains(it));
                if kit.check_deployment(header.about.deployment, "").is_ok() {
                    let known = newest
                        .entry((header.about.region, header.about.incarnation))
                        .or_default();
                    *known = (header.about.log_index, opens).max(*known);
                }
            }
        }
        let is_replaced = |it| {
            self.candidates
                .iter()
                .any(|new| new.directory().removed.contains_key(it))
        };
        if newest
            .iter()
            .any(|((_, it), (_, opens))| !opens && !is_replaced(it))
        {
            let warning = "the newest backups are encrypted for another key, so this kit has \
                probably been replaced. Use the one that `meridian kit replace` wrote";
            self.warnings.insert(warning.into());
        }
        let recipient = kit.recipient()?.id();
        let mut roots = self
            .candidates
            .iter()
            .filter_map(|it| it.data.state().trust_root());
        if roots.any(|it| it.replaced_recipients.contains(&recipient)) {
            self.warnings.insert(KitError::Replaced.to_string());
        }
        Ok(())
    }

    /// Returns the leader of a Region that serves.
    pub(crate) fn leader(&self, region: &Region) -> Option<&NodeView> {
        self.nodes
            .values()
            .find(|view| view.region == region.as_str() && is_serving_leader(view))
    }

    /// Returns the profiles of all sources, those that are likely to be newest first.
    pub(crate) fn known_profiles(&self, sources: &[Candidate]) -> Vec<Profile> {
        let recorded = sources
            .iter()
            .filter_map(|it| Profile::recorded(it.data.state()));
        recorded
            .chain(self.profiles.values().chain(self.of_kit.values()).cloned())
            .collect()
    }

    async fn read_backups(
        &mut self,
        kit: &Kit,
        sources: &[BackupSource],
    ) -> Result<(), RecoveryError> {
        self.candidates
            .retain(|candidate| candidate.origin != Origin::Backup);
        self.unreadable.clear();
        let keys = self.backup_keys.clone();
        let mut selection = Selection {
            sources: sources.to_vec(),
            region: None,
            history: None,
            authorities: kit.backup_authorities(),
        };
        for region in selection.regions().await? {
            kms_os::say_err!("Reading the backups of {region}...");
            selection.region = Some(region.clone());
            let histories = match selection.histories(&keys, &|_| {}).await {
                Err(error @ RestoreError::Unusable { .. }) => {
                    self.unreadable.push((region, None, explain(&error)));
                    continue;
                }
                histories => histories?,
            };
            for history in histories {
                let about = &history.summary.about;
                match history.newest {
                    _ if kit.check_deployment(about.deployment, "").is_err() => {}
                    Ok(data) => self
                        .candidates
                        .push(Candidate::of_backup(history.summary.name, data)),
                    Err(error) => {
                        self.unreadable
                            .push((region.clone(), Some(about.clone()), explain(&error)))
                    }
                }
            }
        }
        Ok(())
    }

    fn known_addresses(&self, request: &RecoveryRequest, kit: &Kit) -> BTreeSet<String> {
        let mut all: BTreeSet<_> = request.peers.iter().cloned().collect();
        all.extend(
            kit.contacts
                .iter()
                .flat_map(|contact| contact.nodes.clone()),
        );
        all.extend(
            self.known_profiles(&self.candidates)
                .into_iter()
                .flat_map(|it| it.peers.into_values().flatten()),
        );
        all.extend(
            self.nodes
                .values()
                .flat_map(|view| &view.members)
                .map(|it| it.cluster.clone()),
        );
        for Candidate { data, .. } in &self.candidates {
            all.extend(data.members().map(|(_, cluster, _)| cluster.to_owned()));
            if let Some(directory) = data.state().directory() {
                all.extend(directory.links.values().flatten().cloned());
                let announced = directory
                    .voters
                    .keys()
                    .filter_map(|it| data.state().announced_addresses(it));
                all.extend(announced.flat_map(|it| it.nodes.clone()));
            }
        }
        all
    }

    /// Reads a running identity home again if a Region that was read after it has later IAM
    /// records. Otherwise the plan would list those as unproven, and get another id in each run.
    async fn catch_up_with_home(&mut self, kit: &Kit) -> Result<(), RecoveryError> {
        let authorities = crate::kit::ordered_authorities(kit, &Sources::of(&self.candidates));
        let position = |it: &Candidate| it.data.state().identity().position().clone();
        let newest = self.candidates.iter().map(position).max();
        for home in &mut self.candidates {
            if let Origin::Running(address) = &home.origin
                && home.data.state().is_identity_home()
                && Some(position(home)) < newest
            {
                let mut leader = kit.operator(&authorities)?.connect(address).await?;
                let data = crate::kit::read_region(kit, &mut leader).await?;
                if data.about().incarnation == home.data.about().incarnation {
                    home.data = data;
                }
            }
        }
        Ok(())
    }

    async fn ask_nodes(
        &mut self,
        request: &RecoveryRequest,
        kit: &Kit,
        addresses: BTreeSet<String>,
    ) -> Result<(), RecoveryError> {
        let operator = kit.operator(&crate::kit::ordered_authorities(
            kit,
            &Sources::of(&self.candidates),
        ))?;
        let asked = addresses.into_iter().map(async |address| {
            let listens = net::connect(&address, net::Staleness::Allowed, CONNECT_TIMEOUT).await;
            drop(listens.ok()?);
            Some((operator.status(&address).await, address))
        });
        for (status, address) in join_all(asked).await.into_iter().flatten() {
            let Ok(view) = status.inspect_err(|error| kms_os::say_err!("{}", explain(error)))
            else {
                self.unchecked.insert(format!(
                    "{address}, which accepts connections but does not respond to this kit: a node may be running there"
                ));
                continue;
            };
            let region: Region = view.region.parse().map_err(|_| OperatorError::NoRegion)?;
            let is_data = !view.domain_keys.is_empty();
            if is_serving_leader(&view)
                && is_data
                && !request.is_lost(&region)
                && !self.nodes.values().any(|it| {
                    is_serving_leader(it)
                        && (&it.region, &it.incarnation) == (&view.region, &view.incarnation)
                })
            {
                kms_os::say_err!("Reading the state of {region}...");
                let read =
                    crate::kit::read_region(kit, &mut operator.connect(&address).await?).await;
                if read.is_err()
                    && let Ok(view) =
                        DeploymentView::of(&mut operator.connect(&address).await?).await
                    && let Some(root) = view.registration().as_ref().and_then(public::trust_root)
                    && root.replaced_recipients.contains(&kit.recipient()?.id())
                {
                    return Err(KitError::Replaced.into());
                }
                let data = read.map_err(|error| {
                    RecoveryError::PeerUnreadable(region.clone(), explain(&error))
                })?;
                if data.about().region != region {
                    return Err(RecoveryError::PeerUnreadable(
                        region,
                        "it sent another Region's".into(),
                    ));
                }
                kit.check_deployment(data.about().deployment, &address)?;
                let origin = Origin::Running(address.clone());
                self.candidates.push(Candidate {
                    name: address.clone(),
                    origin,
                    data,
                });
            }
            self.nodes.insert(address, view);
        }
        Ok(())
    }
}

fn is_serving_leader(view: &NodeView) -> bool {
    view.is_leader() && view.ready != Some(false)
}

fn runs(view: &NodeView, incarnation: Incarnation) -> bool {
    view.incarnation == Some(incarnation.to_string())
}
