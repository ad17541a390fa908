//! The steady stream: clients at home in each Region encrypt, and at once decrypt in another
//! Region; a client whose Region does not answer goes to the next one, as an application would.

use base64::{Engine, prelude::BASE64_STANDARD};
use kms_client::CallFailure;
use kms_types::Region;
use meridian_local::client::is_transient;
use parking_lot::Mutex;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{sync::Semaphore, task::JoinSet};
use tokio_util::sync::CancellationToken;

use crate::{
    callers::{Callers, text},
    keys::{DrillKey, Keys},
    observer::Sealed,
    requests::RequestKind,
};

/// Operations of one home Region under way at once. At the default rate, this covers the timeout of
/// a request, so clients keep trying while a Region is silent.
const IN_FLIGHT: usize = 64;
/// How long a client leaves a Region alone that did not answer.
const AVOID: Duration = Duration::from_secs(1);
/// How often single-Region keys are used.
const SINGLE_REGION_SHARE: f64 = 0.15;

/// The load of one drill.
pub struct Load {
    tasks: JoinSet<()>,
    stop: CancellationToken,
}

impl Load {
    /// Starts `rate` operations per second in each of `regions`, with `drill` in their encryption
    /// contexts.
    pub fn start(
        callers: &Callers,
        keys: &Keys,
        regions: &[Region],
        rate: u32,
        seed: u64,
        drill: &str,
    ) -> Self {
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        for (number, home) in (0..).zip(regions) {
            let client = Arc::new(HomeClient {
                callers: callers.clone(),
                keys: keys.clone(),
                route: route(regions, home),
                home: home.clone(),
                drill: drill.to_owned(),
                avoid_until: Mutex::default(),
                newest: Mutex::default(),
            });
            tasks.spawn(drive(client, rate, seed.wrapping_add(number), stop.clone()));
        }
        Self { tasks, stop }
    }

    /// Stops; operations under way are finished, so that nothing returned goes unseen.
    pub async fn stop(mut self) {
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

/// Home first, then the others in a fixed order.
fn route(regions: &[Region], home: &Region) -> Vec<Region> {
    let others = regions.iter().filter(|region| *region != home);
    std::iter::once(home).chain(others).cloned().collect()
}

async fn drive(client: Arc<HomeClient>, rate: u32, seed: u64, stop: CancellationToken) {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / rate.max(1));
    // After a moment without processor time clients go on at their rate, and do not catch up in a
    // burst.
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let room = Arc::new(Semaphore::new(IN_FLIGHT));
    let mut operations = JoinSet::new();
    while stop.run_until_cancelled(ticks.tick()).await.is_some() {
        // Also when there is no room for it: how busy the machine is must not change the choices
        // after it.
        let draw = client.draw(&mut rng);
        match (draw, room.clone().try_acquire_owned()) {
            (Some(draw), Ok(permit)) => {
                let client = client.clone();
                operations.spawn(async move {
                    client.operate(draw).await;
                    drop(permit);
                });
            }
            _ => client
                .callers
                .observer
                .count(|counts| counts.skipped_operations += 1),
        }
        while operations.try_join_next().is_some() {}
    }
    while operations.join_next().await.is_some() {}
}

/// Everything about one operation that chance decides, drawn in order, so that a seed repeats the
/// choices.
struct Draw {
    /// Taken before the key is chosen, because the key may be lost with its Region.
    at: Instant,
    key: DrillKey,
    plaintext: Vec<u8>,
    context: Value,
    /// Decides which of the other Regions decrypts.
    other: usize,
}

struct HomeClient {
    callers: Callers,
    keys: Keys,
    home: Region,
    drill: String,
    route: Vec<Region>,
    avoid_until: Mutex<BTreeMap<Region, Instant>>,
    /// Its newest ciphertext under a multi-Region key.
    newest: Mutex<Option<Arc<Sealed>>>,
}

impl HomeClient {
    fn draw(&self, rng: &mut StdRng) -> Option<Draw> {
        let at = Instant::now();
        let single = rng.random_bool(SINGLE_REGION_SHARE);
        let usable =
            |key: &DrillKey| key.multi_region != single && key.regions.contains(&self.home);
        let keys: Vec<DrillKey> = self.keys.all().into_iter().filter(usable).collect();
        let key = keys.choose(rng)?.clone();
        let length = rng.random_range(1..=512);
        let mut plaintext = vec![0; length];
        rng.fill(plaintext.as_mut_slice());
        let context =
            json!({ "drill": self.drill, "number": rng.random_range(0..1_000_000).to_string() });
        Some(Draw {
            at,
            key,
            plaintext,
            context,
            other: rng.random_range(0..64),
        })
    }

