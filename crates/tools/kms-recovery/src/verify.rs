//! Waits for the recovered nodes, and checks that each one decrypts and authenticates.

use futures::future::join_all;
use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{CheckRecoveryRequest, ClockReply, ConfirmClockRequest},
    operator::{NodeView, Operator},
    pins::{PinStore, PinnedClient},
};
use kms_client::sweep::Progress;
use kms_os::{error::explain, system::now};
use kms_procedures::{files::node_name, kit::Kit};
use kms_types::{
    Region,
    limits::{MOST_CLOCK_STEP_MS, SIGNATURE_WINDOW_MS},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub use crate::client_check::clients_trust;
use crate::{
    client_check::{self, ClientCheck},
    error::RecoveryError,
    journal::{Journal, WrittenRegion},
};

const PAUSE: Duration = Duration::from_millis(250);
/// The interval between reports of what is still awaited.
pub const PROGRESS_EVERY: Duration = Duration::from_secs(10);
const FIRST_BACKUP_LIMIT: Duration = Duration::from_secs(15);

/// The result of checking the recovered nodes.
#[derive(Debug, Default)]
pub struct Verification {
    /// What still fails when the time is up.
    pub problems: Vec<String>,
    /// The nodes to which no client request was possible, each with the reason.
    pub unchecked: Vec<String>,
}

/// What recovered Regions still need, although they serve.
#[derive(Debug, Default)]
pub struct Warnings {
    /// One sentence for each Region that needs something, or could not be checked.
    pub texts: Vec<String>,
    /// Whether a Region could not be checked.
    pub is_partial: bool,
    /// Whether something that a Region is configured to do has failed.
    pub has_failure: bool,
}

enum Warning {
    Found(String),
    Failed(String),
    Unchecked(String),
}

impl FromIterator<Warning> for Warnings {
    fn from_iter<I: IntoIterator<Item = Warning>>(warnings: I) -> Self {
        let mut all = Self::default();
        for warning in warnings {
            all.is_partial |= matches!(warning, Warning::Unchecked(_));
            all.has_failure |= matches!(warning, Warning::Failed(_));
            let (Warning::Found(text) | Warning::Failed(text) | Warning::Unchecked(text)) = warning;
            all.texts.push(text);
        }
        all
    }
}

/// Checks until no problem is left or the time is up. Shows problems after `quiet_for`.
pub async fn run(
    kit: &Kit,
    journal: &Journal,
    pins: PinStore,
    limit: Duration,
    quiet_for: Duration,
) -> Result<Verification, RecoveryError> {
    let access = Access::new(
        kit.operator(&journal.authorities)?.with_pins(pins),
        journal.contacts.clone(),
    );
    let began = Instant::now();
    let mut progress_at = began + quiet_for;
    let progress = Progress::start();
    let total = journal.nodes().count();
    let mut has_secrets = false;
    let mut shown = Vec::new();
    loop {
        let mut problems = Vec::new();
        let checks = journal.regions.iter().flat_map(|(region, written)| {
            written.nodes.iter().map(async |(node, address)| {
                let found = check_node(access.operator(), written, address).await;
                let found = found.unwrap_or_else(|error| Some(explain(&error)))?;
                Some(format!("{}: {found}", node_name(region, *node)))
            })
        });
        problems.extend(join_all(checks).await.into_iter().flatten());
        // After that time, the problems themselves are shown.
        if began.elapsed() < quiet_for {
            progress.show(format_args!(
                "Nodes checked: {} of {total}",
                total - problems.len()
            ));
        }
        if !has_secrets {
            match restore_secrets(kit, journal, &access).await {
                Ok(true) => has_secrets = true,
                Ok(false) => problems.push("no Region has become the identity home".into()),
                Err(error) => problems.push(format!("the identity home: {}", explain(&error))),
            }
        }
        let found = match problems.is_empty() {
            true => check_clients(kit, journal).await?,
            false => Verification {
                problems,
                unchecked: Vec::new(),
            },
        };
        if found.problems.is_empty() || began.elapsed() >= limit {
            return Ok(found);
        }
        if Instant::now() >= progress_at && found.problems != shown {
            progress_at = Instant::now() + PROGRESS_EVERY;
            kms_os::say_err!("Waiting for:\n  {}", found.problems.join("\n  "));
            shown = found.problems;
        }
        sleep(PAUSE).await;
    }
}

async fn check_clients(kit: &Kit, journal: &Journal) -> Result<Verification, RecoveryError> {
    let keys = kit.backup_keys()?;
    let mut found = Verification::default();
    for (region, written) in &journal.regions {
        let Some(access) = &written.client else {
            found.unchecked.push(format!(
                "no client request was sent to {region}, which an earlier release wrote"
            ));
            continue;
        };
        let checks = access
            .addresses
            .values()
            .map(|it| client_check::run(access, &keys, region, it));
        for (node, check) in access.addresses.keys().zip(join_all(checks).await) {
            let node = node_name(region, *node);
            match check {
                ClientCheck::Served => {}
                ClientCheck::Unavailable(why) => found.problems.push(format!("{node}: {why}")),
                ClientCheck::NotChecked(why) => found.unchecked.push(format!(
                    "a client's request to {node} did not succeed: {why}"
                )),
            }
        }
    }
    Ok(found)
}

/// Lets each recovered Region follow its clocks, if this machine's agrees and nothing falls due by
/// that. Returns a warning for each whose time still waits.
pub async fn confirm_clocks(kit: &Kit, journal: &Journal) -> Result<Warnings, RecoveryError> {
    let access = Access::new(
        kit.operator(&journal.authorities)?,
        journal.contacts.clone(),
    );
    let is_held =
        |it: &ClockReply| it.calendar_ms.saturating_sub(it.region_time_ms) > MOST_CLOCK_STEP_MS;
    let checks = journal.regions.keys().map(async |region| {
        let clock = async |leader: &mut AdminClient| {
            let shown = leader.clock(Default::default()).await?;
            let calendar_ms = now().as_millis();
            let agrees = shown.calendar_ms.abs_diff(calendar_ms) <= SIGNATURE_WINDOW_MS;
            if !is_held(&shown) || !agrees || shown.falls_due_count > 0 {
                return Ok(shown);
            }
            let request = ConfirmClockRequest {
                confirmation: region.to_string(),
                calendar_ms,
            };
            Ok(leader.confirm_clock(request).await?)
        };
        let text = |problem: &str| {
            format!(
                "the time of {region} {problem}. Review it with \
                 `meridian region clock --in {region}`, and then add `--confirm {region}`"
            )
        };
        match access.command(Some(region), clock).await {
            Ok(it) if !is_held(&it) => None,
            Ok(_) => Some(Warning::Failed(text(
                "is still that of its backup, so rotations and deletions wait",
            ))),
            Err(error) => Some(Warning::Unchecked(text(&format!(
                "could not be checked ({})",
                explain(&error)
            )))),
        }
    });
    Ok(join_all(checks).await.into_iter().flatten().collect())
}

/// Says what has been checked.
pub fn summary(journal: &Journal) -> String {
    format!(
        "Nodes that serve and accept their access keys: {}. Test ciphertexts that decrypt, \
         including those of internal keys: {}.",
        journal.nodes().count(),
        journal.ciphertext_count()
    )
}

/// Returns a warning for each recovered data Region that is not known to have a new backup.
pub async fn backup_warnings(kit: &Kit, journal: &Journal) -> Result<Warnings, RecoveryError> {
    let operator = kit.operator(&journal.authorities)?;
    let regions = journal.regions.iter();
    let checks = regions.map(|(region, written)| wait_for_backup(&operator, region, written));
    Ok(join_all(checks).await.into_iter().flatten().collect())
}

async fn wait_for_backup(
    operator: &Operator,
    region: &Region,
    written: &WrittenRegion,
) -> Option<Warning> {
    let began = Instant::now();
    loop {
        let is_late = began.elapsed() >= FIRST_BACKUP_LIMIT;
        let views = join_all(written.nodes.values().map(|it| operator.status(it))).await;
        let pending = match views.into_iter().flatten().find(NodeView::is_leader) {
            None => "could not be checked for backups: no leader responds",
            Some(leader) => {
                let is_witness = leader.domain_keys.is_empty();
                if is_witness || leader.backup.is_some() {
                    return None;
                }
                if leader.backups_configured == Some(false) {
                    return Some(Warning::Found(format!(
                        "{region} makes no backups: add [backup] to its configuration"
                    )));
                }
                // An attempt from before the nodes were unlocked is repeated within this time.
                if let Some(alarm) = leader.backup_failure.filter(|_| is_late) {
                    return Some(Warning::Failed(format!("{region} cannot back up: {alarm}")));
                }
                "has not finished a backup yet"
            }
        };
        if is_late {
            return Some(Warning::Unchecked(format!("{region} {pending}")));
        }
        sleep(PAUSE).await;
    }
}

/// Returns the node's first problem.
async fn check_node(
    operator: &Operator,
    written: &WrittenRegion,
    address: &str,
) -> Result<Option<String>, RecoveryError> {
    if operator.status(address).await?.incarnation != Some(written.incarnation.to_string()) {
        return Ok(Some(format!(
            "{address} runs another directory than this recovery's"
        )));
    }
    let ciphertexts = written.ciphertexts.iter().map(|it| it.0.clone()).collect();
    let mut node = operator.connect(address).await?;
    let reply = node
        .check_recovery(CheckRecoveryRequest { ciphertexts })
        .await?;
    let is_planned = |problem: &String| {
        written
            .missing
            .iter()
            .any(|id| problem.ends_with(&format!("access key {id}")))
    };
    Ok(reply
        .problems
        .into_iter()
        .find(|problem| !is_planned(problem)))
}

/// Returns `false` while no Region is the identity home.
async fn restore_secrets(
    kit: &Kit,
    journal: &Journal,
    access: &Access,
) -> Result<bool, RecoveryError> {
    let addresses = journal.contacts.iter().flat_map(|contact| &contact.nodes);
    let views = join_all(addresses.map(|address| access.operator().status(address))).await;
    let home = views.iter().flatten().find_map(|view| {
        let region = access
            .data_regions()
            .find(|it| it.as_str() == view.region)?;
        let is_home = view.identity.home.as_ref() == Some(&view.region);
        Some((region, view.leader_address().filter(|_| is_home)?))
    });
    let Some((region, address)) = home else {
        return Ok(false);
    };
    if journal.secrets.is_empty() {
        return Ok(true);
    }
    let keys = kit.backup_keys()?;
    let secrets = journal.secrets.iter().filter_map(|(id, sealed)| {
        Some((
            id.clone(),
            keys.iter().find_map(|key| key.open(id, &sealed.0))?,
        ))
    });
    let home = access.operator().connect(address).await?;
    let mut home = PinnedClient::new(access, region, &home).await?;
    kit.restore_secrets(&mut home, &secrets.collect::<Vec<_>>())
        .await?;
    Ok(true)
}
