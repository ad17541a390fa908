//! Promotes this Region to primary of keys, and evicts other Regions from keys.

use kms_admin::{AdminError, OrderedRequest, admin_messages as pb};
use kms_crypto::RecoveryKey;
use kms_region::{KeyResult, OrderedAction, PromoteOptions, PromoteScope};
use kms_state::State;
use kms_types::{KeyId, Region};
use std::{
    collections::{BTreeMap, HashMap},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use zeroize::Zeroizing;

use super::{Admin, Reply, done, driver, other_action, parse};

const EARLIER_COMMAND_LIMIT: Duration = Duration::from_secs(30);
const EARLIER_COMMAND_PAUSE: Duration = Duration::from_millis(500);

impl Admin {
    pub(super) async fn evict(&self, request: &pb::RegionEvictRequest) -> Reply<pb::ChangeReply> {
        self.require_floor().await?;
        self.cost_of_eviction(request)?
            .accept(&request.confirmation)?;
        let OrderedAction::Evict { region, scope } = request.action()? else {
            return Err(other_action());
        };
        let results = self
            .region
            .evict(region, scope, request.signed_order()?)
            .await
            .map_err(driver)?;
        let identity_key = self.group.applied().state.identity_key().map(|it| it.id);
        let note = match identity_key.is_some_and(|it| results.contains_key(&it)) {
            true => format!(
                ", including the identity key. IAM cannot fail over to it until you run \
                `meridian region readmit {}`",
                request.region
            ),
            false => String::new(),
        };
        // One key that stays as it was makes the command a refusal.
        let mut refused = results
            .iter()
            .filter(|(_, result)| !matches!(result, KeyResult::Removed { .. }));
        match refused.next() {
            Some((key, result)) if results.len() == 1 => {
                Err(AdminError::Refused(format!("key `{key}`: {result}")))
            }
            Some((key, result)) => Err(AdminError::Refused(format!(
                "`{}` is still a member of {} of {} keys; key `{key}`: {result}",
                request.region,
                refused.count() + 1,
                results.len()
            ))),
            None => done(format!(
                "`{}` is removed from {} keys{note}",
                request.region,
                results.len()
            )),
        }
    }

    pub(super) async fn promote(
        &self,
        request: &pb::RegionPromoteRequest,
    ) -> Reply<pb::RegionPromoteReply> {
        self.require_floor().await?;
        self.cost_of_promotion(request)
            .accept(&request.confirmation)?;
        let OrderedAction::Promote { scope, force } = request.action()? else {
            return Err(other_action());
        };
        let recovery = recovery_key(request)?;
        let order = request.signed_order()?;
        let options = options(request)?;
        let region = &self.region;
        let attempt = || region.promote(scope.clone(), force, options.clone(), order.clone());
        let results = promote_in_turn(attempt).await.map_err(driver)?;
        let state = self.group.applied().state.clone();
        // A home that was promoted without the key is given it later.
        let is_given = recovery.is_some() && state.is_identity_home();
        let access_keys = match is_given || moved_home(&results, &state) {
            true => self.access_keys.after_promotion(recovery.as_ref()).await,
            false => String::new(),
        };
        let one = |(key, result): (KeyId, KeyResult)| pb::PromotedKey {
            key: key.to_string(),
            promoted: is_promoted(&result),
            detail: self.promotion_detail(&key, &result, &state),
        };
        let counts = match &scope {
            PromoteScope::AllOf(lost) => keys_elsewhere(&state, lost, &self.config.region),
            PromoteScope::Key(_) => HashMap::new(),
        };
        Ok(pb::RegionPromoteReply {
            keys: results.into_iter().map(one).collect(),
            access_keys,
            keys_elsewhere: Some(pb::KeysElsewhere { counts }),
        })
    }
}

fn options(request: &pb::RegionPromoteRequest) -> Reply<PromoteOptions> {
    let ahead = request.identities_ahead.iter().map(|region| parse(region));
    let failback = request.failback.as_ref();
    let failback = failback.map(|it| it.keys.iter().map(|key| parse(key)).collect());
    Ok(PromoteOptions {
        accepts_iam_loss: request.accept_iam_loss,
        identities_ahead: ahead.collect::<Reply<_>>()?,
        failback: failback.transpose()?,
    })
}

/// Describes the last promotion that moved the key here.
pub(super) fn takeover_view(state: &State, key: &KeyId) -> Option<pb::TakeoverView> {
    let takeover = state.takeover(key)?;
    let record = state.committed(key)?;
    let stage = if takeover.is_returned || record.primary == takeover.from {
        pb::FailbackStage::Returned
    } else if state.region() != Some(&record.primary) {
        pb::FailbackStage::MovedOn
    } else if !record.is_member(&takeover.from) {
        pb::FailbackStage::Evicted
    } else if record.is_active_member(&takeover.from) && record.staged().is_none() {
        pb::FailbackStage::Ready
    } else {
        pb::FailbackStage::Installing
    };
    Some(pb::TakeoverView {
        from: takeover.from.to_string(),
        stage: stage.into(),
    })
}

/// The Region continues an interrupted command, and refuses its keys to a second one meanwhile.
async fn promote_in_turn<E, F: Future<Output = Result<BTreeMap<KeyId, KeyResult>, E>>>(
    mut attempt: impl FnMut() -> F,
) -> F::Output {
    let began = Instant::now();
    let mut results = attempt().await?;
    while results.values().any(|it| *it == KeyResult::InProgress)
        && began.elapsed() < EARLIER_COMMAND_LIMIT
    {
        sleep(EARLIER_COMMAND_PAUSE).await;
        // An attempt omits the keys that no longer have the lost primary.
        results.retain(|_, result| is_promoted(result));
        results.extend(attempt().await?);
    }
    Ok(results)
}

/// Counts the keys of `lost` that only other Regions can take over, by each such Region: some
/// of them may be down too.
fn keys_elsewhere(state: &State, lost: &Region, own: &Region) -> HashMap<String, u64> {
    let records = state
        .registers()
        .filter_map(|(_, it)| it.committed.as_ref());
    let holders = records
        .filter(|it| it.primary == *lost && !it.is_destroyed() && !it.is_member(own))
        .filter_map(|record| Some(record.holders(state.directory()?, state.rules())));
    let mut counts = HashMap::new();
    for holder in holders.flatten().filter(|holder| *holder != lost) {
        *counts.entry(holder.to_string()).or_default() += 1;
    }
    counts
}

/// True when the identity key was promoted, with which the home of access keys moves.
pub(super) fn moved_home(results: &BTreeMap<KeyId, KeyResult>, state: &State) -> bool {
    let result = state.identity_key().and_then(|key| results.get(&key.id));
    result.is_some_and(is_promoted)
}

pub(super) fn is_promoted(result: &KeyResult) -> bool {
    matches!(
        result,
        KeyResult::Promoted { .. } | KeyResult::PromotedUnsafely { .. } | KeyResult::AlreadyPrimary
    )
}

/// Used once and kept nowhere.
pub(super) fn recovery_key(request: &pb::RegionPromoteRequest) -> Reply<Option<RecoveryKey>> {
    if request.recovery_key.is_empty() {
        return Ok(None);
    }
    let invalid = || AdminError::Invalid("the recovery key must be 32 bytes long".into());
    let seed = <[u8; 32]>::try_from(request.recovery_key.as_slice()).map_err(|_| invalid())?;
    RecoveryKey::from_seed(&Zeroizing::new(seed))
        .map(Some)
        .map_err(|_| invalid())
}

pub(super) fn scope_name(request: &pb::RegionPromoteRequest) -> String {
    use pb::region_promote_request::What;
    match &request.what {
        Some(What::Key(key)) => format!("key {key}"),
        Some(What::LostRegion(region)) => format!("keys whose primary is {region}"),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use KeyResult::{AlreadyPrimary, InProgress, NotVoter};

    #[tokio::test]
    async fn a_promotion_waits_for_the_keys_of_an_earlier_one_and_keeps_its_own_results() {
        let [a, b, c] =
            [1, 2, 3].map(|n| KeyId::from_random(kms_types::KeyIdKind::MultiRegion, [n; 16]));
        let mut attempts = [
            BTreeMap::from([(a, AlreadyPrimary), (b, InProgress), (c, InProgress)]),
            BTreeMap::from([(c, NotVoter)]),
        ]
        .into_iter();
        let results = promote_in_turn(|| std::future::ready(attempts.next().ok_or(()))).await;
        assert_eq!(results, Ok([(a, AlreadyPrimary), (c, NotVoter)].into()));
    }
}
