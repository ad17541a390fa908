//! One call before everything that has a say in it. The policy engine and the terms of grants are
//! those that a node decides with.

use kms_policy::{
    Caller, Consent, Context, Effect, Guarded, Miss, NoGrants, Permissions, Request, StatementRef,
    StatementTrace, Target,
};
use kms_types::{GrantOperation, Principal};
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeSet, rc::Rc};

use super::{
    Judge,
    cause::Cause,
    policies::{Cited, Compiled, Place, Policies},
    principal::principal,
    verdict::{ACCESS_DENIED, Doubt, Obstacle},
};
use crate::{
    account::{Account, IamName, Key, RESOURCE_CONTROL, SERVICE_CONTROL},
    document,
    json::Lenient,
    mend::Change,
    traffic::Call,
};

/// A mend is tried out by changing it.
pub(super) struct Replay<'a> {
    pub(super) account: &'a Account,
    pub(super) call: Call,
    pub(super) key: Cow<'a, Key>,
    pub(super) aliases: Vec<String>,
    /// That of the call, unless it stands for a request that no grant can allow.
    pub(super) action: String,
    /// Condition keys to set or to leave out.
    pub(super) assumed: Vec<(String, Option<kms_policy::Value>)>,
    /// Of the call's endpoint, if that was read.
    pub(super) vpc: Option<&'a str>,
    /// Without its policies.
    pub(super) caller: Caller,
    pub(super) key_policy: Rc<Compiled>,
    pub(super) identity_policies: Vec<Rc<Compiled>>,
    pub(super) boundary: Option<Rc<Compiled>>,
    /// The levels of the organization, then the endpoint. They give nothing, and each has to allow.
    pub(super) guardrails: Vec<Vec<Rc<Compiled>>>,
}

/// The statements that deny or allow a call.
pub(super) struct Authorization {
    pub(super) deny: Option<Cited>,
    /// Key policy, identity policies and boundary together allow it.
    pub(super) is_given: bool,
    /// Of the key policy, for the caller or its role.
    pub(super) direct: Option<Cited>,
    /// Of the key policy, for the caller's account.
    pub(super) delegated: Option<Cited>,
    pub(super) identity: Option<Cited>,
    pub(super) boundary: Option<Cited>,
    pub(super) guardrails: Vec<Option<Cited>>,
    /// Looked for only if policies do not allow.
    pub(super) grant: Option<Value>,
}

impl Authorization {
    pub(super) fn is_allowed(&self) -> bool {
        // A grant stands in for an Allow, and counts against no Deny and no guardrail (section
        // 9.2).
        self.deny.is_none()
            && self.guardrails.iter().all(Option::is_some)
            && (self.is_given || self.grant.is_some())
    }
}

impl<'a> Replay<'a> {
    pub(super) fn new(judge: &Judge<'a>, call: Call, key: Cow<'a, Key>) -> Result<Self, Doubt> {
        let Judge {
            account,
            policies,
            aliases,
            ..
        } = judge;
        let mut replay = Self {
            account,
            aliases: aliases
                .get(&(&call.key.region, call.key.key))
                .cloned()
                .unwrap_or_default(),
            action: format!("kms:{}", call.operation),
            assumed: Vec::new(),
            vpc: None,
            caller: Caller::bare(principal(account, &call).ok_or(Doubt::UnknownCaller)?),
            key_policy: policies.at(Place::Key(call.key.clone()), &key.policy)?,
            identity_policies: Vec::new(),
            boundary: None,
            guardrails: Vec::new(),
            call,
            key,
        };
        replay.add_identity(policies)?;
        replay.add_organization(policies)?;
        replay.add_endpoint(policies)?;
        Ok(replay)
    }

    fn add_identity(&mut self, policies: &Policies<'_>) -> Result<(), Doubt> {
        if let Some(identity) = self.account.identities.get(&self.call.principal) {
            self.identity_policies = policies.of_identity(&self.call.principal, identity)?;
            self.boundary = identity
                .boundary
                .as_ref()
                .map(|arn| policies.managed(arn))
                .transpose()?;
            self.caller.tags = identity.tags.clone();
        } else if self.is_foreign() {
            // Its account is taken to allow: that finds what stops it here, and proves nothing
            // else.
            self.caller.permissions = Permissions::Root;
        }
        Ok(())
    }

