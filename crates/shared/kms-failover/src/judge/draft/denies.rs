//! Finds the Denies that a change of a key needs, caller by caller, and those that go too far.

use kms_types::KeyId;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use super::{Affected, FailedCall, KeyDraft};
use crate::{
    account::IamName,
    judge::{
        Judge,
        access::{ActionSet, action_set},
        key_callers::{KeyCaller, deny_statements, everybody, federated_deny, plain_call},
        policies::Place,
        replay::Replay,
        rules::{CallerChange, NeededDeny, may_deny_more},
        verdict::Doubt,
    },
    mend::{Edit, Withholding},
    traffic::Call,
};

impl Judge<'_> {
    /// Returns `false` only if the replica's policy denies no request that the lost Region serves.
    pub(crate) fn may_deny_more(&self, key: KeyId) -> bool {
        let [home, there] = [&self.loss.region, &self.loss.to]
            .map(|region| KeyDraft::present(self, self.account.key_arn(region, key)));
        let affected = Affected {
            is_everybody: true,
            ..Affected::default()
        };
        let Ok(callers) = there.callers(self, &home, &affected) else {
            return true;
        };
        callers.iter().any(|caller| {
            let (at_home, moved) = there.plain_calls(self, &home, caller);
            match (
                home.replay_as(self, caller, at_home),
                there.replay_as(self, caller, moved),
            ) {
                (Some(Ok(home)), Some(Ok(there))) => may_deny_more(self.loss, home, there),
                (Some(Err(Doubt::UnknownCaller)), _) => false,
                _ => true,
            }
        })
    }
}

impl KeyDraft {
    /// Returns the statements with which the change from `self` to `after` keeps the rules.
    pub(super) fn denies_for(
        &self,
        judge: &Judge<'_>,
        home: &Self,
        after: &Self,
        affected: &Affected,
        call: Option<FailedCall<'_>>,
    ) -> Result<Vec<Edit>, Withholding> {
        let Some(key) = &after.key else {
            return Ok(Vec::new());
        };
        let policy = judge
            .policies
            .at(Place::Key(after.arn.clone()), &key.policy)?;
        let edit = |policy, statement| Edit {
            key: after.arn.key,
            policy,
            statement,
        };
        let present = Self::present(judge, after.arn.clone());
        let is_in_use = present
            .key
            .is_some_and(|it| matches!(&*it.state, "Enabled" | "Updating"));
        let mut edits = Vec::new();
        // By their conditions, and then by their actions.
        let mut denied: BTreeMap<(String, ActionSet), (Value, Vec<String>)> = BTreeMap::new();
        for caller in after.callers(judge, home, affected)? {
            let mut own: BTreeMap<String, NeededDeny> = BTreeMap::new();
            for deny in self.denies_of_caller(judge, home, after, &caller, call)? {
                let actions = deny.actions;
                own.entry(deny.conditions.to_string())
                    .or_insert(deny)
                    .actions |= actions;
            }
            for NeededDeny {
                conditions,
                actions,
            } in own.into_values()
            {
                if !caller.is_federated {
                    let conditions = caller.without_named_sessions(conditions);
                    let entry = denied.entry((conditions.to_string(), actions));
                    entry
                        .or_insert((conditions, Vec::new()))
                        .1
                        .push(caller.name.clone());
                    continue;
                }
                // A key's policy can deny only the federated sessions of all users together.
                let inline = Place::of_fix(&caller.name, &after.arn.region);
                let (policy, resource) = match is_in_use {
                    false => (policy.clone(), None),
                    true if !affected.is_everybody && after.policies.contains_key(&inline) => {
                        (judge.policies.at(inline, &Value::Null)?, Some(&after.arn))
                    }
                    true => return Err(Withholding::OpensFederation(caller.name)),
                };
                edits.push(edit(policy, federated_deny(actions, conditions, resource)));
            }
        }
        let statements = denied
            .into_iter()
            .flat_map(|((_, actions), (conditions, principals))| {
                deny_statements(actions, &conditions, principals)
            });
        edits.extend(statements.map(|it| edit(policy.clone(), it)));
        Ok(edits)
    }

