//! The policy of a new replica, or of a new key that stands for an old one.

use kms_policy::{Effect, PartialRequest, PossibleMatch};
use kms_types::{KeyArn, Region};
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeSet};

use super::{
    Judge,
    access::{REGION_KEYS, action_set, operation},
    policies::{Compiled, Place},
    verdict::Doubt,
};
use crate::{account::Key, document, json::Lenient, replicas::substitution::translate_policy};

const REPLICA_REGION: &str = "kms:replicaregion";

impl Judge<'_> {
    /// Returns the key at `target` whose policy decides as that of `original` does at `origin`.
    pub(super) fn copy_of(
        &self,
        original: &Key,
        origin: &KeyArn,
        target: &KeyArn,
    ) -> Result<Key, Doubt> {
        let policy = self
            .policies
            .at(Place::Key(origin.clone()), &original.policy)?;
        let primary = match target.key.is_multi_region() {
            true => original.primary.as_ref().or(Some(&origin.region)),
            false => None,
        };
        let mut copy = Key {
            primary: primary.cloned(),
            state: "Enabled".into(),
            grants: Vec::new(),
            tags: original
                .own_tags()
                .map(|(name, value)| (name.into(), value.into()))
                .collect(),
            ..original.clone()
        };
        let [at_home, there] = [(origin, original), (target, &copy)].map(|(arn, key)| {
            let matches = matching(&policy, arn, key, None).into_iter();
            BTreeSet::from_iter(matches.filter_map(|it| Some(policy.cite(it.index)?.position)))
        });
        let statements = document::statements(&original.policy).iter().enumerate();
        let statements = statements.filter_map(|(position, statement)| {
            let statement = match (at_home.contains(&position), there.contains(&position)) {
                (true, false) => Cow::Owned(for_any_key(statement)),
                (false, _) if statement.text("Effect") == "Allow" => return None,
                _ => Cow::Borrowed(statement),
            };
            document::without_deleted(&statement)
        });
        let policy = document::with_statements(&original.policy, statements.collect());
        copy.policy = translate_policy(&policy, origin.region.as_str(), target.region.as_str());
        Ok(copy)
    }

    /// Returns `true` if the policy of `original` denies its use, or a replica, only at `target`.
    pub(super) fn denies_region(
        &self,
        (origin, original): (&KeyArn, &Key),
        (target, copy): (&KeyArn, &Key),
    ) -> Result<bool, Doubt> {
        let policy = self
            .policies
            .at(Place::Key(origin.clone()), &original.policy)?;
        let denies = |arn, key, replica| {
            let matches = matching(&policy, arn, key, replica).into_iter();
            BTreeSet::from_iter(
                matches
                    .filter(|it| it.effect == Effect::Deny)
                    .map(|it| it.index),
            )
        };
        let uses = action_set(|it| operation(it).is_some());
        let only_there = &denies(target, copy, None) - &denies(origin, original, None);
        let engine = &policy.named.policy;
        let stops_replica = |index: &usize| {
            engine.covers_action(*index, "kms:ReplicateKey")
                && engine.tests(*index).any(|it| it.key() == REPLICA_REGION)
        };
        Ok(only_there
            .into_iter()
            .any(|it| policy.actions(it) & uses != 0)
            || target.region != origin.region
                && denies(origin, original, Some(&target.region))
                    .iter()
                    .any(stops_replica))
    }
}

/// Returns the statements that may apply to the key at `arn`, and to making a `replica` of it.
fn matching<'p>(
    policy: &'p Compiled,
    arn: &KeyArn,
    key: &Key,
    replica: Option<&Region>,
) -> Vec<PossibleMatch<'p>> {
    let mut context = super::conditions::of_region(key, &arn.region);
    context.set(REPLICA_REGION, replica.map(|it| it.as_str().into()));
    policy.named.policy.may_match(&PartialRequest {
        caller: None,
        resource: &arn.to_string(),
        context: &context,
        is_known: &|key| REGION_KEYS.contains(&key) || replica.is_some() && key == REPLICA_REGION,
    })
}

/// Returns a statement without what ties it to one key or Region.
pub(super) fn for_any_key(statement: &Value) -> Value {
    let mut free = statement.clone();
    free.unset("NotResource");
    free.set("Resource", "*");
    let mut kept = serde_json::json!({});
    for line in document::conditions(statement).filter(|it| !REGION_KEYS.contains(&&*it.key)) {
        document::set_condition(&mut kept, line.operator, line.name, line.values.clone());
    }
    document::set_conditions(&mut free, kept);
    free
}
