//! The rules of docs/integrate/agent.md, in terms of what the intended Region has decided.

use kms_types::Operation::{self, Decrypt, DescribeKey, GetPublicKey};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use crate::{
    kms::{FALLBACK, HOME, Key, KeyState, ModelRegion, Refusal},
    steps::{Naming, Request, Scenario, may_fail_over},
};

/// The outcome of a request while its Region is unavailable, with the rule that demands it.
#[derive(Debug)]
pub(crate) enum Expected {
    Refused(&'static str),
    Served(&'static str, Vec<Key>),
    /// The manual allows a refusal, but no other keys.
    RefusedOr(Vec<Key>),
}

#[derive(Default)]
pub(crate) struct Judge {
    /// With `None` for a cryptographic operation.
    unusable: BTreeSet<(Key, Option<Operation>)>,
    denied: Vec<(String, Operation, Value)>,
    /// Requests that may stay blocked because a similar one was denied.
    similar_denied: BTreeSet<(String, Operation)>,
    unrecognized: BTreeSet<String>,
    /// The latest key that the Region has shown for each account's alias; `None` if it is missing.
    aliases: BTreeMap<u8, Option<Key>>,
    /// Accounts whose alias has been refused or changed since the Region last resolved it.
    in_doubt: BTreeSet<u8>,
}

impl Judge {
    pub(crate) fn restart(&mut self, has_directory: bool) {
        if !has_directory {
            *self = Self::default();
        }
        self.denied.clear();
        self.similar_denied.clear();
        self.unrecognized.clear();
    }

    pub(crate) fn alias_changed(&mut self, key: Key, scenario: &Scenario) {
        if key.is_in(HOME) {
            self.aliases.insert(key.account, Some(key));
            self.in_doubt.remove(&key.account);
        } else {
            self.aliases.insert(key.account, None);
            self.alias_lost(key.account, scenario);
        }
    }

    /// The response need not show the account, so only an alias that is known must be blocked.
    fn alias_lost(&mut self, account: u8, scenario: &Scenario) {
        if self.known_alias(account, scenario).is_some() {
            self.aliases.insert(account, None);
        }
        self.in_doubt.extend([1, 2]);
    }

    fn known_alias(&self, account: u8, scenario: &Scenario) -> Option<Option<Key>> {
        let pin = scenario.pin.filter(|key| key.account == account);
        self.aliases.get(&account).copied().or(pin.map(Some))
    }

    pub(crate) fn observe(
        &mut self,
        caller: &str,
        request: &Request,
        home: &ModelRegion,
        scenario: &Scenario,
    ) {
        if matches!(
            request.operation,
            Operation::DisableKey | Operation::ScheduleKeyDeletion
        ) && !request.has_alias()
            && let Ok(keys) = home.decide(caller, request.operation.name(), &request.body(HOME))
        {
            self.unusable.insert((keys[0], Some(DescribeKey)));
        }
        if !is_eligible(request) {
            return;
        }
        let operation = request.operation;
        let account = request.account();
        let kind = matches!(operation, DescribeKey | GetPublicKey).then_some(operation);
        let identity = identity(caller, request);
        match home.decide(caller, operation.name(), &request.body(HOME)) {
            Ok(keys) => {
                self.denied.retain(|denied| *denied != identity);
                for (key, (_, naming)) in keys.into_iter().zip(&request.keys) {
                    self.unusable
                        .retain(|(own, by)| *own != key || kind.is_some() && *by != kind);
                    let looks_enabled =
                        matches!(home.state(key), KeyState::Enabled | KeyState::Stopped);
                    if operation == DescribeKey && !looks_enabled {
                        self.unusable.insert((key, kind));
                    }
                    if naming.is_alias() {
                        self.alias_changed(key, scenario);
                    }
                }
            }
            Err(Refusal::Unrecognized) => _ = self.unrecognized.insert(caller.to_owned()),
            Err(Refusal::State(key)) => {
                self.unusable.insert((key, kind));
                let is_news = self.known_alias(account, scenario) != Some(Some(key));
                if request.has_alias() && request.keys.len() == 1 && is_news {
                    self.aliases.insert(account, None);
                } else if request.has_alias() && request.keys.len() == 2 {
                    self.in_doubt.extend([1, 2]);
                }
            }
            Err(Refusal::IncorrectKey) if !request.keys[0].1.is_alias() => {}
            Err(Refusal::IncorrectKey) => {
                self.in_doubt.extend([1, 2]);
                if !request.is_opaque
                    && self.known_alias(account, scenario) == Some(Some(request.keys[0].0))
                {
                    self.alias_lost(account, scenario);
                }
            }
            Err(refusal @ (Refusal::Denied(_) | Refusal::NoKey | Refusal::NoAlias)) => {
                self.denied.push(identity);
                if refusal != Refusal::NoAlias {
                    self.similar_denied.insert((caller.to_owned(), operation));
                } else if request.keys.len() == 1 {
                    self.aliases.insert(account, None);
                } else {
                    self.alias_lost(account, scenario);
                }
            }
        }
    }

    pub(crate) fn expect(
        &self,
        caller: &str,
        request: &Request,
        fallback: &ModelRegion,
        scenario: &Scenario,
    ) -> Expected {
        if !is_eligible(request) {
            return Expected::Refused("never fails over");
        } else if self.unrecognized.contains(caller) {
            return Expected::Refused("unrecognized access key");
        } else if self.denied.contains(&identity(caller, request)) {
            return Expected::Refused("denied request");
        }
        let operation = request.operation;
        let account = request.account();
        let there = fallback.aliases.get(&account).copied();
        let (rule, target) = match self.known_alias(account, scenario) {
            _ if !request.has_alias() => ("key id", None),
            Some(None) => return Expected::Refused("refused alias"),
            Some(key) if self.aliases.contains_key(&account) => ("remembered alias", key),
            Some(key) => ("pinned alias", key),
            None if operation == Decrypt => ("alias in Decrypt", there),
            None if scenario.trusts_fallback => {
                let described =
                    fallback.decide(caller, "DescribeKey", &json!({"KeyId": "alias/app"}));
                (
                    "trusted alias",
                    there.filter(|key| key.is_shared() && described.is_ok()),
                )
            }
            None => return Expected::Refused("unknown alias"),
        };
        let resolve = |(key, naming): &(Key, Naming)| {
            if naming.is_alias() {
                target
            } else {
                Some(*key)
            }
        };
        let Some(keys) = request.keys.iter().map(resolve).collect::<Option<Vec<_>>>() else {
            return Expected::Refused("unsuitable alias in the fallback");
        };
        if self.unusable.iter().any(|(key, _)| keys.contains(key)) {
            return Expected::Refused("unusable key");
        }
        let as_written = request.body(FALLBACK);
        let mut by_id = as_written.clone();
        for name in by_id.as_object_mut().unwrap().values_mut() {
            if name
                .as_str()
                .is_some_and(|name| name.ends_with("alias/app"))
            {
                *name = target.unwrap().id().into();
            }
        }
        let allows = |body| fallback.decide(caller, operation.name(), body).as_ref() == Ok(&keys);
        let may_be_blocked = request.has_alias() && self.in_doubt.contains(&account)
            || self
                .similar_denied
                .contains(&(caller.to_owned(), operation));
        let decision = fallback.decide(caller, operation.name(), &as_written);
        let is_denied = matches!(decision, Err(Refusal::Denied(key)) if keys.contains(&key));
        match (
            allows(&as_written) || allows(&by_id) && !is_denied,
            may_be_blocked,
        ) {
            (false, _) => Expected::Refused("refused by the fallback"),
            (true, true) => Expected::RefusedOr(keys),
            (true, false) => Expected::Served(rule, keys),
        }
    }
}

fn is_eligible(request: &Request) -> bool {
    may_fail_over(request.operation)
        && request
            .keys
            .iter()
            .all(|(_, naming)| *naming != Naming::ForeignArn)
}

/// A policy cannot tell two ciphertexts under a named key apart.
fn identity(caller: &str, request: &Request) -> (String, Operation, Value) {
    let mut body = request.body(HOME);
    if request.keys[0].1 != Naming::Omitted {
        body.as_object_mut().unwrap().remove("CiphertextBlob");
    }
    (caller.to_owned(), request.operation, body)
}
