//! Decrypts the application's ciphertexts beside the steps, so that a drill keeps its timing.
//!
//! The requests go straight to the nodes. At the gateway they would use up the faults of calls.

use kms_admin::operator::Operator;
use kms_client::CallError;
use kms_failover::outage::{Obstacle, loss_at};
use kms_types::Region;
use meridian_local::layout::{Cluster, DataDir};
use meridian_replicas::{RegionAccess, ReplicaChecker};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::Mutex,
    time::{error::Elapsed, sleep, timeout},
};

use super::{data::DataItem, evidence::SharedEvidence};

const PAUSE: Duration = Duration::from_millis(200);
const PASSES_PER_REVIEW: usize = 5;
/// A paused node must not hold up the checks in the other Regions for long.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// A Region is read this often, and whenever the application uses a new key there.
const MAX_MODEL_AGE: Duration = Duration::from_secs(5);

/// Shared with the last pass, which needs what was read of the lost Regions.
#[derive(Clone)]
pub(super) struct SharedChecker(Arc<Mutex<DataChecker>>);

struct DataChecker {
    evidence: SharedEvidence,
    /// One node of each Region. A Region that fails is left out for the rest of the pass.
    nodes: BTreeMap<Region, RegionAccess>,
    replicas: ReplicaChecker,
    /// How many keys the application had used when the Regions were last read.
    known_keys: usize,
    passes: usize,
}

impl SharedChecker {
    pub(super) fn new(operator: Operator, evidence: SharedEvidence) -> Self {
        Self(Arc::new(Mutex::new(DataChecker {
            evidence,
            nodes: BTreeMap::new(),
            replicas: ReplicaChecker::new(operator),
            known_keys: 0,
            passes: 0,
        })))
    }

    pub(super) async fn keep_checking(self, dir: DataDir) {
        let mut checker = self.0.lock().await;
        let mut was_outage = false;
        loop {
            sleep(PAUSE).await;
            // Read each time, because steps replace nodes.
            let Ok(cluster) = Cluster::open(&dir) else {
                continue;
            };
            checker.pass(&cluster).await;
            let is_outage = !checker.lost_now().is_empty();
            if was_outage && (!is_outage || checker.passes.is_multiple_of(PASSES_PER_REVIEW)) {
                checker.review().await;
            }
            was_outage = is_outage;
        }
    }

    /// Makes the attempts that are still missing, once [`Self::keep_checking`] is aborted.
    pub(super) async fn complete(&self, cluster: &Cluster) {
        let mut checker = self.0.lock().await;
        checker.nodes.clear();
        checker.pass(cluster).await;
    }
}

impl DataChecker {
    async fn pass(&mut self, cluster: &Cluster) {
        self.passes += 1;
        for region in cluster.data_regions() {
            if !self.nodes.contains_key(&region.name) {
                let node = region.nodes.get(self.passes % region.nodes.len().max(1));
                let access = node.and_then(|node| RegionAccess::of_node(&region.name, node));
                self.nodes
                    .extend(access.map(|access| (region.name.clone(), access)));
            }
        }
        self.read_regions().await;
        while self.name_next_caller().await.is_some() {}
        self.explain_refusals().await;
        let count = self.evidence.lock().data.items.len();
        for index in 0..count {
            self.check_at_home(index).await;
            while self.check_next_survivor(index).await.is_some() {}
        }
    }

    fn lost_now(&self) -> BTreeSet<Region> {
        let evidence = self.evidence.lock();
        let open = evidence.losses.last().filter(|loss| loss.to_ms == u64::MAX);
        open.map(|loss| loss.lost.clone()).unwrap_or_default()
    }

    /// Reads the Regions in which the application uses keys, while they are still there.
    async fn read_regions(&mut self) {
        let keys = self.evidence.lock().data.keys();
        let is_new = std::mem::replace(&mut self.known_keys, keys.len()) != keys.len();
        let max_age = if is_new {
            Duration::ZERO
        } else {
            MAX_MODEL_AGE
        };
        let regions = BTreeSet::from_iter(keys.into_iter().map(|key| key.region));
        for region in &regions - &self.lost_now() {
            if let Some(access) = self.nodes.get(&region)
                && timeout(NODE_TIMEOUT, self.replicas.read(access, max_age))
                    .await
                    .is_err()
            {
                self.nodes.remove(&region);
            }
        }
    }

    async fn name_next_caller(&mut self) -> Option<()> {
        let caller = self.evidence.lock().identities.unnamed.first()?.clone();
        let lost = self.lost_now();
        let (region, access) = self.nodes.iter().find(|(it, _)| !lost.contains(*it))?;
        let region = region.clone();
        let result = timeout(NODE_TIMEOUT, access.caller_arn(&caller)).await;
        let arn = self.definite(&region, result).flatten();
        self.nodes.get(&region)?;
        self.evidence
            .lock()
            .identities
            .name(&caller, arn.as_deref());
        Some(())
    }

