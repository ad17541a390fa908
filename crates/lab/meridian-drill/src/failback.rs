//! Finds the user's keys that a drill has left with another primary on a running local cluster,
//! and the commands that move them back.

use futures::future::join_all;
use kms_admin::{
    admin_messages::{RegionRegistersRequest, RegisterView},
    operator::Operator,
};
use kms_types::{KeyId, KeyIdKind, Region};
use meridian_local::{
    layout::{Cluster, DataDir, RegionPlan},
    operator::LocalOperator,
};
use sha2::{Digest, Sha256};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

use crate::callers::Callers;

/// Long enough for a Region that an interrupted drill has only just started.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The primary Region of each multi-Region key, by key id.
type Primaries = BTreeMap<String, Region>;

pub(crate) struct Failback {
    dir: DataDir,
    cluster: Arc<Cluster>,
    original: RefCell<Primaries>,
    /// Whether a Region did not respond when those were noted.
    has_gap: Cell<bool>,
}

impl Failback {
    pub(crate) fn new(dir: DataDir, cluster: Arc<Cluster>) -> Self {
        Self {
            dir,
            cluster,
            original: RefCell::default(),
            has_gap: Cell::default(),
        }
    }

    /// Notes the primary of each key that was not seen before.
    pub(crate) async fn note_primaries(&self) {
        let (primaries, is_complete) = self.primaries(Instant::now()).await;
        self.has_gap.set(self.has_gap.get() || !is_complete);
        for (key, primary) in primaries {
            self.original.borrow_mut().entry(key).or_insert(primary);
        }
    }

    /// Returns the lines to print; none if every key is where it was.
    pub(crate) async fn advice(&self) -> Vec<String> {
        let (primaries, is_complete) = self.primaries(Instant::now() + QUERY_TIMEOUT).await;
        let regions = Vec::from_iter(self.cluster.data_regions().map(|it| it.name.clone()));
        let callers = Callers::new(&self.cluster.endpoint(), &regions, Arc::default());
        let dir = self.dir.root().to_string_lossy();
        let identity_key = identity_key(&self.cluster);
        let mut lines = Vec::new();
        for (key, before) in self.original.take() {
            let Some(now) = primaries.get(&key).filter(|now| **now != before) else {
                continue;
            };
            let what = match Some(&key) == identity_key.as_ref() {
                true => "the identity home",
                false if is_drill_key(&callers, &regions, &key).await => continue,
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
                "\nThe drill left another Region promoted. To fail back, run:".into(),
            );
        }
        if !is_complete || self.has_gap.get() {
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
        let mut leader = operator.connect_leader(region).await.ok()?;
        let mut all: Vec<RegisterView> = Vec::new();
        loop {
            let request = RegionRegistersRequest {
                after: all.last().map(|it| it.key.clone()).unwrap_or_default(),
                most: u32::MAX,
                key: String::new(),
            };
            let page = leader.region_registers(request).await.ok()?;
            all.extend(page.registers);
            if !page.more {
                return Some(all);
            }
        }
    }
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

/// Goes by the description, to recognize the keys of earlier drills too.
async fn is_drill_key(callers: &Callers, regions: &[Region], key: &str) -> bool {
    // A replica starts without a description, so any Region may be the one that has it.
    let describe = |region| callers.describe_key(region, key);
    let responses = join_all(regions.iter().map(describe)).await;
    responses
        .iter()
        .flatten()
        .filter_map(|key| key.description.as_deref())
        .any(|it| it == "drill" || it.starts_with("drill change "))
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
