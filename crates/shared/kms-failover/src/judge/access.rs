//! What may decide any request of one caller for one key: the statements and grants that remain
//! once the engine has evaluated all that the caller, the key and its Region fix.

use kms_policy::{Effect, PartialRequest, Permissions, TestedOperand};
use kms_types::{GrantOperation, KeyStates, Operation};
use serde_json::{Value, json};
use std::{rc::Rc, sync::LazyLock};

use super::{policies::Compiled, replay::Replay, search::context_name};
use crate::{account::IamName, json::Lenient, replicas::substitution::is_regional_key};

/// The condition keys whose values follow from the Region alone.
pub(super) const REGION_KEYS: [&str; 2] = ["aws:requestedregion", "kms:multiregionkeytype"];
/// The beginnings of the keys whose values follow from the key, its Region and the caller.
const FIXED_KEYS: [&str; 16] = [
    "aws:principalaccount",
    "aws:principalarn",
    "aws:principalisawsservice",
    "aws:principaltype",
    "aws:requestedregion",
    "aws:resourceaccount",
    "aws:resourceorg",
    "aws:resourcetag/",
    "aws:username",
    "kms:calleraccount",
    "kms:customermaster",
    "kms:keyorigin",
    "kms:keyspec",
    "kms:keyusage",
    "kms:multiregion",
    "kms:resourcealiases",
];

/// Returns `true` if no request can choose the value of this key, which is in lower case.
pub(super) fn is_fixed(key: &str) -> bool {
    FIXED_KEYS.iter().any(|start| key.starts_with(start))
}

/// Every action on a key.
pub static ACTIONS: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let on_keys = Operation::ALL.iter();
    let on_keys = on_keys.filter(|it| !matches!(it.key_states(), KeyStates::NoKey));
    let actions = on_keys.map(|it| it.permission());
    actions.chain(["kms:ReEncryptTo"]).collect()
});

/// A bit for each of [`ACTIONS`].
pub(super) type ActionSet = u64;

pub(super) fn action_set(has: impl Fn(&str) -> bool) -> ActionSet {
    let bits = ACTIONS.iter().enumerate().filter(|(_, action)| has(action));
    bits.map(|(bit, _)| 1 << bit).sum()
}

pub(super) fn actions(set: ActionSet) -> impl Iterator<Item = &'static str> {
    let all = ACTIONS.iter().enumerate();
    all.filter_map(move |(bit, action)| (set >> bit & 1 == 1).then_some(*action))
}

pub(super) fn operation(action: &str) -> Option<GrantOperation> {
    action.strip_prefix("kms:")?.parse().ok()
}

/// The part of a decision in which a rule counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PolicyLayer {
    /// With whether the statement names the caller itself, its role, and its account.
    Key([bool; 3]),
    Identity,
    Boundary,
    Guardrail(usize),
    Grant,
}

/// A statement or a grant that may apply.
pub(super) struct PossibleRule {
    pub(super) layer: PolicyLayer,
    pub(super) effect: Effect,
    pub(super) actions: ActionSet,
    /// The open conditions as a Condition block, or a grant's constraints.
    pub(super) conditions: Value,
    /// The keys of the policy variables in them.
    pub(super) variables: Vec<String>,
    /// Whether equal conditions may still decide differently for another Region, tag or alias.
    pub(super) is_relative: bool,
    /// Whether it may match a context that a service writes differently in each Region.
    pub(super) may_name_region: bool,
    /// The policy and the engine's index of a statement.
    pub(super) statement: Option<(Rc<Compiled>, usize)>,
}

impl PossibleRule {
    pub(super) fn is_unconditional(&self) -> bool {
        self.conditions.members().next().is_none()
    }

    /// A Deny counts in any layer.
    pub(super) fn equals(&self, other: &Self) -> bool {
        (self.effect, &self.conditions) == (other.effect, &other.conditions)
            && (self.effect == Effect::Deny || self.layer == other.layer)
    }
}

/// The rules for one caller and one key.
#[derive(Default)]
pub(super) struct CallerAccess {
    pub(super) rules: Vec<PossibleRule>,
    /// The actions that the key's state permits.
    pub(super) usable: ActionSet,
    /// A root, or a caller whose policies are taken to allow everything.
    needs_no_policy: bool,
}

