//! Judges, without I/O, what a change of the voters has left undone.

use kms_admin::admin_messages::RegisterView;
use kms_types::Region;

use super::plan::{RegionState, has_other_holder};
use crate::{Remainder, registers::is_live};

/// Names the Regions that still go by earlier voters, although they hear one that has `generation`.
/// A Region that is down or cut off learns of the change when it returns.
pub(super) fn judge_voters(
    generation: u64,
    changed: &Region,
    states: &[RegionState],
) -> Vec<Remainder> {
    let voters = states
        .iter()
        .filter(|it| it.can_vote() && it.region != changed.as_str());
    let (current, behind): (Vec<_>, Vec<_>) = voters.partition(|it| it.generation >= generation);
    let late = behind
        .into_iter()
        .filter(|own| current.iter().any(|it| own.hears.contains(&it.region)));
    late.map(|it| Remainder::VotersOutdated(it.region.clone()))
        .collect()
}

/// `led` has the registers that still name the `removed` Region as the primary. Those that no other
/// voter holds were accepted as lost.
pub(super) fn judge_keys(
    removed: &Region,
    voters: &[&str],
    led: &[RegisterView],
) -> Option<Remainder> {
    let held = led
        .iter()
        .filter(|it| is_live(it) && has_other_holder(it, removed, voters));
    let count = held.count();
    let region = removed.to_string();
    (count > 0).then_some(Remainder::PrimaryRemoved { region, count })
}

#[cfg(test)]
mod tests {
    use super::{super::plan::tests::*, *};

    #[test]
    fn a_change_is_unfinished_exactly_while_a_connected_voter_lags() {
        let changed = NAMES[0].parse().unwrap();
        let mut results = [0; 2];
        for (conditions, states) in deployments() {
            use Condition::*;
            let has = |wanted: &[Condition]| conditions[1..].iter().any(|it| wanted.contains(it));
            let is_late = has(&[Lagging]) && has(&[Healthy, Reading, FormerHome]);
            let found = judge_voters(5, &changed, &states);
            assert_eq!(!found.is_empty(), is_late, "{conditions:?}");
            results[usize::from(is_late)] += 1;
        }
        assert!(results.iter().all(|count| *count > 1_000), "{results:?}");
    }

    #[test]
    fn a_key_of_a_removed_primary_counts_if_a_voter_holds_it() {
        let removed = NAMES[0].parse().unwrap();
        for (member, phase, counts) in [
            (NAMES[1], "stable", true),
            (NAMES[1], "destroyed", false),
            (NAMES[1], "given up", false),
            (NAMES[4], "stable", false),
            ("us-east-2 (joining)", "stable", false),
        ] {
            let register = RegisterView {
                members: vec![NAMES[0].into(), member.into()],
                phase: phase.into(),
                ..RegisterView::default()
            };
            let found = judge_keys(&removed, &NAMES[..3], &[register]);
            assert_eq!(found.is_some(), counts, "{member} {phase}");
        }
    }
}
