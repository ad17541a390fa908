//! Judges, without I/O, what a promotion has left without a live primary.

use kms_admin::admin_messages::{NodeStatus, RegisterView};
use kms_types::Region;
use std::time::Duration;

use super::HEARD_MS;
use crate::{Remainder, registers::is_live};

/// What the identity home needs after the keys have moved.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HomeStep {
    /// The Region that was asked is the home.
    HandOverHere,
    /// A third Region is the home, perhaps by an earlier run.
    HandOverIn(String),
    /// The identity key's own result says what to do.
    Refused,
    /// The lost Region still is the home.
    Stranded(Region),
    /// The Region that was asked has no record of the identity key.
    Unknown,
}

impl HomeStep {
    /// `moved` is this promotion's result for the identity key, and `register` is that key's.
    pub(super) fn new(
        asked: &NodeStatus,
        lost: Option<&Region>,
        moved: Option<bool>,
        register: Option<&RegisterView>,
    ) -> Self {
        let primary = register
            .map(|it| it.primary.as_str())
            .filter(|it| !it.is_empty());
        match (moved, primary, lost) {
            (Some(true), ..) => Self::HandOverHere,
            (Some(false), ..) => Self::Refused,
            (None, None, _) => Self::Unknown,
            (None, Some(home), Some(lost)) if home == lost.as_str() => Self::Stranded(lost.clone()),
            (None, Some(home), _) if home == asked.region => Self::HandOverHere,
            (None, Some(home), _) => Self::HandOverIn(home.to_owned()),
        }
    }
}

/// Returns the data Regions, other than `lost`, that this one has not heard since the job began,
/// `elapsed` ago. An earlier message says nothing of a Region that has died together with `lost`.
pub(super) fn unheard_regions(
    status: &NodeStatus,
    lost: Option<&Region>,
    elapsed: Duration,
) -> Vec<String> {
    let is_recent = |ms: u64| ms < HEARD_MS && Duration::from_millis(ms) < elapsed;
    let peers = status.peer_regions.iter();
    let unheard =
        peers.filter(|peer| peer.role == "data" && !peer.last_heard_ms.is_some_and(is_recent));
    let names = unheard.map(|peer| peer.region.clone());
    names
        .filter(|name| lost.is_none_or(|lost| lost.as_str() != name))
        .collect()
}

/// Nobody reaches the `silent` Regions, and `led` has the registers that name one as the primary.
/// Unless `is_home_checked`, the home has moved without a look at their IAM changes.
pub(super) fn judge_silence(
    silent: &[String],
    led: &[RegisterView],
    is_home_checked: bool,
) -> Vec<Remainder> {
    let mut remainders = Vec::new();
    for region in silent {
        let own = led.iter().filter(|it| it.primary == *region && is_live(it));
        if let count @ 1.. = own.count() {
            let region = region.clone();
            remainders.push(Remainder::PrimarySilent { region, count });
        }
        if !is_home_checked {
            remainders.push(Remainder::Unchecked {
                what: format!("{} has newer IAM changes", region.escape_debug()),
                why: "it does not respond. If any are lost, it names them in an alarm when it \
                    returns"
                    .into(),
            });
        }
    }
    remainders
}

#[cfg(test)]
mod tests {
    use super::*;
    use kms_admin::admin_messages::PeerRegion;
    use kms_os::verdict::CheckError;

    const NAMES: [&str; 5] = [
        "us-east-1",
        "us-east-2",
        "us-west-1",
        "us-west-2",
        "eu-west-1",
    ];

    fn register(primary: &str, phase: &str) -> RegisterView {
        RegisterView {
            primary: primary.into(),
            phase: phase.into(),
            ..RegisterView::default()
        }
    }

    /// Region 0 is lost. Each other is a witness or not, in one of three conditions, and leads a
    /// key, a destroyed key or none.
    #[test]
    fn a_promotion_is_good_only_if_every_key_has_a_live_primary_and_no_iam_change_is_unseen() {
        let lost = NAMES[0].parse().unwrap();
        let mut results = [0; 3];
        for case in 0..2 * 18_usize.pow(3) {
            let is_home_checked = case % 2 == 0;
            let mut status = NodeStatus::default();
            let mut led = vec![register(NAMES[0], "stable")];
            let mut is_stranded = false;
            let mut is_unseen = false;
            for (at, name) in NAMES.iter().enumerate().take(4) {
                let own = match at {
                    0 => 2,
                    _ => case / 2 / 18_usize.pow(at as u32 - 1) % 18,
                };
                let condition = own % 3;
                let keys = own / 3 % 3;
                let is_data = own < 9;
                status.peer_regions.push(PeerRegion {
                    region: (*name).into(),
                    role: if is_data { "data" } else { "witness" }.into(),
                    last_heard_ms: [Some(200), Some(600), None][condition],
                    ..PeerRegion::default()
                });
                if is_data && at > 0 {
                    led.extend(
                        ["stable", "destroyed"]
                            .get(keys)
                            .map(|it| register(name, it)),
                    );
                    is_stranded |= condition > 0 && keys == 0;
                    is_unseen |= condition > 0 && !is_home_checked;
                }
            }
            let silent = unheard_regions(&status, Some(&lost), Duration::from_millis(500));
            let result = match Remainder::conclude(&judge_silence(&silent, &led, is_home_checked)) {
                Ok(()) => 0,
                Err(CheckError::Failed(_)) => 1,
                Err(CheckError::Skipped(_)) => 2,
            };
            let expected = if is_stranded {
                1
            } else {
                2 * usize::from(is_unseen)
            };
            assert_eq!(result, expected, "{:?} {led:?}", status.peer_regions);
            results[result] += 1;
        }
        assert!(results.iter().all(|count| *count > 1_000), "{results:?}");
    }

    #[test]
    fn a_home_that_is_not_known_is_never_taken_for_a_working_one() {
        let lost: Region = NAMES[0].parse().unwrap();
        let asked = NodeStatus {
            region: NAMES[1].into(),
            ..NodeStatus::default()
        };
        let step = |primary: Option<&str>| {
            let register = primary.map(|it| register(it, "stable"));
            HomeStep::new(&asked, Some(&lost), None, register.as_ref())
        };
        assert_eq!(step(None), HomeStep::Unknown);
        assert_eq!(step(Some("")), HomeStep::Unknown);
        assert_eq!(step(Some(NAMES[0])), HomeStep::Stranded(lost.clone()));
        assert_eq!(step(Some(NAMES[1])), HomeStep::HandOverHere);
        assert_eq!(step(Some(NAMES[4])), HomeStep::HandOverIn(NAMES[4].into()));
    }
}
