//! IAM requests go to the identity home. Nodes name it in every answer to one, so that the gateway
//! follows it when it moves; while it is down, another Region answers what can be answered from its
//! copy.

use bytes::Bytes;
use futures::future::join_all;
use http::{HeaderName, StatusCode, header::HOST, request::Parts};
use http_body_util::{BodyExt, Full};
use hyper::{Request, Response};
use kms_types::Region;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::timeout;

use super::{
    pool::RegionPool,
    refusal::{Body, Refusal, refuse},
};

/// Where a node names the identity home.
const HOME: HeaderName = HeaderName::from_static("x-meridian-identity-home");

/// Where the identity home gives its epoch, in the answer of `GET /ready`.
const EPOCH: HeaderName = HeaderName::from_static("x-meridian-identity-epoch");
/// A frozen Region delays IAM requests by this much, until the health probes notice it.
const EPOCH_TIMEOUT: Duration = Duration::from_millis(500);

/// The Regions in the order in which they are asked.
pub(super) struct IdentityRoute {
    order: Mutex<Vec<Region>>,
    /// The home with the highest epoch at the last request.
    newest: Mutex<Option<(u64, Region)>>,
}

impl IdentityRoute {
    /// At first the Region that was named first.
    pub(super) fn new(regions: impl IntoIterator<Item = Region>) -> Self {
        Self {
            order: Mutex::new(regions.into_iter().collect()),
            newest: Mutex::default(),
        }
    }

    fn order(&self) -> Vec<Region> {
        self.order.lock().clone()
    }

    /// One more Region, asked last.
    pub(super) fn know(&self, region: &Region) {
        let mut order = self.order.lock();
        if !order.contains(region) {
            order.push(region.clone());
        }
    }

    /// A Region that is no more.
    pub(super) fn forget(&self, region: &Region) {
        self.order.lock().retain(|known| known != region);
    }

    /// Asks `home` first from now on.
    fn prefer(&self, home: &Region) {
        let mut order = self.order.lock();
        if let Some(at) = order.iter().position(|region| region == home) {
            let region = order.remove(at);
            order.insert(0, region);
        }
    }

    /// A home that is cut off does not know of its successor, and takes changes that are then lost.
    fn follow_newest_home(&self, epochs: &BTreeMap<Region, Option<u64>>) {
        let mut newest = self.newest.lock();
        // A slow successor stays the home. One that responds may have been reset, or deposed.
        let unheard = newest.take().filter(|(_, home)| !epochs.contains_key(home));
        let claims = epochs
            .iter()
            .filter_map(|(region, epoch)| Some(((*epoch)?, region.clone())));
        *newest = claims.chain(unheard).max();
        if let Some((_, home)) = &*newest {
            self.prefer(home);
        }
    }

    /// Sends the request to the home, or, if no node there takes it, to another Region.
    pub(super) async fn send(
        &self,
        request: Request<Bytes>,
        pools: &BTreeMap<Region, Arc<RegionPool>>,
    ) -> Response<Body> {
        if pools.len() > 1 {
            self.follow_newest_home(&epochs(pools).await);
        }
        let (head, body) = request.into_parts();
        let mut left = self.order();
        let mut last = None;
        while !left.is_empty() {
            let region = left.remove(0);
            let Some(pool) = pools.get(&region) else {
                continue;
            };
            match pool.try_send(again(&head, &body)).await {
                // Only the home can check the signature, and who cannot check it does not say where
                // that is (docs/adr/0033).
                Ok(response) if cannot_check(&response) => last = Some(response),
                Ok(response) => match self
                    .turned_away(&response)
                    .map(|home| turn_to(&mut left, &home))
                {
                    // The home is asked next. If it cannot be reached, this refusal is the answer.
                    Some(true) => last = Some(response),
                    // It is done, or the home was asked before, and nobody else could do it.
                    Some(false) | None => return response,
                },
                Err(Refusal::NoNode(region)) => {
                    // No node has seen any of it, so the next Region may be asked. What another
                    // Region answered says more than this.
                    last = last.or_else(|| Some(refuse(&Refusal::NoNode(region))));
                }
                // The request may have had its effect: sent again, it could have it twice (B4).
                Err(refusal) => return refuse(&refusal),
            }
        }
        last.unwrap_or_else(|| refuse(&Refusal::NoRegion))
    }

