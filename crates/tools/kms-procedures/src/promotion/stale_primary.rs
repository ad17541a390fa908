//! A Region that has just returned does not know of new keys and of keys that have moved, and would
//! find nothing to promote.

use kms_admin::{
    AdminClient,
    access::Access,
    admin_messages::{NodeStatus, RegisterView},
};
use kms_types::{KeyId, Region};
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::{Instant, sleep};

use super::{CATCH_UP_PAUSE, CATCH_UP_WAIT, iam_changes::is_heard};
use crate::{ProcedureError, Remainder, registers, serving};

/// Waits until the candidate no longer claims a key that another Region knows to have moved. Fails
/// if it keeps that claim. A move needs a majority, so the claim is unchecked without one.
pub(super) async fn await_newest(
    access: &Access,
    candidate: &AdminClient,
    status: &NodeStatus,
    key: KeyId,
) -> Result<Option<Remainder>, ProcedureError> {
    let region = &status.region;
    let own = registers::get(candidate, key).await?;
    let Some(own) = own.filter(|own| own.primary == *region) else {
        return Ok(None);
    };
    let regions = serving::regions(access).await?;
    let mut reports = Vec::new();
    // The candidate itself knows the records of the Regions with which it has caught up.
    let peers = status.peer_regions.iter();
    let current = peers.filter(|peer| is_heard(peer) && peer.lag == Some(0));
    let mut checked = BTreeSet::from_iter(current.map(|peer| peer.region.as_str()));
    for (other, serving) in regions.iter().filter(|(other, _)| other.as_str() != region) {
        if let Some(node) = serving.nodes.first()
            && let Ok(register) = registers::get(node, key).await
        {
            checked.insert(other.as_str());
            reports.push(register);
        }
    }
    let mut known = reports.iter().flatten();
    let Some(newer) = known.find(|other| deposes(other, &own)) else {
        // With half of the Regions, the others cannot have moved it by themselves.
        let is_checked = (checked.len() + 1) * 2 >= regions.len();
        return Ok((!is_checked).then(|| Remainder::Unchecked {
            what: format!("{region} is still the primary of {key}"),
            why: "most Regions do not respond to this command".into(),
        }));
    };
    let deadline = Instant::now() + CATCH_UP_WAIT;
    while Instant::now() < deadline {
        let own = registers::get(candidate, key).await?;
        if own.is_some_and(|own| !deposes(newer, &own)) {
            return Ok(None);
        }
        sleep(CATCH_UP_PAUSE).await;
    }
    Err(ProcedureError::StalePrimary {
        region: region.clone(),
        primary: newer.primary.clone(),
        key,
    })
}

/// The numbers of a lost Region's keys that a request to the candidate has left out.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct MissedKeys {
    /// Another request would find them.
    pub(super) known: usize,
    /// Only other Regions know that the lost one is their primary.
    pub(super) unknown: usize,
}

impl MissedKeys {
    /// `led` has the registers that name `lost` in any Region, and `own` the candidate's.
    fn new(led: &[RegisterView], own: &[RegisterView], lost: &Region) -> Self {
        let own = BTreeMap::from_iter(own.iter().map(|it| (&it.key, it)));
        let mut known = BTreeSet::new();
        let mut unknown = BTreeSet::new();
        for register in led {
            match own.get(&register.key) {
                Some(own) if own.primary == lost.as_str() => _ = known.insert(&register.key),
                Some(own) if !deposes(register, own) => {}
                _ => _ = unknown.insert(&register.key),
            }
        }
        Self {
            known: known.len(),
            unknown: unknown.len(),
        }
    }
}

/// Waits until the candidate knows the keys of `lost` that others hold, besides those `sent`.
pub(super) async fn await_keys_of(
    survivors: &Access,
    candidate: &AdminClient,
    lost: &Region,
    sent: &BTreeSet<String>,
) -> Result<MissedKeys, ProcedureError> {
    let is_left = |it: &RegisterView| {
        let has_holder = it.members.len() > usize::from(registers::is_member(it, lost));
        it.primary == lost.as_str()
            && registers::is_live(it)
            && has_holder
            && !sent.contains(&it.key)
    };
    let mut led = Vec::new();
    for (region, serving) in serving::regions(survivors).await? {
        if let Some(node) = serving.nodes.first().filter(|_| region != *lost) {
            led.extend(registers::filter(node, is_left).await?);
        }
    }
    let keys = BTreeSet::from_iter(led.iter().map(|it| &it.key));
    let deadline = Instant::now() + CATCH_UP_WAIT;
    while !keys.is_empty() {
        let own = registers::filter(candidate, |it| keys.contains(&it.key)).await?;
        let missed = MissedKeys::new(&led, &own, lost);
        if missed.unknown == 0 || Instant::now() >= deadline {
            return Ok(missed);
        }
        sleep(CATCH_UP_PAUSE).await;
    }
    Ok(MissedKeys::default())
}

/// A version is written `COUNTER@REGION.N`, and a new primary has a new epoch.
fn deposes(other: &RegisterView, own: &RegisterView) -> bool {
    let epoch = |register: &RegisterView| {
        let (counter, rest) = register.committed.split_once('@')?;
        let (region, _) = rest.rsplit_once('.')?;
        Some((counter.parse::<u64>().ok()?, region.to_owned()))
    };
    other.primary != own.primary && epoch(other) > epoch(own)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_types::{Epoch, RecordVersion};

    fn view(counter: u64, primary: &str) -> RegisterView {
        let region = primary.parse().unwrap();
        let epoch = Epoch { counter, region };
        RegisterView {
            committed: RecordVersion { epoch, n: 3 }.to_string(),
            primary: primary.into(),
            ..RegisterView::default()
        }
    }

    #[test]
    fn a_key_is_missed_unless_the_candidate_knows_a_later_primary() {
        let register = |primary: &str, committed: &str| RegisterView {
            key: "k".into(),
            primary: primary.into(),
            committed: committed.into(),
            ..RegisterView::default()
        };
        let lost = register("us-east-1", "2@us-east-1.1");
        for (own, known, unknown) in [
            (None, 0, 1),
            (Some(register("", "")), 0, 1),
            (Some(register("eu-west-1", "1@eu-west-1.9")), 0, 1),
            (Some(lost.clone()), 1, 0),
            (Some(register("eu-west-1", "3@eu-west-1.1")), 0, 0),
        ] {
            let led = [lost.clone(), lost.clone()];
            let missed = MissedKeys::new(&led, own.as_slice(), &"us-east-1".parse().unwrap());
            assert_eq!(missed, MissedKeys { known, unknown }, "{own:?}");
        }
    }

    #[test]
    fn only_a_later_epoch_with_another_primary_deposes() {
        let own = view(9, "us-east-1");
        assert!(deposes(&view(10, "eu-west-1"), &own));
        assert!(!deposes(&view(8, "us-west-2"), &own));
        assert!(!deposes(&view(10, "us-east-1"), &own));
        assert!(!deposes(&RegisterView::default(), &own));
    }
}