    fn add_organization(&mut self, policies: &Policies<'_>) -> Result<(), Doubt> {
        if IamName::of(&self.call.principal).is_service_linked() {
            return Ok(());
        }
        if self.caller.principal.service().is_none() && !self.is_foreign() {
            self.guardrails.extend(policies.levels(SERVICE_CONTROL)?);
        }
        if !self.key.is_aws_managed {
            self.guardrails.extend(policies.levels(RESOURCE_CONTROL)?);
        }
        Ok(())
    }

    fn add_endpoint(&mut self, policies: &Policies<'_>) -> Result<(), Doubt> {
        let region = &self.call.key.region;
        let endpoints = self
            .account
            .regions
            .get(region)
            .and_then(|regional| regional.endpoints.as_ref());
        let id = self
            .call
            .vpc_endpoint
            .as_ref()
            .filter(|_| !self.call.is_by_service());
        let Some((id, endpoint)) = id.and_then(|id| endpoints?.get_key_value(id)) else {
            return Ok(());
        };
        self.vpc = Some(&endpoint.vpc);
        if let Some(policy) = &endpoint.policy {
            let place = Place::Endpoint {
                region: region.clone(),
                id: id.clone(),
            };
            self.guardrails.push(vec![policies.at(place, policy)?]);
        }
        Ok(())
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.caller.principal.account() != self.account.id
    }

    /// Returns `true` for a caller of another account whose policies are not in the model.
    pub(super) fn has_unread_policies(&self) -> bool {
        self.is_foreign() && !self.account.identities.contains_key(&self.call.principal)
    }

    /// Turns a user into one of its federated sessions, which has the user's policies.
    pub(super) fn federate(&mut self) {
        self.caller.principal = Principal::FederatedUser {
            account: self.caller.principal.account(),
            name: super::principal::ANY_SESSION.into(),
        };
        self.call.principal = self.caller.principal.arn();
    }

    pub(super) fn set_action(&mut self, action: &str) {
        // No key state stands in the way of this one.
        self.call.operation =
            super::access::operation(action).unwrap_or(GrantOperation::DescribeKey);
        action.clone_into(&mut self.action);
    }

    /// Puts an edited policy in the place of the present one, or gives the caller a new one.
    pub(super) fn replace(&mut self, edited: &Rc<Compiled>) {
        let is_own =
            matches!(&edited.place, Place::Inline { owner, .. } if *owner == self.call.principal);
        if is_own
            && self
                .identity_policies
                .iter()
                .all(|it| it.place != edited.place)
        {
            self.identity_policies.push(edited.clone());
        }
        let policies = std::iter::once(&mut self.key_policy)
            .chain(&mut self.identity_policies)
            .chain(&mut self.boundary)
            .chain(self.guardrails.iter_mut().flatten());
        for policy in policies.filter(|it| it.place == edited.place) {
            *policy = edited.clone();
        }
    }