    async fn explain_refusals(&mut self) {
        let open = {
            let evidence = self.evidence.lock();
            let open = evidence.refusals.0.iter().enumerate();
            let open = open.filter(|(_, refusal)| refusal.obstacles.is_none());
            Vec::from_iter(open.filter_map(|(index, refusal)| {
                let lost = loss_at(&evidence.losses, refusal.at_ms)?.lost.clone();
                (!lost.contains(&refusal.target.region)).then(|| (index, refusal.clone(), lost))
            }))
        };
        for (index, refusal, lost) in open {
            let region = &refusal.target.region;
            let Some((access, lost)) = self.nodes.get(region).zip(lost.first()) else {
                continue;
            };
            let explaining = self
                .replicas
                .explain(access, lost, &refusal.caller, &refusal.request);
            let result = timeout(NODE_TIMEOUT, explaining).await;
            let obstacles = self.definite(region, result);
            if let Some(refusal) = self.evidence.lock().refusals.0.get_mut(index) {
                refusal.obstacles = obstacles;
            }
        }
    }

    async fn check_at_home(&mut self, index: usize) -> Option<()> {
        let item = self.item(index, |it| {
            it.at_home.is_none() && it.used.ciphertext.is_some()
        })?;
        let region = &item.used.key.region;
        let mut callers = self.evidence.lock().data.callers(&item, region);
        callers.extend(item.seen_ms.is_none().then(|| item.used.caller.clone()));
        let result = timeout(
            NODE_TIMEOUT,
            self.nodes.get(region)?.decrypt(&item.used, &callers),
        )
        .await;
        let result = self.definite(region, result)?;
        self.evidence
            .lock()
            .data
            .items
            .get_mut(index)
            .filter(|it| (&it.used.caller, &it.used.key) == (&item.used.caller, &item.used.key))?
            .at_home = Some(result);
        Some(())
    }

    async fn check_next_survivor(&mut self, index: usize) -> Option<()> {
        let (item, region) = {
            let evidence = self.evidence.lock();
            let item = evidence.data.items.get(index)?;
            let region = evidence.losses.iter().find_map(|loss| {
                let back = item.way_back(loss);
                item.next_region(back.as_ref().unwrap_or(loss)).cloned()
            })?;
            (item.clone(), region)
        };
        let found = self.obstacles(&item, &region).await?;
        self.evidence
            .lock()
            .data
            .items
            .get_mut(index)?
            .elsewhere
            .insert(region, found);
        Some(())
    }

    /// Tries one ciphertext of each key again, because a runbook may have changed its permissions.
    async fn review(&mut self) {
        let mut keys = BTreeSet::new();
        let count = self.evidence.lock().data.items.len();
        for index in 0..count {
            let Some(item) = self.item(index, |it| {
                !it.elsewhere.is_empty() && keys.insert((it.used.key.clone(), it.elsewhere.clone()))
            }) else {
                continue;
            };
            for (region, before) in &item.elsewhere {
                if self
                    .obstacles(&item, region)
                    .await
                    .is_some_and(|now| now != *before)
                {
                    let items = &mut self.evidence.lock().data.items;
                    items
                        .iter_mut()
                        .filter(|it| it.used.key == item.used.key)
                        .for_each(|it| it.elsewhere.clear());
                }
            }
        }
    }

    async fn obstacles(&mut self, item: &DataItem, region: &Region) -> Option<Vec<Obstacle>> {
        let callers = self.evidence.lock().data.callers(item, region);
        let access = self.nodes.get(region)?;
        let checking = async {
            match item.used.ciphertext {
                Some(_) => {
                    self.replicas
                        .check_ciphertext(access, &item.used, &callers)
                        .await
                }
                None => {
                    self.replicas
                        .check_request(access, &item.used, &callers)
                        .await
                }
            }
        };
        let result = timeout(NODE_TIMEOUT, checking).await;
        self.definite(region, result)
    }

    fn item(&self, index: usize, is_wanted: impl FnOnce(&DataItem) -> bool) -> Option<DataItem> {
        self.evidence
            .lock()
            .data
            .items
            .get(index)
            .filter(|it| is_wanted(it))
            .cloned()
    }

    /// Without a definite result, the next pass tries again. What never gets one is unchecked.
    fn definite<T>(
        &mut self,
        region: &Region,
        result: Result<Result<T, CallError>, Elapsed>,
    ) -> Option<T> {
        match result {
            Ok(Ok(result)) => return Some(result),
            Ok(Err(error)) if !error.is_retryable() => {}
            Ok(Err(_)) | Err(_) => drop(self.nodes.remove(region)),
        }
        None
    }
}