    /// Takes note of the home that a node names; it is the answer when the request has to go there.
    fn turned_away(&self, response: &Response<Body>) -> Option<Region> {
        let home: Region = response.headers().get(HOME)?.to_str().ok()?.parse().ok()?;
        self.prefer(&home);
        // Every answer to an IAM request names the home; this status says that only the home can do
        // it.
        (response.status() == StatusCode::SERVICE_UNAVAILABLE).then_some(home)
    }
}

/// Returns each Region that is ready, with its epoch if it takes itself for the home.
async fn epochs(pools: &BTreeMap<Region, Arc<RegionPool>>) -> BTreeMap<Region, Option<u64>> {
    let running = pools.iter().filter(|(_, pool)| !pool.is_down());
    let answers = running.map(async |(region, pool)| {
        let probe = Request::get("/ready").header(HOST, "localhost");
        let sent = pool.try_send(probe.body(Full::default()).ok()?);
        let (head, body) = timeout(EPOCH_TIMEOUT, sent).await.ok()?.ok()?.into_parts();
        // The connection is used again only after the whole response.
        let _ = timeout(EPOCH_TIMEOUT, body.collect()).await;
        let epoch = head.headers.get(EPOCH);
        let epoch = epoch.and_then(|epoch| epoch.to_str().ok()?.parse().ok());
        head.status.is_success().then(|| (region.clone(), epoch))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

fn cannot_check(response: &Response<Body>) -> bool {
    response.status() == StatusCode::SERVICE_UNAVAILABLE && !response.headers().contains_key(HOME)
}

/// Makes the home the next Region to be asked; false when it was asked already.
fn turn_to(left: &mut Vec<Region>, home: &Region) -> bool {
    let at = left.iter().position(|region| region == home);
    if let Some(at) = at {
        let region = left.remove(at);
        left.insert(0, region);
    }
    at.is_some()
}

fn again(head: &Parts, body: &Bytes) -> Request<super::upstream::Outgoing> {
    Request::from_parts(head.clone(), Full::new(body.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_epoch_is_asked_first_until_its_region_says_otherwise() {
        let [old, new] = ["us-east-1", "eu-west-1"].map(|name| name.parse::<Region>().unwrap());
        let route = IdentityRoute::new([old.clone(), new.clone()]);
        for (answer_of_new, first) in [(Some(Some(2)), &new), (None, &new), (Some(None), &old)] {
            let mut epochs = BTreeMap::from([(old.clone(), Some(1))]);
            epochs.extend(answer_of_new.map(|epoch| (new.clone(), epoch)));
            route.follow_newest_home(&epochs);
            assert_eq!(route.order().first(), Some(first));
        }
    }

    #[test]
    fn the_named_home_is_asked_first() {
        let region = |name: &str| name.parse::<Region>().unwrap();
        let route = IdentityRoute::new(["us-east-1", "eu-west-1"].map(region));
        route.prefer(&region("eu-west-1"));
        assert_eq!(route.order(), ["eu-west-1", "us-east-1"].map(region));
        route.prefer(&region("ap-south-1"));
        assert_eq!(route.order(), ["eu-west-1", "us-east-1"].map(region));
        let mut left = route.order();
        assert!(turn_to(&mut left, &region("us-east-1")));
        assert_eq!(left, ["us-east-1", "eu-west-1"].map(region));
        assert!(!turn_to(&mut left, &region("ap-south-1")));
    }
}