    async fn operate(&self, draw: Draw) {
        let encrypted = self.encrypt(&draw).await;
        if !draw.key.multi_region {
            return;
        }
        let (kind, sealed) = {
            let mut newest = self.newest.lock();
            match encrypted {
                Some(sealed) => (RequestKind::Decrypt, Some(newest.insert(sealed).clone())),
                // An outage of Encrypt must not hide one of Decrypt.
                None => (RequestKind::DecryptEarlier, newest.clone()),
            }
        };
        if let Some(sealed) = sealed {
            self.decrypt_elsewhere(kind, &draw, &sealed).await;
        }
    }

    /// Tries home, then the other Regions, as far as the key goes.
    async fn encrypt(&self, draw: &Draw) -> Option<Arc<Sealed>> {
        let began = Instant::now();
        let mut errors = Vec::new();
        let mut encrypted = None;
        let mut route = self.route_now();
        route.retain(|region| draw.key.regions.contains(region));
        for region in route {
            match self.encrypt_in(&region, draw).await {
                Ok(sealed) => {
                    encrypted = Some(sealed);
                    break;
                }
                Err(error) => {
                    self.judge(&region, "Encrypt", &error, &draw.key.id, draw.at);
                    errors.push((region, error.code));
                }
            }
        }
        let kind = match draw.key.multi_region {
            true => RequestKind::Encrypt,
            false => RequestKind::EncryptSingleRegion,
        };
        let served_by = encrypted.as_ref().map(|sealed| &sealed.region);
        self.callers
            .observer
            .record(kind, &self.home, began, served_by, errors);
        encrypted
    }

    async fn encrypt_in(&self, region: &Region, draw: &Draw) -> Result<Arc<Sealed>, CallFailure> {
        let plaintext = BASE64_STANDARD.encode(&draw.plaintext);
        let body = json!({
            "KeyId": draw.key.id,
            "Plaintext": plaintext,
            "EncryptionContext": draw.context,
        });
        let answer = self.callers.once(region, "Encrypt", body).await?;
        // At once: a ciphertext that is not written down is never checked.
        Ok(self.callers.observer.sealed(Sealed {
            key: draw.key.id.clone(),
            multi_region: draw.key.multi_region,
            region: region.clone(),
            ciphertext: text(&answer, "/CiphertextBlob")
                .unwrap_or_default()
                .to_owned(),
            plaintext_sha256: Sha256::digest(&draw.plaintext).into(),
            context: draw.context.clone(),
            at_ms: self.callers.observer.now_ms(),
        }))
    }

    /// What one Region returned must open in another at once (invariant C1).
    async fn decrypt_elsewhere(&self, kind: RequestKind, draw: &Draw, sealed: &Sealed) {
        let began = Instant::now();
        let observer = &self.callers.observer;
        let sealed_in = &sealed.region;
        let mut others: Vec<Region> = self
            .route
            .iter()
            .filter(|region| *region != sealed_in)
            .cloned()
            .collect();
        // Chance chooses, so that every pair of Regions has its turn. Who did not answer a moment
        // ago comes last.
        let chosen = draw.other % others.len().max(1);
        others.rotate_left(chosen);
        // It may be the only Region that is left.
        others.push(sealed_in.clone());
        let mut errors = Vec::new();
        let avoided = self.avoided();
        others.sort_by_key(|region| avoided.contains(region));
        // One that opens it is enough here: the checks ask every Region.
        for region in &others {
            match open(&self.callers, region, sealed).await {
                Ok(()) => {
                    observer.count(|counts| {
                        counts.cross_region_decrypts += u64::from(region != sealed_in)
                    });
                    return observer.record(kind, &self.home, began, Some(region), errors);
                }
                Err(Unopened::Call(error)) => {
                    self.judge(region, "Decrypt", &error, &sealed.key, began);
                    errors.push((region.clone(), error.code));
                }
                Err(Unopened::WrongPlaintext) => {
                    observer.violation(format!(
                        "{region} decrypted a ciphertext from {sealed_in} to the wrong plaintext"
                    ));
                    break;
                }
            }
        }
        observer.record(kind, &self.home, began, None, errors);
    }

