//! Reads the source of a restore, and looks beyond it at other backups and at running Regions.

use futures::future::join_all;
use kms_admin::OperatorOrders;
use kms_crypto::RecoveryKey;
use kms_node::{
    NodeConfig,
    backup::{About, BackupName, Location},
    config::BackupConfig,
};
use kms_os::{
    error::{cannot_create, explain, io_error},
    net,
};
use kms_region::{Order, OrderAuthority};
use kms_state::{OperatorKey, SignedOrder, TrustRoot};
use kms_types::Region;
use std::{sync::Arc, time::Duration};

use crate::{
    aws,
    backup::{BackupSource, History, Selection},
    candidate::Candidate,
    error::RecoveryError,
    recovered::Recovered,
    request::RecoveryRequest,
    select,
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// A lost bucket must not hold up a restore from elsewhere.
const LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads the newest state of the backups and the history that a request names.
pub async fn read_backups(
    request: &RecoveryRequest,
    keys: &[Arc<RecoveryKey>],
    config: &NodeConfig,
) -> Result<Recovered, RecoveryError> {
    let bucket = config.backup.as_ref().map(BackupConfig::bucket);
    let sources = select::sources(&request.backups, &bucket.unwrap_or_default())?;
    let history = request.histories.first().cloned();
    select::newest(
        Selection {
            history,
            ..selection(sources, config)
        },
        keys,
    )
    .await
}

fn selection(sources: Vec<BackupSource>, config: &NodeConfig) -> Selection {
    Selection {
        sources,
        region: Some(config.region.clone()),
        history: None,
        // Without the file, the plan says that the signer's authority is unknown.
        authorities: kms_os::file::read_to_string(&config.tls.ca).unwrap_or_default(),
    }
}

/// Returns the other Regions that accept connections at a known address.
pub(super) async fn listening_peers(found: &Recovered, config: &NodeConfig) -> Vec<Region> {
    let mut peers = config.peer_regions();
    peers.extend(
        found
            .state()
            .directory()
            .map(|it| it.links.clone())
            .unwrap_or_default(),
    );
    peers.retain(|peer, _| *peer != config.region && found.about().voters.contains(peer));
    let probes = peers.into_iter().map(|(peer, nodes)| async move {
        let attempts = nodes
            .iter()
            .map(|at| net::connect(at, net::Staleness::Allowed, CONNECT_TIMEOUT));
        join_all(attempts)
            .await
            .iter()
            .any(Result::is_ok)
            .then_some(peer)
    });
    join_all(probes).await.into_iter().flatten().collect()
}

/// Opens the named and the configured locations, and notes a newer backup in the configured one.
async fn locations(
    named: &[Location],
    found: &Recovered,
    config: &NodeConfig,
    notes: &mut Vec<String>,
) -> Vec<BackupSource> {
    let bucket = config
        .backup
        .as_ref()
        .map(BackupConfig::bucket)
        .unwrap_or_default();
    let open = |place| aws::open_with(place, bucket.clone());
    let mut archives: Vec<_> = named
        .iter()
        .flat_map(|it| open(it.clone().of_backup().0))
        .collect();
    if let Some(to) = config
        .backup
        .as_ref()
        .map(|it| &it.to)
        .filter(|to| !named.contains(to))
    {
        let list = async {
            let archive = open(to.clone())?;
            let files = archive.list().await?;
            archives.push(archive);
            Ok::<_, kms_node::backup::ArchiveError>(files)
        };
        let about = found.about();
        let is_later = |it: &BackupName| {
            *it.region() == about.region
                && (it.region_time().as_secs(), it.log_index())
                    > (about.region_time.as_secs(), about.log_index)
        };
        notes.extend(match tokio::time::timeout(LIST_TIMEOUT, list).await {
            Ok(Ok(files)) => files.iter().flat_map(|file| file.name.parse()).filter(is_later).max().map(|name| {
                format!("The configured location `{to}` has a newer backup, `{name}`: name the location to use it.")
            }),
            Ok(Err(error)) => Some(format!("Could not check `{to}` for newer backups: {}.", explain(&error))),
            Err(_) => Some(format!("Could not check `{to}` for newer backups: it does not respond.")),
        });
    }
    // A location lists only files with the usual names.
    let files = select::sources(named, &bucket)
        .into_iter()
        .flatten()
        .filter(|it| it.name.is_some());
    let places = archives.into_iter().map(|archive| BackupSource {
        archive,
        name: None,
    });
    places.chain(files).collect()
}

/// Reads the Region's other histories. For a Region that is restored alone, it also reads the other
/// Regions' backups: they will follow its records when they are added again, and would lose
/// whatever it lacks. Also returns whether a history could not be read.
pub(super) async fn other_sources(
    request: &RecoveryRequest,
    found: &Recovered,
    keys: &[Arc<RecoveryKey>],
    config: &NodeConfig,
    notes: &mut Vec<String>,
) -> (Vec<Candidate>, bool) {
    let mut selection = selection(
        locations(&request.backups, found, config, notes).await,
        config,
    );
    let mut others = Vec::new();
    let mut is_partial = false;
    let mut note = |error| {
        is_partial = true;
        notes.push(format!(
            "Could not compare it with other backups: {}.",
            explain(&error)
        ))
    };
    for history in other_histories(found, &selection, keys, request.carries())
        .await
        .map_err(&mut note)
        .unwrap_or_default()
    {
        others.extend(
            history
                .newest
                .map(|it| Candidate::of_backup(history.summary.name, it))
                .map_err(RecoveryError::from)
                .map_err(&mut note),
        );
    }
    let directory = found.state().directory().cloned().unwrap_or_default();
    let is_needed = |it: &&Region| {
        config.invitation.is_none() && **it != config.region && directory.is_data(it)
    };
    for region in directory.voters.keys().filter(is_needed) {
        selection.region = Some(region.clone());
        let histories = selection.histories(keys, &|_| {}).await.unwrap_or_default();
        let states = histories.into_iter().flat_map(|history| history.newest);
        let states = states.filter(|it| directory.is_present(region, it.about.incarnation));
        match <[_; 1]>::try_from(Vec::from_iter(states)) {
            Ok([state]) => others.push(Candidate::of_backup(region.to_string(), state)),
            Err(_) => notes.push(format!(
                "Could not check the backups of `{region}`, which may have newer key material. \
                 `meridian recover` combines all Regions."
            )),
        }
    }
    (others, is_partial)
}

/// Only other Regions' orders need verifying, so without them the node needs no `ca.pem` yet.
pub(super) fn verifier(
    config: &NodeConfig,
    has_regions: bool,
) -> Result<Box<dyn OrderAuthority>, RecoveryError> {
    if !has_regions {
        return Ok(Box::new(NoAuthority));
    }
    let pem = kms_os::file::read(&config.tls.ca).map_err(io_error("read", &config.tls.ca))?;
    Ok(Box::new(
        OperatorOrders::from_pem(&pem).map_err(cannot_create("a verifier"))?,
    ))
}

#[derive(Debug)]
struct NoAuthority;

impl OrderAuthority for NoAuthority {
    fn read(&self, _: &SignedOrder, _: Option<&TrustRoot>) -> Option<Order> {
        None
    }

    fn signer(&self, _: &SignedOrder) -> Option<OperatorKey> {
        None
    }
}

async fn other_histories(
    found: &Recovered,
    selection: &Selection,
    keys: &[Arc<RecoveryKey>],
    reads_all: bool,
) -> Result<Vec<History>, RecoveryError> {
    let own = &found.about;
    let is_other = |about: &About| {
        (about.deployment, &about.region) == (own.deployment, &own.region)
            && (about.incarnation != own.incarnation
                || about.log_index > own.log_index
                || about
                    .position()
                    .is_some_and(|it| !found.state().has_been_at(&it)))
    };
    // Usually the headers show that there is none, which saves decrypting everything again.
    let mut has_other = reads_all;
    for source in &selection.sources {
        has_other |= source.headers().await?.iter().any(|it| is_other(&it.about));
    }
    if !has_other {
        return Ok(Vec::new());
    }
    if keys.is_empty() {
        return Err(RecoveryError::Description(
            "only `meridian recover` reads both a disk and backups".into(),
        ));
    }
    let histories = selection.histories(keys, &|_| {}).await?.into_iter();
    let has_damage = |it: &History| {
        it.newest
            .as_ref()
            .is_ok_and(|it| it.about.deployment == own.deployment && !it.left_out.is_empty())
    };
    Ok(histories
        .filter(|it| is_other(&it.summary.about) || has_damage(it))
        .collect())
}
