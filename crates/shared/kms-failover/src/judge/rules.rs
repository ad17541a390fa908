//! The rules that a change of a key in the survivor must keep, for one caller
//! (docs/reference/fixes.md):
//!
//! * a request that was served is still served;
//! * a request that is newly served is one that the lost Region serves.

use kms_policy::Effect;
use serde_json::{Value, json};

use super::{
    access::{ActionSet, CallerAccess, PolicyLayer, PossibleRule, action_classes, actions},
    loss::Loss,
    policies::{Compiled, Place},
    replay::Replay,
    search::{RequestSpace, context_name},
};
use crate::{
    document,
    json::{Lenient, map_texts},
    mend::Withholding,
    replicas::substitution::translate,
};

/// The same caller in the lost Region, and in the survivor before and after a change.
pub(super) struct CallerChange<'a> {
    pub(super) loss: &'a Loss,
    pub(super) home: Replay<'a>,
    /// `None` if the change creates the key.
    pub(super) before: Option<Replay<'a>>,
    pub(super) after: Replay<'a>,
    /// Whether the caller is known to use a certain VPC endpoint.
    pub(super) fixes_endpoint: bool,
    /// The action that the change is meant to allow this caller, if any.
    pub(super) repaired: ActionSet,
}

/// A Deny that the key's policy needs for this caller.
pub(super) struct NeededDeny {
    pub(super) conditions: Value,
    pub(super) actions: ActionSet,
}

impl CallerChange<'_> {
    /// Returns the Denies with which the change keeps the rules.
    pub(super) fn needed_denies(mut self) -> Result<Vec<NeededDeny>, Withholding> {
        let access = |replay: &Replay<'_>| CallerAccess::of(replay, self.fixes_endpoint);
        let [home, after] = [&self.home, &self.after].map(access);
        let before = self.before.as_ref().map(access).unwrap_or_default();
        let has_same_names = self.before.as_ref().is_some_and(|before| {
            (&before.key.tags, &before.aliases) == (&self.after.key.tags, &self.after.aliases)
        });
        let is_unchanged = |rule: &PossibleRule| has_same_names || !rule.is_relative;
        let is_portable = |rule: &PossibleRule| !rule.is_relative && !rule.may_name_region;
        let mut classes = action_classes([&home, &before, &after]);
        classes.retain(|class| {
            let opens_nothing = after.is_within(&before, *class, is_unchanged)
                || after.is_within(&home, *class, is_portable);
            !(opens_nothing && before.is_within(&after, *class, is_unchanged))
        });
        let mut needed = Vec::new();
        for class in classes {
            let denies = self.denies_for(class, [&home, &before, &after])?;
            needed.extend(denies.into_iter().map(|conditions| NeededDeny {
                conditions,
                actions: class,
            }));
        }
        Ok(needed)
    }

    /// Tries the lost Region's Denies, then none, then those Denies only where a new Allow applies,
    /// and then to deny these actions altogether.
    fn denies_for(
        &mut self,
        class: ActionSet,
        [home, before, after]: [&CallerAccess; 3],
    ) -> Result<Vec<Value>, Withholding> {
        let mut rules = Vec::from_iter(home.about(class).map(|it| (it, &self.home)));
        let of_survivor = before.about(class).chain(after.about(class));
        rules.extend(of_survivor.map(|it| (it, &self.after)));
        let space = RequestSpace::new(self.loss, &rules);

        let mut carried = Vec::from_iter(home.denies(class).flat_map(|it| self.carried(it)));
        carried.retain(|it| after.denies(class).all(|known| known.conditions != *it));
        if carried.iter().any(|it| it.members().next().is_none()) {
            carried = vec![json!({})];
        }
        // A Deny would name one principal, but such a caller stands for its whole account.
        let can_deny = !self.after.has_unread_policies() && !self.after.key.is_aws_managed;
        let candidates = [
            (can_deny && after.may_serve(class)).then(|| carried.clone()),
            Some(Vec::new()),
            within_new_allows(&carried, class, before, after).filter(|_| can_deny),
            (can_deny && class & self.repaired == 0).then(|| vec![json!({})]),
        ];
        let mut first_violation = None;
        for denies in candidates.into_iter().flatten() {
            let is_closed = denies.iter().any(|it| it.members().next().is_none());
            let violation = match is_closed && !before.may_serve(class) {
                true => None,
                false => self.violation(&space, class, &denies),
            };
            match violation {
                None => return Ok(denies),
                Some(violation) => first_violation.get_or_insert(violation),
            };
        }
        Err(first_violation.unwrap_or(Withholding::StillFails))
    }

    /// Returns the conditions of the Denies that hold in the survivor as `deny` does at home.
    fn carried(&self, deny: &PossibleRule) -> Vec<Value> {
        debug_assert!(deny.effect == Effect::Deny && deny.layer != PolicyLayer::Grant);
        let statement = json!({ "Condition": deny.conditions });
        let statement = translate(
            &statement,
            self.home.call.key.region.as_str(),
            self.after.call.key.region.as_str(),
        );
        let plain = statement.at("Condition").clone();
        let mut of_service = with_moved_context(&plain, self.loss);
        if of_service == plain {
            return vec![plain];
        }
        if !self.after.call.is_service_principal() {
            document::set_condition(&mut of_service, "Null", "kms:ViaService", "false".into());
        }
        vec![plain, of_service]
    }

    fn violation(
        &mut self,
        space: &RequestSpace<'_>,
        class: ActionSet,
        denies: &[Value],
    ) -> Option<Withholding> {
        let action = actions(class).next()?;
        let caller = self.after.call.principal.clone();
        let statement = |effect, conditions: &Value| {
            let mut statement =
                json!({ "Effect": effect, "Principal": "*", "Action": "*", "Resource": "*" });
            document::set_conditions(&mut statement, conditions.clone());
            statement
        };
        let statements = denies.iter().map(|it| statement("Deny", it));
        let statements = statements
            .chain([statement("Allow", &Value::Null)])
            .collect();
        let document = document::with_statements(&Value::Null, statements);
        // As a guardrail they decide as in the key policy, which need not be parsed again.
        let denies = Compiled::new(Place::Key(self.after.call.key.clone()), document);
        let (Ok(denies), Some(samples)) = (denies, space.samples()) else {
            return Some(Withholding::Undecided { caller });
        };
        let sides = [&mut self.home, &mut self.after].into_iter();
        sides
            .chain(&mut self.before)
            .for_each(|it| it.set_action(action));
        self.after.guardrails.push(vec![denies]);
        let found = samples.iter().find_map(|sample| {
            let was_served =
                (self.before.as_mut()).is_some_and(|it| space.serves(it, sample, false));
            let is_moved = self.home.call.key.region != self.after.call.key.region;
            let caller = || caller.clone();
            match (was_served, space.serves(&mut self.after, sample, false)) {
                (true, false) => Some(Withholding::Closes {
                    caller: caller(),
                    action,
                }),
                (false, true) if !space.serves(&mut self.home, sample, is_moved) => {
                    Some(Withholding::Opens {
                        caller: caller(),
                        action,
                    })
                }
                _ => None,
            }
        });
        self.after.guardrails.pop();
        found
    }
}

