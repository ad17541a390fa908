//! The keys that a drill makes, and what is known of them: who holds them, and who is their
//! primary.

use kms_client::{CallFailure, KeyMetadata};
use kms_types::Region;
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::{Value, json};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{
    callers::Callers,
    error::{Error, KeyError},
};

const SETUP_PATIENCE: Duration = Duration::from_secs(30);
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(60);

/// A key of the drill.
#[derive(Debug, Clone, Serialize)]
pub struct DrillKey {
    /// Its id, the same in every Region.
    pub id: String,
    /// The account that owns it.
    pub account: String,
    /// The Regions that can use it.
    pub regions: Vec<Region>,
    /// True for multi-Region keys.
    pub multi_region: bool,
    /// The Region that may change shared properties.
    pub primary: Region,
}

impl DrillKey {
    pub(crate) fn parsed_id(&self) -> Result<kms_types::KeyId, crate::error::StepError> {
        let invalid = |_| crate::error::StepError::InvalidKeyId(self.id.clone());
        self.id.parse().map_err(invalid)
    }
}

/// The keys of a drill; a promotion changes their primaries.
#[derive(Debug, Clone)]
pub struct Keys(Arc<Mutex<Vec<DrillKey>>>);

impl Keys {
    /// The keys as they are now.
    pub fn all(&self) -> Vec<DrillKey> {
        self.0.lock().clone()
    }

    /// The multi-Region keys whose primary is `region`.
    pub fn led_by(&self, region: &Region) -> Vec<DrillKey> {
        self.all()
            .into_iter()
            .filter(|key| key.multi_region && key.primary == *region)
            .collect()
    }

    /// The key that shared changes are asked for all the time.
    pub fn probed(&self) -> Option<DrillKey> {
        self.all().into_iter().find(|key| key.multi_region)
    }

    /// True for the last key of each primary, which only steps rotate.
    pub fn is_kept_for_steps(&self, key: &DrillKey) -> bool {
        let led = self.led_by(&key.primary);
        led.last().is_some_and(|last| last.id == key.id)
    }

    /// `to` is the primary of this key.
    pub fn led(&self, id: &str, to: &Region) {
        let mut keys = self.0.lock();
        keys.iter_mut()
            .filter(|key| key.id == id)
            .for_each(|key| key.primary = to.clone());
    }

    /// The single-Region keys of `region` are gone with what it had.
    pub fn lost_with(&self, region: &Region) {
        let mut keys = self.0.lock();
        keys.retain(|key| key.multi_region || key.primary != *region);
    }

    /// One more key.
    pub fn add(&self, key: DrillKey) {
        self.0.lock().push(key);
    }
}

/// Makes `count` multi-Region keys led by `leader`, one led by another Region, and one
/// single-Region key in each Region.
pub async fn make_keys(
    callers: &Callers,
    regions: &[Region],
    leader: &Region,
    count: usize,
) -> Result<Keys, Error> {
    let other = regions
        .iter()
        .find(|region| *region != leader)
        // A cluster of one Region has no other.
        .unwrap_or(leader);
    let mut keys = Vec::new();
    for primary in std::iter::repeat_n(leader, count).chain([other]) {
        keys.push(multi_region_key(callers, regions, primary).await?);
    }
    for region in regions {
        keys.push(single_region_key(callers, region).await?);
    }
    Ok(Keys(Arc::new(Mutex::new(keys))))
}

/// Has every key deleted after the shortest time that there is; what could not be done.
pub async fn schedule_deletions(callers: &Callers, keys: &[DrillKey]) -> Vec<String> {
    let mut left = Vec::new();
    for key in keys {
        // The primary waits until its replicas are gone, whatever comes first.
        for region in &key.regions {
            let body = json!({ "KeyId": key.id, "PendingWindowInDays": 7 });
            let done = callers.persist(region, "ScheduleKeyDeletion", body, SETUP_PATIENCE);
            if let Err(error) = done.await {
                left.push(format!("`{}` in {region}: {error}", key.id));
            }
        }
    }
    left
}

/// Makes a key that only `region` can use.
pub async fn single_region_key(callers: &Callers, region: &Region) -> Result<DrillKey, Error> {
    let (id, account) = create(
        callers,
        region,
        json!({ "Description": "drill, single-Region" }),
    )
    .await?;
    Ok(DrillKey {
        id,
        account,
        regions: vec![region.clone()],
        multi_region: false,
        primary: region.clone(),
    })
}

/// Makes a multi-Region key, usable in every Region.
pub async fn multi_region_key(
    callers: &Callers,
    regions: &[Region],
    primary: &Region,
) -> Result<DrillKey, Error> {
    let (id, account) = create(
        callers,
        primary,
        json!({ "Description": "drill", "MultiRegion": true }),
    )
    .await?;
    for replica in regions.iter().filter(|region| *region != primary) {
        replicated(callers, primary, replica, &id, REPLICATION_TIMEOUT).await?;
    }
    Ok(DrillKey {
        id,
        account,
        regions: regions.to_vec(),
        multi_region: true,
        primary: primary.clone(),
    })
}

/// Returns the id and the account of a new key.
async fn create(
    callers: &Callers,
    region: &Region,
    body: Value,
) -> Result<(String, String), Error> {
    // An attempt without an answer may have made a key, too. Nobody uses it.
    let answer = callers
        .persist(region, "CreateKey", body, SETUP_PATIENCE)
        .await
        .map_err(|error| failed("CreateKey", region, error))?;
    let key = KeyMetadata::parse(&answer).ok();
    let ids = key.and_then(|key| Some((key.key_id, key.account_id?)));
    let none = || KeyError::NoId {
        region: region.clone(),
        answer,
    };
    Ok(ids.ok_or_else(none)?)
}

/// Replicates the key and waits until it can be used there.
pub async fn replicated(
    callers: &Callers,
    primary: &Region,
    replica: &Region,
    id: &str,
    within: Duration,
) -> Result<(), Error> {
    replicate(
        callers,
        primary,
        json!({ "KeyId": id, "ReplicaRegion": replica }),
    )
    .await?;
    enabled(callers, replica, id, within).await
}

/// A repeated call whose first attempt had its effect finds the replica there.
async fn replicate(callers: &Callers, primary: &Region, body: Value) -> Result<(), Error> {
    match callers
        .persist(primary, "ReplicateKey", body, SETUP_PATIENCE)
        .await
    {
        Ok(_) => Ok(()),
        Err(error) if error.code == "AlreadyExistsException" => Ok(()),
        Err(error) => Err(failed("ReplicateKey", primary, error).into()),
    }
}

async fn enabled(
    callers: &Callers,
    region: &Region,
    id: &str,
    within: Duration,
) -> Result<(), Error> {
    let until = Instant::now() + within;
    loop {
        let answer = callers.describe_key(region, id).await;
        if answer.as_ref().is_ok_and(|key| key.key_state == "Enabled") {
            return Ok(());
        }
        if Instant::now() > until {
            let seen = answer.map_or_else(|error| error.to_string(), |key| key.key_state);
            let late = KeyError::NotEnabled {
                key: id.to_owned(),
                region: region.clone(),
                within,
                seen,
            };
            return Err(late.into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn failed(operation: &'static str, region: &Region, error: CallFailure) -> KeyError {
    KeyError::Call {
        operation,
        region: region.clone(),
        error,
    }
}
