//! Rule 19: a candidate for the identity key first takes the newest identity records of any Region
//! that responds. `iam/relay.rs` fetches them.

use kms_state::{Position, PromiseAnswer};
use kms_types::{KeyId, Region, Timestamp};
use std::collections::BTreeMap;

use super::{Promotion, Promotions, Purpose, Terms};
use crate::{IdentityClaim, KeyResult, ballot::Promises, context::Context};

/// The longest wait for newer records, however steadily their parts arrive.
const MAX_CATCH_UP_MS: u64 = 120_000;

/// What one promotion knows about the identity records of the others.
#[derive(Debug, Clone, Default)]
pub(super) struct IdentityCatchUp {
    /// The Region that the operator has declared lost.
    lost: Option<Region>,
    accepts_loss: bool,
    is_failback: bool,
    claims: BTreeMap<Region, IdentityClaim>,
    wait: Option<CatchUpWait>,
}

#[derive(Debug, Clone)]
struct CatchUpWait {
    began: Timestamp,
    progressed: Timestamp,
    /// The own position and the unfinished copy, when either last changed.
    progress: (Position, Option<(Position, u32)>),
}

/// Whether a candidate with enough promises may propose its record.
pub(super) enum IdentityReadiness {
    /// With the Regions that are alive, and yet have not reported their records.
    Ready(Vec<Region>),
    Waiting,
    Refused(KeyResult),
}

pub(super) fn is_identity_key(cx: &Context, key: &KeyId) -> bool {
    cx.state.identity_key_id() == Some(*key)
}

impl Promotions {
    pub(crate) fn on_identity_claim(&mut self, key: &KeyId, from: &Region, claim: IdentityClaim) {
        if let Some(promotion) = self.running.get_mut(key) {
            let claims = &mut promotion.identities.claims;
            // A delayed promise must not hide what a later one has reported.
            if claims
                .get(from)
                .is_none_or(|it| it.position <= claim.position)
            {
                claims.insert(from.clone(), claim);
            }
        }
    }

    /// Returns the Regions from which the candidate for the identity key should fetch records.
    pub(crate) fn identity_sources(&self, cx: &Context) -> Vec<Region> {
        let key = cx.state.identity_key_id();
        let promotion = key.and_then(|key| self.running.get(&key));
        promotion.map_or_else(Vec::new, |it| it.identities.sources(cx))
    }
}

impl Promotion {
    pub(super) fn identity_readiness(&mut self, cx: &Context, key: &KeyId) -> IdentityReadiness {
        let applies = is_identity_key(cx, key)
            && self.purpose == Purpose::Lead
            && cx.state.rules().awaits_newer_identities();
        let Some(promises) = self.ballot.promises().filter(|_| applies) else {
            return IdentityReadiness::Ready(Vec::new());
        };
        // Proofs are checked against the committed home, so that record must be learned first. It
        // also ends a former home's attempt to take the key back.
        let own = cx.state.committed(key).map(|record| &record.version);
        let mut committed = promises.given.values().flat_map(|it| &it.committed);
        if committed.any(|record| Some(&record.version) > own) {
            return match cx.now < self.ballot.deadline {
                true => IdentityReadiness::Waiting,
                false => IdentityReadiness::Refused(KeyResult::Refused(
                    "this Region has not caught up with the key yet: repeat the command".into(),
                )),
            };
        }
        // Without an operator, only the home takes its own key back, and a false claim must not
        // block IAM. Others are ahead of it only after a restore, whose loss was accepted.
        if self.request.is_none() {
            return IdentityReadiness::Ready(Vec::new());
        }
        let catch_up = &mut self.identities;
        let mut silent = cx.others_without(|it| promises.has_answer_of(it));
        silent.retain(|region| cx.is_data(region));
        let is_awaited = |region| catch_up.is_awaited(cx, promises, region);
        if silent.iter().any(is_awaited) {
            return IdentityReadiness::Waiting;
        }
        if !catch_up.sources(cx).is_empty() && catch_up.is_progressing(cx) {
            return IdentityReadiness::Waiting;
        }
        let mut ahead = Vec::from_iter(catch_up.ahead(cx).map(|(region, _)| region.clone()));
        // In a failback the home runs, and may have any number of changes that no one else has.
        let home = cx.state.identity_record().map(|record| &record.primary);
        let unheard =
            home.filter(|home| catch_up.is_failback && !catch_up.claims.contains_key(home));
        ahead.extend(unheard.cloned());
        if !ahead.is_empty() && !catch_up.accepts_loss {
            return IdentityReadiness::Refused(KeyResult::IdentitiesBehind { ahead, silent });
        }
        silent.retain(|region| is_alive(cx, promises, region));
        IdentityReadiness::Ready(silent)
    }
}

impl IdentityCatchUp {
    pub(super) fn set_terms(&mut self, terms: &Terms) {
        self.lost.clone_from(&terms.lost);
        self.accepts_loss = terms.accepts_iam_loss;
        self.is_failback = terms.is_failback;
    }

    fn ahead(&self, cx: &Context) -> impl Iterator<Item = (&Region, &IdentityClaim)> {
        let own = cx.state.identity().position();
        self.claims.iter().filter(move |(_, it)| it.position > *own)
    }

    /// Nothing is taken from an isolated home, even if another Region relays it.
    fn sources(&self, cx: &Context) -> Vec<Region> {
        let trusts_home = cx.state.identity_signer().is_some();
        let sources = self.ahead(cx).filter(|(_, it)| trusts_home && it.has_proof);
        sources.map(|(region, _)| region.clone()).collect()
    }

    /// A majority has every safe change. Waiting for the others saves the rest, and is short for
    /// the one that is declared lost, which would otherwise delay every failover.
    fn is_awaited(&self, cx: &Context, asked: &Promises<PromiseAnswer>, region: &Region) -> bool {
        let limit_ms = match self.lost.as_ref() == Some(region) && !is_alive(cx, asked, region) {
            true => cx.config.resend_ms,
            false => cx.config.silence_ms,
        };
        cx.now.millis_since(asked.asked_since) < limit_ms && !cx.state.is_isolated_from(region)
    }

    fn is_progressing(&mut self, cx: &Context) -> bool {
        let identity = cx.state.identity();
        let progress = (identity.position().clone(), identity.incoming());
        let wait = self.wait.get_or_insert_with(|| CatchUpWait {
            began: cx.now,
            progressed: cx.now,
            progress: progress.clone(),
        });
        if progress > wait.progress {
            wait.progress = progress;
            wait.progressed = cx.now;
        }
        // Less than `reclaim_ms`, or a running home would take its key back during a false claim.
        cx.now.millis_since(wait.progressed) < 2 * cx.config.silence_ms
            && cx.now.millis_since(wait.began) < MAX_CATCH_UP_MS
    }
}

/// Returns `true` if any message has come from `region` since it was asked for its promise.
fn is_alive(cx: &Context, asked: &Promises<PromiseAnswer>, region: &Region) -> bool {
    let last_heard = cx.peers.get(region).and_then(|peer| peer.last_heard);
    last_heard > Some(asked.asked_since)
}