/// Returns `false` only if the key's policy `there` denies its caller nothing that `home` serves.
pub(super) fn may_deny_more(loss: &Loss, mut home: Replay<'_>, mut there: Replay<'_>) -> bool {
    let [old, new] = [&home, &there].map(|it| CallerAccess::of(it, false));
    let mut classes = action_classes([&old, &new, &new]).into_iter();
    classes.any(|class| {
        let is_of_key = |it: &PossibleRule| matches!(it.layer, PolicyLayer::Key(_));
        if !old.may_serve(class) || !new.denies(class).any(is_of_key) {
            return false;
        }
        let mut rules = Vec::from_iter(old.about(class).map(|it| (it, &home)));
        rules.extend(new.about(class).map(|it| (it, &there)));
        let space = RequestSpace::new(loss, &rules);
        let (Some(action), Some(samples)) = (actions(class).next(), space.samples()) else {
            return true;
        };
        home.set_action(action);
        there.set_action(action);
        samples.iter().any(|sample| {
            space.serves(&mut home, sample, true)
                && !space.serves(&mut there, sample, false)
                && (there.authorize().deny)
                    .is_some_and(|it| it.policy.place == there.key_policy.place)
        })
    })
}

/// Returns each Deny once for each new Allow, with the conditions of both.
fn within_new_allows(
    denies: &[Value],
    class: ActionSet,
    before: &CallerAccess,
    after: &CallerAccess,
) -> Option<Vec<Value>> {
    let allows = after.about(class).filter(|it| it.effect == Effect::Allow);
    let allows = allows.filter(|new| !before.about(class).any(|old| old.equals(new)));
    let mut narrowed = Vec::new();
    for (allow, deny) in allows.flat_map(|it| denies.iter().map(move |deny| (it, deny))) {
        let mut both = deny.clone();
        if allow.layer == PolicyLayer::Grant {
            for (name, value) in allow.conditions.members().flat_map(|(_, it)| it.pairs()) {
                let key = format!("kms:EncryptionContext:{name}");
                document::set_condition(&mut both, "StringEquals", &key, value.into());
            }
        } else {
            for line in document::lines(&allow.conditions) {
                document::set_condition(&mut both, line.operator, line.name, line.values.clone());
            }
        }
        narrowed.push(both);
    }
    (!narrowed.is_empty()).then_some(narrowed)
}

/// Returns a Condition block for the encryption context that a service has in the survivor.
pub(super) fn with_moved_context(conditions: &Value, loss: &Loss) -> Value {
    let mut moved = conditions.clone();
    for line in document::lines(conditions).filter(|it| context_name(it.name).is_some()) {
        let values = map_texts(line.values, &|text| loss.moved(text));
        document::set_condition(&mut moved, line.operator, line.name, values);
    }
    moved
}
