//! Moves the user's keys back that a drill has promoted on a running local cluster.

use futures::future::join_all;
use kms_admin::{
    access::Access, admin_messages::RegisterView, confirm::ConfirmArgs, operator::Operator,
};
use kms_os::say_err;
use kms_procedures::{
    Remainder, facts,
    failback::Failback,
    home_secrets::HomeSecrets,
    promotion::{Promotion, PromotionScope},
    registers,
};
use kms_types::{KeyId, KeyIdKind, Region};
use meridian_local::{
    layout::{Cluster, DataDir, RegionPlan},
    operator::LocalOperator,
};
use sha2::{Digest, Sha256};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

/// Long enough for a Region that an interrupted drill has only just started.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The primary Region of each multi-Region key, by key id.
type Primaries = BTreeMap<String, Region>;

pub(crate) struct OriginalPrimaries {
    dir: DataDir,
    cluster: Arc<Cluster>,
    /// Without commands, only the user can have called UpdatePrimaryRegion.
    has_commands: bool,
    original: RefCell<Primaries>,
    /// Whether a Region did not respond when those were noted.
    has_gap: Cell<bool>,
}

impl OriginalPrimaries {
    pub(crate) fn new(dir: DataDir, cluster: Arc<Cluster>, has_commands: bool) -> Self {
        Self {
            dir,
            cluster,
            has_commands,
            original: RefCell::default(),
            has_gap: Cell::default(),
        }
    }

    /// Notes the primary of each key that was not seen before.
    pub(crate) async fn note(&self) {
        let (primaries, is_complete) = self.primaries(Instant::now()).await;
        self.has_gap.set(self.has_gap.get() || !is_complete);
        for (key, primary) in primaries {
            self.original.borrow_mut().entry(key).or_insert(primary);
        }
    }

    /// Moves the keys back, apart from the drill's own. Returns the lines that say what is left.
    pub(crate) async fn restore(&self, access: &Access, own: &BTreeSet<String>) -> Vec<String> {
        let mut original = self.original.take();
        original.retain(|key, _| !own.contains(key));
        let mut lines = Vec::new();
        for region in self.cluster.data_regions() {
            let to = &region.name;
            // What the user had promoted before the drill stays where it is.
            let others = original.iter().filter(|(_, primary)| *primary != to);
            let failback = Failback {
                access,
                to,
                except: &others.map(|(key, _)| key).chain(own).cloned().collect(),
                wait: CATCH_UP_TIMEOUT,
                accepts_iam_loss: false,
                // A local cluster has its recovery key.
                secrets: &HomeSecrets::None,
            };
            // The registers show below which keys have not moved.
            let report = failback.run().await.unwrap_or_default();
            if !report.returned.is_empty() {
                say_err!("Failed back to {to}.");
                let remainders = report.remainders.iter();
                let open = remainders.filter(|it| !matches!(it, Remainder::KeysSkipped(_)));
                lines.extend(open.map(|remainder| format!("In {to}: {remainder}")));
            }
        }
        // A command may have moved keys by UpdatePrimaryRegion, which a failback does not undo.
        for (key, before, _) in self.moved(&original).await {
            let Some(key) = key.parse().ok().filter(|_| self.has_commands) else {
                continue;
            };
            let promotion = Promotion {
                access,
                scope: PromotionScope::Key(key),
                candidate: Some(before.clone()),
                is_unsafe: false,
                accepts_iam_loss: false,
                confirm: &ConfirmArgs::typed(""),
                secrets: &HomeSecrets::None,
            };
            // Thousands of keys must not each wait for a Region that is down.
            if promotion.run().await.is_err() {
                break;
            }
            say_err!("Moved {key} back to {before}.");
        }
        lines.extend(self.advice(&original).await);
        lines
    }