impl CallerAccess {
    /// `fixes_endpoint` holds if the caller is known to use a certain VPC endpoint.
    pub(super) fn of(replay: &Replay<'_>, fixes_endpoint: bool) -> Self {
        // A session can have other tags than its role.
        let has_own_tags = !matches!(
            IamName::of(&replay.call.principal).kind,
            "role" | "federated-user"
        );
        let is_known = |key: &str| {
            is_fixed(key)
                || has_own_tags && key.starts_with("aws:principaltag/")
                || fixes_endpoint && super::conditions::is_about_vpc(key)
        };
        let request = PartialRequest {
            caller: Some(&replay.caller.principal),
            resource: &replay.call.key.to_string(),
            context: &replay.conditions(),
            is_known: &is_known,
        };
        let identity = replay.identity_policies.iter();
        let levels = replay.guardrails.iter().enumerate();
        let policies = (identity.map(|it| (it, Some(PolicyLayer::Identity))))
            .chain(
                replay
                    .boundary
                    .iter()
                    .map(|it| (it, Some(PolicyLayer::Boundary))),
            )
            .chain(levels.flat_map(|(level, all)| {
                all.iter()
                    .map(move |it| (it, Some(PolicyLayer::Guardrail(level))))
            }))
            .chain([(&replay.key_policy, None)]);
        let mut rules = Vec::new();
        for (policy, layer) in policies {
            for found in policy.named.policy.may_match(&request) {
                let statement = policy.cite(found.index).filter(|_| !found.open.is_empty());
                let statement = statement.map(|it| it.portable());
                let written = statement.iter().map(|it| it.at("Condition"));
                let mut conditions = json!({});
                for (block, line) in
                    written.flat_map(|it| found.open.iter().map(move |line| (it, line)))
                {
                    let operator = line.operator();
                    let name = line.name();
                    let values = block.at(operator).at(name).clone();
                    crate::document::set_condition(&mut conditions, operator, name, values);
                }
                let variables = found.open.iter().flat_map(|line| line.variables());
                let variables = Vec::from_iter(variables.map(str::to_owned));
                let contexts = found
                    .open
                    .iter()
                    .filter(|it| context_name(it.name()).is_some());
                let mut contexts = contexts.flat_map(|it| it.operands(request.context));
                let is_relative = |key: &str| {
                    is_regional_key(key) || key.eq_ignore_ascii_case("kms:RequestAlias")
                };
                rules.push(PossibleRule {
                    layer: layer.unwrap_or(PolicyLayer::Key(found.names)),
                    effect: found.effect,
                    actions: policy.actions(found.index),
                    is_relative: !variables.is_empty()
                        || found.open.iter().any(|line| is_relative(line.name())),
                    may_name_region: contexts.any(|it| match it {
                        TestedOperand::Text(text) => {
                            let mut regions = replay.account.regions.keys();
                            regions.any(|it| text.to_lowercase().contains(it.as_str()))
                        }
                        other => matches!(other, TestedOperand::Pattern(_)),
                    }),
                    variables: variables.into_iter().filter(|it| !is_known(it)).collect(),
                    conditions,
                    statement: Some((policy.clone(), found.index)),
                });
            }
        }
        rules.extend(replay.own_grants().map(|grant| PossibleRule {
            layer: PolicyLayer::Grant,
            effect: Effect::Allow,
            actions: action_set(|action| {
                let mut operations = grant.at("Operations").texts();
                operations.any(|it| action.strip_prefix("kms:") == Some(it))
            }),
            conditions: grant.at("Constraints").clone(),
            variables: Vec::new(),
            is_relative: false,
            may_name_region: grant.get("Constraints").is_some(),
            statement: None,
        }));
        Self {
            rules,
            usable: action_set(|it| {
                operation(it).is_none_or(|it| replay.state_error_of(it).is_none())
            }),
            needs_no_policy: matches!(replay.caller.permissions, Permissions::Root),
        }
    }

    /// Returns the rules about actions that no rule tells apart.
    pub(super) fn about(&self, class: ActionSet) -> impl Iterator<Item = &PossibleRule> + Clone {
        self.rules.iter().filter(move |it| it.actions & class != 0)
    }

    fn with_effect(
        &self,
        class: ActionSet,
        effect: Effect,
    ) -> impl Iterator<Item = &PossibleRule> + Clone {
        self.about(class).filter(move |it| it.effect == effect)
    }

    pub(super) fn denies(&self, class: ActionSet) -> impl Iterator<Item = &PossibleRule> + Clone {
        self.with_effect(class, Effect::Deny)
    }

    /// Returns `false` only if every request for these actions is refused.
    pub(super) fn may_serve(&self, class: ActionSet) -> bool {
        let mut layers = self.with_effect(class, Effect::Allow).map(|it| it.layer);
        let has_policy =
            self.needs_no_policy || layers.clone().any(|it| it == PolicyLayer::Identity);
        self.usable & class != 0
            && !self.denies(class).any(PossibleRule::is_unconditional)
            && layers.any(|layer| match layer {
                PolicyLayer::Key([itself, role, _]) => itself || role || has_policy,
                layer => layer == PolicyLayer::Grant,
            })
    }

    /// Returns `true` only if `other` serves every request for these actions that this serves.
    /// `is_certain` says whether a rule means the same in both.
    pub(super) fn is_within(
        &self,
        other: &Self,
        class: ActionSet,
        is_certain: impl Fn(&PossibleRule) -> bool,
    ) -> bool {
        let all_in = |some: &Self, all: &Self, effect| {
            some.with_effect(class, effect).all(|rule| {
                is_certain(rule) && all.with_effect(class, effect).any(|it| it.equals(rule))
            })
        };
        !self.may_serve(class)
            || other.usable & class != 0
                && all_in(self, other, Effect::Allow)
                && all_in(other, self, Effect::Deny)
    }
}

/// Splits the actions into the sets that no rule and no key state tells apart.
pub(super) fn action_classes(all: [&CallerAccess; 3]) -> Vec<ActionSet> {
    let sets = all.into_iter().flat_map(|it| {
        let of_rules = it.rules.iter().map(|rule| rule.actions);
        of_rules.chain([it.usable])
    });
    sets.fold(vec![action_set(|_| true)], |classes, set| {
        let halves = classes.into_iter().flat_map(|it| [it & set, it & !set]);
        halves.filter(|it| *it != 0).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_action_of_a_grant_has_a_bit() {
        assert!(ACTIONS.len() <= ActionSet::BITS as usize);
        let named = GrantOperation::ALL
            .iter()
            .filter(|it| **it != GrantOperation::RetireGrant);
        for operation in named {
            assert!(
                ACTIONS.contains(&&*format!("kms:{operation}")),
                "{operation}"
            );
        }
    }
}