    fn callers(
        &self,
        judge: &Judge<'_>,
        home: &Self,
        affected: &Affected,
    ) -> Result<Vec<KeyCaller>, Doubt> {
        let mut known = BTreeSet::new();
        for Self { arn, key, .. } in [home, self] {
            if let Some(key) = key {
                let policy = judge.policies.at(Place::Key(arn.clone()), &key.policy)?;
                known.extend(everybody(judge, key, &policy, affected.is_everybody));
            }
        }
        let wanted = known
            .iter()
            .filter(|_| affected.is_everybody)
            .chain(&affected.named);
        let callers = KeyCaller::all(judge, wanted, &known);
        // Nothing shows whose policies limit a federated user that a key names.
        let names_federated = known
            .iter()
            .any(|it| IamName::of(it).kind == "federated-user");
        let may_affect = affected.is_everybody || callers.iter().any(|it| it.is_federated);
        match names_federated && may_affect && Self::present(judge, self.arn.clone()).key.is_some()
        {
            true => Err(Doubt::FederatedUser),
            false => Ok(callers),
        }
    }

    /// Returns a request of the caller for the key at `home`, and the same for this one.
    fn plain_calls(&self, judge: &Judge<'_>, home: &Self, caller: &KeyCaller) -> (Call, Call) {
        let there = plain_call(judge, &caller.name, &self.arn);
        let mut at_home = Call {
            key: home.arn.clone(),
            ..there.clone()
        };
        if at_home.is_service_principal() && home.arn.region != self.arn.region {
            at_home.principal = judge.loss.moved_back(&at_home.principal);
        }
        (at_home, there)
    }

    fn replay_as<'r>(
        &'r self,
        judge: &'r Judge<'r>,
        caller: &KeyCaller,
        call: Call,
    ) -> Option<Result<Replay<'r>, Doubt>> {
        let mut replay = self.replay(judge, call);
        if let Some(Ok(replay)) = replay.as_mut().filter(|_| caller.is_federated) {
            replay.federate();
        }
        replay
    }

    fn denies_of_caller(
        &self,
        judge: &Judge<'_>,
        home: &Self,
        after: &Self,
        caller: &KeyCaller,
        call: Option<FailedCall<'_>>,
    ) -> Result<Vec<NeededDeny>, Withholding> {
        let (at_home, there) = after.plain_calls(judge, home, caller);
        let own = call.filter(|it| caller.makes(it.moved.unwrap_or(it.recorded), &there));
        let mut ways = vec![(at_home, there)];
        if let Some(FailedCall {
            recorded,
            moved: Some(moved),
        }) = own
        {
            let [at_home, there] = [recorded, moved].map(|it| Call {
                session: it.session.clone(),
                vpc_endpoint: it.vpc_endpoint.clone(),
                ..plain_call(judge, &it.principal, &it.key)
            });
            if at_home.vpc_endpoint.is_some() || at_home.session.is_some() {
                ways.push((at_home, there));
            }
        }
        let fixes_endpoint = own.is_some_and(|it| it.recorded.vpc_endpoint.is_some());
        let repaired = own.map(|it| format!("kms:{}", it.recorded.operation));
        let mut needed = Vec::new();
        for (at_home, there) in ways {
            let [home, after, before] = [(home, at_home), (after, there.clone()), (self, there)]
                .map(|(draft, call)| draft.replay_as(judge, caller, call));
            let sides = home
                .zip(after)
                .map(|(home, after)| Ok((home?, after?, before.transpose()?)));
            let (home, after, before) = match sides {
                Some(Ok(sides)) => sides,
                // A policy names a principal that does not exist.
                None | Some(Err(Doubt::UnknownCaller)) => continue,
                // Its policies cannot be evaluated, and it has no access to a new key yet.
                Some(Err(_)) if self.key.is_none() => {
                    let actions = action_set(|_| true);
                    return Ok(vec![NeededDeny {
                        conditions: json!({}),
                        actions,
                    }]);
                }
                Some(Err(doubt)) => return Err(doubt.into()),
            };
            let change = CallerChange {
                loss: judge.loss,
                home,
                before,
                after,
                fixes_endpoint,
                repaired: action_set(|it| repaired.as_deref() == Some(it)),
            };
            needed.extend(change.needed_denies()?);
        }
        Ok(needed)
    }
}
