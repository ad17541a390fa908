//! Waits for the recovered nodes, and checks that each one decrypts and authenticates.

use futures::future::join_all;
use kms_admin::{admin_messages::CheckRecoveryRequest, operator::Operator};
use std::time::Duration;
use tokio::time::{Instant, sleep};

use super::journal::{Journal, WrittenRegion};
use crate::{directories::node_name, failure::Failure, kit::keys::Kit, operate::access::Access};

const PAUSE: Duration = Duration::from_millis(250);
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// Returns the problems that are left when the time is up.
pub(super) async fn run(
    kit: &Kit,
    journal: &Journal,
    limit: Duration,
) -> Result<Vec<String>, Failure> {
    let access = Access::new(
        kit.operator(&journal.authorities)?,
        journal.contacts.clone(),
    );
    let began = Instant::now();
    let mut told_at = began;
    let mut has_secrets = false;
    loop {
        let mut problems = Vec::new();
        let checks = journal.regions.iter().flat_map(|(region, written)| {
            written.nodes.iter().map(async |(node, address)| {
                let found = check_node(access.operator(), written, address).await;
                let found = found.unwrap_or_else(|error| Some(error.explain()))?;
                Some(format!("{}: {found}", node_name(region, *node)))
            })
        });
        problems.extend(join_all(checks).await.into_iter().flatten());
        if !has_secrets {
            match restore_secrets(kit, journal, &access).await {
                Ok(true) => has_secrets = true,
                Ok(false) => problems.push("no Region has become the identity home".into()),
                Err(error) => problems.push(format!("the identity home: {}", error.explain())),
            }
        }
        if problems.is_empty() || began.elapsed() >= limit {
            return Ok(problems);
        }
        if told_at.elapsed() >= PROGRESS_EVERY {
            told_at = Instant::now();
            kms_os::say_err!("Waiting for:\n  {}", problems.join("\n  "));
        }
        sleep(PAUSE).await;
    }
}

pub(super) fn summary(journal: &Journal) -> String {
    format!(
        "Nodes that serve and accept their access keys: {}. Test ciphertexts that decrypt: {}.",
        journal.nodes().count(),
        journal.ciphertext_count()
    )
}

/// Returns the node's first problem.
async fn check_node(
    operator: &Operator,
    written: &WrittenRegion,
    address: &str,
) -> Result<Option<String>, Failure> {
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
async fn restore_secrets(kit: &Kit, journal: &Journal, access: &Access) -> Result<bool, Failure> {
    let addresses = journal.contacts.iter().flat_map(|contact| &contact.nodes);
    let views = join_all(addresses.map(|address| access.operator().status(address))).await;
    let home = views
        .iter()
        .flatten()
        .find(|it| it.identity.home.as_ref() == Some(&it.region));
    let Some(address) = home.and_then(|view| view.leader_address()) else {
        return Ok(false);
    };
    let keys = kit.backup_keys()?;
    let secrets = journal.secrets.iter().filter_map(|(id, sealed)| {
        Some((
            id.clone(),
            keys.iter().find_map(|key| key.open(id, &sealed.0))?,
        ))
    });
    let mut home = access.operator().connect(address).await?;
    kit.restore_secrets(&mut home, &secrets.collect::<Vec<_>>())
        .await?;
    Ok(true)
}