    /// A Region may be away; it may not deny what it must be able to do.
    fn judge(
        &self,
        region: &Region,
        operation: &str,
        error: &CallFailure,
        key: &str,
        began: Instant,
    ) {
        // An SDK repeats this one, and so it counts as transient. But whoever is called here is a
        // member and must hold the material already (C1).
        let denied = !is_transient(error) || error.code == "KeyUnavailableException";
        if denied && !self.callers.observer.was_stale_since(region, began) {
            self.callers.observer.violation(format!(
                "{operation} under `{key}` in {region} was refused: {error}"
            ));
        }
        let mut avoid = self.avoid_until.lock();
        avoid.insert(region.clone(), Instant::now() + AVOID);
    }

    /// The Regions that did not answer a moment ago.
    fn avoided(&self) -> BTreeSet<Region> {
        let avoid = self.avoid_until.lock();
        let now = Instant::now();
        avoid
            .iter()
            .filter(|(_, until)| now < **until)
            .map(|(region, _)| region.clone())
            .collect()
    }

    /// The route with those put last.
    fn route_now(&self) -> Vec<Region> {
        let avoided = self.avoided();
        let mut route = self.route.clone();
        route.sort_by_key(|region| avoided.contains(region));
        route
    }
}

/// Why a ciphertext did not open.
#[derive(Debug)]
pub enum Unopened {
    /// The call failed.
    Call(CallFailure),
    /// It opened to something else.
    WrongPlaintext,
}

/// Decrypts once and compares with what the observer knows.
pub async fn open(callers: &Callers, region: &Region, sealed: &Sealed) -> Result<(), Unopened> {
    let body = json!({ "CiphertextBlob": sealed.ciphertext, "EncryptionContext": sealed.context });
    let answer = callers
        .once(region, "Decrypt", body)
        .await
        .map_err(Unopened::Call)?;
    if opens_to(&answer, sealed) {
        Ok(())
    } else {
        Err(Unopened::WrongPlaintext)
    }
}

fn opens_to(answer: &Value, sealed: &Sealed) -> bool {
    let plaintext = text(answer, "/Plaintext").and_then(|text| BASE64_STANDARD.decode(text).ok());
    plaintext.is_some_and(|plaintext| sealed.plaintext_sha256 == *Sha256::digest(plaintext))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn home_comes_first_on_the_route() {
        let regions: Vec<Region> = ["us-east-1", "eu-west-1", "ap-southeast-2"]
            .map(|r| r.parse().unwrap())
            .to_vec();
        let names: Vec<String> = route(&regions, &regions[1])
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(names, ["eu-west-1", "us-east-1", "ap-southeast-2"]);
    }

    #[test]
    fn plaintext_is_compared_by_its_hash() {
        let sealed = Sealed {
            key: "k".into(),
            multi_region: true,
            region: "us-east-1".parse().unwrap(),
            ciphertext: String::new(),
            plaintext_sha256: Sha256::digest(b"secret").into(),
            context: json!({}),
            at_ms: 0,
        };
        assert!(opens_to(
            &json!({ "Plaintext": BASE64_STANDARD.encode(b"secret") }),
            &sealed
        ));
        assert!(!opens_to(
            &json!({ "Plaintext": BASE64_STANDARD.encode(b"Secret") }),
            &sealed
        ));
        assert!(!opens_to(&json!({}), &sealed));
    }
}