    /// Returns each key that has another primary, with the former and the present one.
    async fn moved<'a>(&self, original: &'a Primaries) -> Vec<(String, &'a Region, Region)> {
        let (primaries, is_complete) = self.primaries(Instant::now() + QUERY_TIMEOUT).await;
        self.has_gap.set(self.has_gap.get() || !is_complete);
        let moved = primaries.into_iter().filter_map(|(key, now)| {
            let before = original.get(&key).filter(|before| **before != now)?;
            Some((key, before, now))
        });
        moved.collect()
    }

    async fn advice(&self, original: &Primaries) -> Vec<String> {
        let dir = self.dir.root().to_string_lossy();
        let identity_key = identity_key(&self.cluster);
        let mut lines = Vec::new();
        for (key, before, now) in self.moved(original).await {
            let what = match Some(&key) == identity_key.as_ref() {
                true => "the identity home",
                false => "primary",
            };
            // Unlike UpdatePrimaryRegion, this reaches the identity key and every account's keys.
            lines.push(format!(
                "  meridian key promote {key} --in {before} --data-dir {}  # {what} is now {now}",
                shell_words::quote(&dir)
            ));
        }
        if !lines.is_empty() {
            lines.insert(
                0,
                "\nThese keys have another primary than before the drill. To move them back, run:"
                    .into(),
            );
        }
        if self.has_gap.get() {
            lines.push(
                "Could not check every Region for promoted keys; see `meridian region registers`."
                    .into(),
            );
        }
        lines
    }

    /// The flag is `false` if a Region did not respond.
    async fn primaries(&self, retry_until: Instant) -> (Primaries, bool) {
        let queries = self.cluster.data_regions().map(async |region| {
            loop {
                match timeout(QUERY_TIMEOUT, self.registers(region)).await {
                    Ok(None) if Instant::now() < retry_until => sleep(QUERY_TIMEOUT / 100).await,
                    registers => return registers.ok().flatten(),
                }
            }
        });
        let responses = join_all(queries).await;
        let is_complete = responses.iter().all(Option::is_some);
        (
            newest(responses.into_iter().flatten().flatten().collect()),
            is_complete,
        )
    }

    async fn registers(&self, region: &RegionPlan) -> Option<Vec<RegisterView>> {
        let operator = Operator::of_cluster(&self.dir).ok()?;
        let leader = operator.connect_leader(region).await.ok()?;
        let mut all = Vec::new();
        let read = registers::for_each(leader, None, |register, _| all.push(register.clone()));
        read.await.ok().map(|()| all)
    }
}

/// Returns a key whose deletion would begin, in this Region, if another one became its primary.
pub(crate) async fn key_at_risk(
    access: &Access,
    region: &Region,
) -> Result<Option<KeyId>, Box<dyn std::error::Error>> {
    let facts = facts::read(access.leader(Some(region)).await?).await?;
    Ok(facts.waiting_for_replicas(region))
}

/// A Region that has just returned still names itself, so the highest epoch decides.
fn newest(mut registers: Vec<RegisterView>) -> Primaries {
    registers.sort_by_cached_key(|it| {
        let (epoch, rest) = it.committed.split_once('@')?;
        let (region, sequence) = rest.rsplit_once('.')?;
        Some((
            epoch.parse::<u64>().ok()?,
            region.to_owned(),
            sequence.parse::<u64>().ok()?,
        ))
    });
    let primary = |it: RegisterView| Some((it.key, it.primary.parse().ok()?));
    registers.into_iter().filter_map(primary).collect()
}

/// As `kms_state::iam::identity_key_id`: no API returns the id, and a drill links no node's code.
fn identity_key(cluster: &Cluster) -> Option<String> {
    let hash = Sha256::new_with_prefix(b"meridian/v1/identity-key");
    let hash = hash.chain_update(cluster.deployment.bytes()).finalize();
    Some(KeyId::from_parts(KeyIdKind::MultiRegion, *hash.first_chunk()?).to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_that_has_missed_a_promotion_is_not_believed() {
        let mut registers = [
            ("10@eu-west-1.1", "eu-west-1"),
            ("9@us-east-1.7", "us-east-1"),
            ("", ""),
        ]
        .map(|(committed, primary)| RegisterView {
            key: "k".into(),
            committed: committed.into(),
            primary: primary.into(),
            ..RegisterView::default()
        });
        for _ in 0..3 {
            registers.rotate_left(1);
            assert_eq!(newest(registers.to_vec())["k"].as_str(), "eu-west-1");
        }
    }
}
