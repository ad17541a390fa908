//! Decides, without I/O, which keys a failback can move now.

use kms_admin::admin_messages::{FailbackStage, RegisterView};
use kms_types::Region;
use std::collections::BTreeMap;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct FailbackPlan {
    /// Whether any Region has recorded a promotion away from the target, even one that is undone.
    pub(super) has_record: bool,
    /// Whether a Region is below the feature level that records promotions.
    pub(super) lacks_level: bool,
    /// The keys to promote now, by their present primary.
    pub(super) ready: BTreeMap<Region, Vec<String>>,
    pub(super) skipped: BTreeMap<String, SkipReason>,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum SkipReason {
    /// The target and the holder differ, or material is on its way. Waiting helps.
    Behind,
    /// The target is not a member of the key.
    Evicted,
    /// A later promotion has taken the key from the Region that took it from the target.
    MovedOn { holder: Region, primary: String },
}

/// Whether the target could take IAM requests as the identity home.
#[derive(Debug)]
pub(super) struct HomeReadiness {
    /// The identity key.
    pub(super) key: Option<String>,
    /// The operator has the key that recovers the secrets of access keys.
    pub(super) can_get_secrets: bool,
    /// The target has all those secrets, as far as its identity records go.
    pub(super) keeps_secrets: bool,
    pub(super) has_newest_records: bool,
    /// The present home has yet to repeat the revocations that the target had lost.
    pub(super) awaits_repeats: bool,
}

impl FailbackPlan {
    /// `known` are the registers of `to`, and `holders` those of the other data Regions.
    pub(super) fn new(
        to: &Region,
        known: &[RegisterView],
        holders: &BTreeMap<Region, Vec<RegisterView>>,
    ) -> Self {
        let versions = BTreeMap::from_iter(known.iter().map(|it| (&it.key, &it.committed)));
        let mut plan = Self::default();
        let mut moved_on = BTreeMap::new();
        for (holder, registers) in holders {
            for register in registers {
                let Some(takeover) = register
                    .takeover
                    .as_ref()
                    .filter(|it| it.from == to.as_str())
                else {
                    continue;
                };
                plan.has_record = true;
                let key = register.key.clone();
                // A Region that has missed the promotion would report itself as the primary.
                let is_current = versions.get(&key) == Some(&&register.committed);
                match takeover.stage() {
                    FailbackStage::Returned => {}
                    FailbackStage::Ready if is_current => {
                        plan.ready.entry(holder.clone()).or_default().push(key);
                    }
                    FailbackStage::MovedOn if is_current => {
                        let holder = holder.clone();
                        let primary = register.primary.clone();
                        moved_on.insert(key, SkipReason::MovedOn { holder, primary });
                    }
                    FailbackStage::Evicted => drop(plan.skipped.insert(key, SkipReason::Evicted)),
                    FailbackStage::Ready
                    | FailbackStage::Installing
                    | FailbackStage::MovedOn
                    | FailbackStage::Unspecified => {
                        plan.skipped.insert(key, SkipReason::Behind);
                    }
                }
            }
        }
        // The loser of two competing promotions has a record too, and the winner's counts.
        for key in plan.ready.values().flatten() {
            moved_on.remove(key);
        }
        moved_on.append(&mut plan.skipped);
        Self {
            skipped: moved_on,
            ..plan
        }
    }

    /// Moves nothing until the identity home is known to work after its return. Returns `None` if
    /// it would not.
    pub(super) fn guarded(mut self, home: &HomeReadiness) -> Option<Self> {
        let returns_home = home.key.as_ref().is_some_and(|key| {
            self.ready.values().flatten().any(|it| it == key)
                || self.skipped.get(key) == Some(&SkipReason::Behind)
        });
        // Newer records may bring access keys that only their writer can read, or the recovery key
        // that the operator has.
        let is_known = home.can_get_secrets || home.has_newest_records;
        if returns_home && (home.awaits_repeats || !is_known) {
            let held = std::mem::take(&mut self.ready).into_values().flatten();
            self.skipped
                .extend(held.map(|key| (key, SkipReason::Behind)));
            return Some(self);
        }
        (!returns_home || home.can_get_secrets || home.keeps_secrets).then_some(self)
    }

    /// Returns `true` if no skipped key is worth waiting for.
    pub(super) fn is_finished(&self) -> bool {
        self.skipped.values().all(|it| *it != SkipReason::Behind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use FailbackStage::{Evicted, Installing, MovedOn, Ready, Returned};
    use kms_admin::admin_messages::TakeoverView;

    fn register(key: &str, version: &str, taken: Option<(&str, FailbackStage)>) -> RegisterView {
        RegisterView {
            key: key.into(),
            committed: version.into(),
            takeover: taken.map(|(from, stage)| TakeoverView {
                from: from.into(),
                stage: stage.into(),
            }),
            ..RegisterView::default()
        }
    }

    fn plan(taken: Vec<RegisterView>) -> FailbackPlan {
        let known = Vec::from_iter(taken.iter().map(|it| register(&it.key, "2", None)));
        let holders = BTreeMap::from([("eu-west-1".parse().unwrap(), taken)]);
        FailbackPlan::new(&"us-east-1".parse().unwrap(), &known, &holders)
    }

    #[test]
    fn only_keys_that_were_taken_from_the_target_and_that_it_has_caught_up_with_are_moved() {
        let plan = plan(vec![
            register("ready", "2", Some(("us-east-1", Ready))),
            register("newer", "3", Some(("us-east-1", Ready))),
            register("rotating", "2", Some(("us-east-1", Installing))),
            register("evicted", "2", Some(("us-east-1", Evicted))),
            register("back", "2", Some(("us-east-1", Returned))),
            register("of a third Region", "2", Some(("ap-south-1", Ready))),
            register("always there", "2", None),
        ]);
        assert_eq!(Vec::from_iter(plan.ready.values().flatten()), ["ready"]);
        let skipped = [
            ("evicted".into(), SkipReason::Evicted),
            ("newer".into(), SkipReason::Behind),
            ("rotating".into(), SkipReason::Behind),
        ];
        assert_eq!(plan.skipped, skipped.into());
        assert!(!plan.is_finished());
    }

    #[test]
    fn no_key_moves_before_the_returning_home_is_known_to_get_its_secrets_and_revocations() {
        for stage in [Ready, Installing, Evicted, Returned, MovedOn] {
            for case in 0..32 {
                let bit = |at: u8| case >> at & 1 == 1;
                let version = if bit(3) { "2" } else { "3" };
                let before = plan(vec![
                    register("identity", version, Some(("us-east-1", stage))),
                    register("other", "2", Some(("us-east-1", Ready))),
                ]);
                let home = HomeReadiness {
                    key: Some("identity".into()),
                    can_get_secrets: bit(0),
                    keeps_secrets: bit(1),
                    has_newest_records: bit(2),
                    awaits_repeats: bit(4),
                };
                let stays = matches!(stage, Evicted | Returned) || stage == MovedOn && bit(3);
                let is_safe = stays || !bit(4) && (bit(0) || bit(1) && bit(2));
                match before.guarded(&home) {
                    Some(plan) if is_safe => assert!(!plan.ready.is_empty(), "{home:?}"),
                    Some(plan) => assert!(plan.ready.is_empty() && !plan.is_finished(), "{home:?}"),
                    None => assert!(!is_safe && home.has_newest_records, "{home:?}"),
                }
            }
        }
    }

    #[test]
    fn a_key_that_has_moved_on_to_a_third_region_is_named() {
        let plan = plan(vec![register("a", "2", Some(("us-east-1", MovedOn)))]);
        assert!(matches!(plan.skipped["a"], SkipReason::MovedOn { .. }) && plan.is_finished());
    }

    #[test]
    fn a_finished_failback_differs_from_one_without_a_record() {
        let finished = plan(vec![register("a", "2", Some(("us-east-1", Returned)))]);
        assert!(finished.has_record && finished.is_finished() && finished.ready.is_empty());
        assert!(!plan(vec![register("a", "2", Some(("ap-south-1", Ready)))]).has_record);
    }
}
