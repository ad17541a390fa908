//! The gateway of `local emulate` translates the habits of LocalStack's and local-kms's clients.
//! Nodes know none of them.

mod administrator;
mod key_order;
mod node_call;
mod responses;
mod saved_state;

use bytes::Bytes;
use http::{Method, Request, Uri};
use kms_types::{AccountId, Region};
use meridian_services::{Destination, Leniency, Placeholders, is_issued_key};
use parking_lot::Mutex;
use std::{collections::BTreeSet, sync::Arc};

use super::{Gateway, pool::RegionPool, refusal::Refusal, route};
use crate::{conventions::key_ids, error::Error, layout::DataDir};
use key_order::KeyOrder;
use node_call::NodeCall;
use saved_state::SavedState;

/// More than a cluster can have.
const MAX_SIGNED_REGIONS: usize = 1_000;

/// The Region whose faults a request meets, although it goes to another.
#[derive(Clone)]
pub(super) struct FaultRegion(pub(super) Region);

pub(crate) struct Emulation {
    dir: DataDir,
    /// Those of the port of local-kms.
    local_kms: Placeholders,
    /// Whether they also apply to KMS on LocalStack's ports.
    is_provider: bool,
    is_persistent: bool,
    /// The Regions that clients have signed for, although their requests went to one Region.
    signed_regions: Mutex<BTreeSet<Region>>,
    /// Those whose nodes are all killed or paused.
    stopped_regions: Mutex<BTreeSet<Region>>,
    key_order: KeyOrder,
    /// The accounts that are known to have the administrator.
    administrators: Mutex<BTreeSet<AccountId>>,
    /// Held while a key or a user is created on its first use, so that there is only one.
    creating: tokio::sync::Mutex<()>,
    /// An error says why the first snapshot has failed.
    saved: tokio::sync::Mutex<Option<Result<SavedState, String>>>,
}

impl Emulation {
    pub(crate) fn new(
        dir: &DataDir,
        local_kms: Placeholders,
        is_provider: bool,
    ) -> Result<Self, Error> {
        Ok(Self {
            dir: dir.clone(),
            local_kms,
            is_provider,
            is_persistent: dir.persistence_marker().exists(),
            signed_regions: Mutex::default(),
            stopped_regions: Mutex::default(),
            key_order: KeyOrder::open(dir.key_order())?,
            administrators: Mutex::default(),
            creating: Default::default(),
            saved: Default::default(),
        })
    }

    pub(crate) fn set_stopped_regions(&self, regions: BTreeSet<Region>) {
        *self.stopped_regions.lock() = regions;
    }

    pub(crate) fn forget_administrators(&self) {
        self.administrators.lock().clear();
    }

    /// Returns a KMS request with UUIDs for its words, and without the endpoint's path.
    pub(super) async fn translate(
        &self,
        request: Request<Bytes>,
        region: &Region,
        pool: &RegionPool,
    ) -> Request<Bytes> {
        let call = NodeCall::new(&self.local_kms, request, region, pool);
        let mut input = call.input.clone();
        if !key_ids::translate(call.operation(), &mut input) && call.request.uri().path() == "/" {
            return call.request;
        }
        // The node tells the client what is wrong with its signature.
        call.rewritten(call.operation(), &input)
            .await
            .unwrap_or(call.request)
    }
}

impl Gateway {
    /// Prepares a request whose placeholder credentials are about to be replaced.
    pub(super) fn prepare_emulated(
        &self,
        request: Request<Bytes>,
        destination: &Destination,
        is_regions_port: bool,
    ) -> Result<Request<Bytes>, Refusal> {
        let Some(emulation) = self
            .emulation
            .get()
            .filter(|_| !destination.is_for_emulator)
        else {
            return Ok(request);
        };
        let signed_region = route::region(&request).ok();
        let (mut head, body) = request.into_parts();
        let is_issued = route::caller(&head.headers, &head.uri)
            .is_some_and(|it| is_issued_key(&it))
            || self
                .services
                .get()
                .is_some_and(|it| it.names_issued_key(&head));
        if is_issued || route::is_own_client(&head.headers) {
            return Ok(Request::from_parts(head, body));
        }
        if head.method == Method::POST
            && destination.service.is_some()
            && !head.uri.path().starts_with("/local/")
        {
            remove_path(&mut head.uri);
        }
        if emulation.is_provider && !is_regions_port && route::operation(&head.headers).is_some() {
            head.extensions
                .insert(Arc::new(emulation.local_kms.clone()));
        }
        let placeholders = head.extensions.get::<Arc<Placeholders>>();
        if placeholders.is_some_and(|it| it.leniency == Leniency::Pinned) {
            let pinned = emulation.local_kms.region.clone();
            let mut signed = emulation.signed_regions.lock();
            let has_room = signed.len() < MAX_SIGNED_REGIONS;
            signed.extend(signed_region.clone().filter(|_| has_room));
            if let Some(down) = signed
                .iter()
                .find(|it| self.seems_lost(emulation, it, &pinned))
                .cloned()
            {
                return Err(Refusal::CannotFailOver { down, pinned });
            }
            if let Some(region) =
                signed_region.filter(|it| self.call_faults.tells_apart(it, &pinned, false))
            {
                head.extensions.insert(FaultRegion(region));
            }
        }
        Ok(Request::from_parts(head, body))
    }

    /// Whether the user has taken the Region away, or has failed all its requests but not those to
    /// `pinned`.
    fn seems_lost(&self, emulation: &Emulation, region: &Region, pinned: &Region) -> bool {
        let is_starting = self.traffic.try_read().is_err()
            || self.on_demand.get().is_some_and(|it| it.is_adding(region));
        let is_down = emulation.stopped_regions.lock().contains(region)
            || self.pools().get(region).is_some_and(|it| it.is_down());
        !is_starting && is_down || self.call_faults.tells_apart(region, pinned, true)
    }
}

/// Emulators ignore the path of an endpoint such as `http://localhost:4566/kms`.
fn remove_path(uri: &mut Uri) {
    let mut parts = uri.clone().into_parts();
    let query = uri.query().map(|it| format!("?{it}")).unwrap_or_default();
    parts.path_and_query = format!("/{query}").parse().ok();
    if let Ok(root) = Uri::from_parts(parts) {
        *uri = root;
    }
}