    /// What KMS answers: permission comes before the state of the key (section 1.8).
    pub(super) fn error(&self) -> Option<&'static str> {
        match self.authorize().is_allowed() {
            true => self.state_error(),
            false => Some(ACCESS_DENIED),
        }
    }

    pub(super) fn state_error(&self) -> Option<&'static str> {
        self.state_error_of(self.call.operation)
    }

    /// The rows of section 3 for the operations that use a key.
    pub(super) fn state_error_of(&self, operation: GrantOperation) -> Option<&'static str> {
        match (operation, self.key.state.as_str()) {
            (_, "Enabled" | "Updating") | (GrantOperation::DescribeKey, _) => None,
            (GrantOperation::GetPublicKey, "Disabled" | "Stopped")
            | (GrantOperation::CreateGrant, "Stopped")
            | (GrantOperation::CreateGrant, "Unavailable") => None,
            (_, "Disabled" | "Stopped") => Some("DisabledException"),
            _ => Some("KMSInvalidStateException"),
        }
    }

    pub(super) fn state_obstacle(&self) -> Option<Obstacle> {
        self.state_error()?;
        let key = self.call.key.key;
        let state = self.key.state.clone();
        let fact = format!("{key} is {state} in {}", self.call.key.region);
        // An evicted replica comes back by ReplicateKey.
        if state == "Unavailable" && key.is_multi_region() {
            return Some(Obstacle::new(
                Cause::NoReplica,
                fact,
                Change::Replica { key }.into(),
            ));
        }
        Some(Obstacle::new(
            Cause::KeyState,
            fact,
            Change::Enable { key, state }.into(),
        ))
    }

    pub(super) fn authorize(&self) -> Authorization {
        let context = self.conditions();
        let mut found = self.ask(
            &self.with_policies(),
            &self.key_policy,
            &context,
            |request| self.evaluate(request),
        );
        for level in &self.guardrails {
            let traces = level.iter().flat_map(|policy| self.trace(policy, &context));
            let (allows, denies): (Vec<_>, Vec<_>) = traces
                .filter(|(_, trace)| trace.miss.is_none())
                .partition(|(_, trace)| trace.effect == Effect::Allow);
            let first =
                |statements: Vec<(Cited, _)>| statements.into_iter().next().map(|(cited, _)| cited);
            found.deny = first(denies).or(found.deny);
            found.guardrails.push(first(allows));
        }
        found
    }

    fn with_policies(&self) -> Caller {
        let mut caller = self.caller.clone();
        if let Permissions::Policies(policies) = &mut caller.permissions {
            policies.extend(
                self.identity_policies
                    .iter()
                    .map(|policy| policy.named.clone()),
            );
        }
        caller.boundary = self.boundary.as_ref().map(|policy| policy.named.clone());
        caller
    }

    fn evaluate(&self, request: &Request<'_>) -> Authorization {
        let decision = kms_policy::evaluate(request);
        let cite = |statement: StatementRef<'_>| {
            self.policies()
                .find(|policy| policy.named.name == statement.policy)?
                .cite(statement.index)
        };
        let consent = |consent| match consent {
            Consent::By(statement) => cite(statement),
            Consent::Unlimited | Consent::Missing => None,
        };
        let found = &decision.findings;
        Authorization {
            deny: found.deny.and_then(cite),
            is_given: decision.is_allowed(),
            direct: found.direct.or(found.role).and_then(cite),
            delegated: found.delegated.and_then(cite),
            identity: consent(found.identity),
            boundary: consent(found.boundary),
            guardrails: Vec::new(),
            grant: (!decision.is_allowed()).then(|| self.grant()).flatten(),
        }
    }

    /// Why each statement of a policy does or does not apply to the call.
    pub(super) fn trace(
        &self,
        policy: &Rc<Compiled>,
        context: &Context,
    ) -> Vec<(Cited, StatementTrace)> {
        let traces = self.ask(&self.caller, policy, context, kms_policy::trace);
        let statements = traces
            .into_iter()
            .flat_map(|trace| trace.statements)
            .enumerate();
        statements
            .filter_map(|(index, trace)| Some((policy.cite(index)?, trace)))
            .collect()
    }

    fn ask<T>(
        &self,
        caller: &Caller,
        policy: &Compiled,
        context: &Context,
        engine: impl FnOnce(&Request<'_>) -> T,
    ) -> T {
        let arn = self.call.key.to_string();
        let target = Target::Guarded(Guarded {
            arn: &arn,
            owner: self.account.id,
            policy_name: &policy.named.name,
            policy: Some(&policy.named.policy),
            grants: &NoGrants,
        });
        engine(&Request {
            caller,
            action: &self.action,
            target,
            context,
        })
    }

    pub(super) fn policies(&self) -> impl Iterator<Item = &Rc<Compiled>> {
        std::iter::once(&self.key_policy)
            .chain(&self.identity_policies)
            .chain(&self.boundary)
            .chain(self.guardrails.iter().flatten())
    }

    /// The conditions on the wanted keys, in statements about this caller, action and key: the name
    /// of each with its values.
    pub(super) fn tested(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeSet<(String, String)> {
        let policies = self
            .policies()
            .filter(|policy| policy.condition_keys.iter().any(|key| is_wanted(key)));
        let mut tested = BTreeSet::new();
        for policy in policies {
            let traces = self.trace(policy, &self.conditions());
            for (index, (cited, trace)) in traces.iter().enumerate() {
                if !matches!(trace.miss, None | Some(Miss::Condition { .. })) {
                    continue;
                }
                let tests = policy.named.policy.tests(index);
                for test in tests.filter(|it| document::inputs(*it).any(&is_wanted)) {
                    let values = cited
                        .json()
                        .at("Condition")
                        .at(test.operator())
                        .at(test.name());
                    tested.insert((
                        test.name().to_owned(),
                        format!("{} {values}", test.operator()),
                    ));
                }
            }
        }
        tested
    }
}
