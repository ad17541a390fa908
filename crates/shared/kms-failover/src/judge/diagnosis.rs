//! Why a call that was allowed is denied after the loss. Compares the statements that decide on
//! both sides, mends the first difference and asks again, to find what that would uncover.

use kms_policy::{Miss, PolicyKind};
use serde_json::{Value, json};
use std::rc::Rc;

use super::{
    cause::Cause,
    conditions,
    copied_policy::for_any_key,
    failover::Failover,
    policies::{Cited, Compiled, Place, without_effect},
    replay::{Authorization, Replay},
    rules::with_moved_context,
    verdict::{Doubt, Obstacle},
};
use crate::{
    account::{IamName, grantee},
    document,
    json::{Lenient, map_texts},
    mend::{Change, Edit, Mend},
    replicas::substitution::translate,
};

/// More than the kinds of policy that have a say.
const MOST_OBSTACLES: usize = 16;

pub(super) struct Diagnosis<'f, 'a> {
    failover: &'f Failover<'f, 'a>,
    /// What allowed the call in the lost Region.
    allowed: Authorization,
    after: Replay<'a>,
}

impl<'f, 'a> Diagnosis<'f, 'a> {
    pub(super) fn obstacles(
        failover: &'f Failover<'f, 'a>,
        after: Replay<'a>,
    ) -> Result<Vec<Obstacle>, Doubt> {
        let mut obstacles: Vec<Obstacle> = Vec::new();
        let mut found = after.authorize();
        if found.is_allowed() {
            return Ok(obstacles);
        }
        let mut diagnosis = Self {
            failover,
            allowed: failover.before.authorize(),
            after,
        };
        let mut is_blocked = false;
        while !found.is_allowed() && obstacles.len() < MOST_OBSTACLES {
            let obstacle = match diagnosis.first_obstacle(&found) {
                Err(_) if is_blocked => break,
                obstacle => obstacle?,
            };
            // It is still there: the mend does not help, and is not proposed.
            if let Some(same) = obstacles
                .iter_mut()
                .find(|known| known.fact == obstacle.fact)
            {
                same.mend = Change::ByHand {
                    fact: obstacle.fact,
                }
                .into();
                break;
            }
            match (&found.deny, &obstacle.mend) {
                (Some(deny), _) => {
                    is_blocked = true;
                    diagnosis.look_past(deny);
                }
                (_, mend) => diagnosis.try_out(mend),
            }
            obstacles.push(obstacle);
            found = diagnosis.after.authorize();
        }
        Ok(obstacles)
    }

    fn first_obstacle(&self, found: &Authorization) -> Result<Obstacle, Doubt> {
        if let Some(deny) = &found.deny {
            return Ok(denied_by(deny));
        }
        if let Some(level) = found.guardrails.iter().position(Option::is_none) {
            let model = self.allowed.guardrails.get(level).and_then(Option::as_ref);
            let policies = self
                .after
                .guardrails
                .get(level)
                .map_or(&[][..], Vec::as_slice);
            let same = policies
                .iter()
                .find(|policy| model.is_some_and(|model| model.policy.place == policy.place));
            return Ok(self.silence(
                same.or(policies.first()).unwrap_or(&self.after.key_policy),
                model,
            ));
        }
        match &self.allowed.grant {
            Some(grant) => self.missing_grant(grant),
            None => self.missing_consent(found),
        }
    }

    fn missing_consent(&self, found: &Authorization) -> Result<Obstacle, Doubt> {
        let Authorization {
            direct,
            delegated,
            identity,
            boundary,
            ..
        } = &self.allowed;
        let key_policy = &self.after.key_policy;
        if found.direct.is_none() && (direct.is_some() || found.delegated.is_none()) {
            return Ok(self.silence(key_policy, direct.as_ref().or(delegated.as_ref())));
        }
        // A caller of another account always needs a policy of its own.
        let needs_identity = found.direct.is_none() || self.after.is_foreign();
        if let (Some(model), None, true) = (identity, &found.identity, needs_identity) {
            return self.missing_permission(model);
        }
        Ok(self.silence(
            self.after.boundary.as_ref().unwrap_or(key_policy),
            boundary.as_ref(),
        ))
    }

    /// `policy` does not allow what `model` allowed.
    fn silence(&self, policy: &Rc<Compiled>, model: Option<&Cited>) -> Obstacle {
        let Some(model) = model else {
            return not_allowed_by(&policy.place);
        };
        let unmet = self.unmet_key(&model.policy, model.position);
        if let Some(obstacle) = self.attribute_for(model, unmet.as_deref()) {
            return Obstacle {
                statement: Some(model.clone()),
                ..obstacle
            };
        }
        let mut statement = self.mirrored(model, &policy.place);
        self.limit_to_caller(&mut statement, model, &policy.place);
        Obstacle {
            cause: cause(&policy.place, unmet.as_slice()),
            statement: Some(model.clone()),
            mend: self.edit(policy.clone(), statement),
            ..not_allowed_by(&policy.place)
        }
    }

    fn missing_permission(&self, model: &Cited) -> Result<Obstacle, Doubt> {
        let unmet = self.unmet_key(&model.policy, model.position);
        let obstacle = match self.attribute_for(model, unmet.as_deref()) {
            Some(obstacle) => obstacle,
            None => {
                let place = &model.policy.place;
                let fact = format!("{place} does not allow the call on {}", self.after.call.key);
                let mend = self.permission(model)?;
                let lost = &self.failover.judge.loss.region;
                let miss = self.miss(&model.policy, model.position);
                let is_pinned = miss == Some(Miss::Resource)
                    && self.after.call.key.key == self.failover.before.call.key.key;
                Obstacle {
                    summary: is_pinned.then(|| format!("its IAM policy names only the {lost} ARN")),
                    ..Obstacle::new(cause(place, unmet.as_slice()), fact, mend)
                }
            }
        };
        Ok(Obstacle {
            statement: Some(model.clone()),
            ..obstacle
        })
    }

    fn edit(&self, policy: Rc<Compiled>, statement: Value) -> Mend {
        Mend::Edit(Edit {
            key: self.after.call.key.key,
            policy,
            statement,
        })
    }

    /// Returns an Allow for this action on this replica, with the conditions of `model`. Those on
    /// the Region have nothing left to say there.
    fn mirrored(&self, model: &Cited, place: &Place) -> Value {
        let before = self.failover.before;
        let after = &self.after;
        let loss = self.failover.judge.loss;
        let free = translate(
            &for_any_key(&model.portable()),
            loss.region.as_str(),
            loss.to.as_str(),
        );
        let mut conditions = free.at("Condition").clone();
        let sides = [before, after].map(|it| [it.call.vpc_endpoint.as_deref(), it.vpc]);
        let [old, new] = sides;
        let networks = Vec::from_iter(
            old.into_iter()
                .zip(new)
                .filter_map(|(old, new)| old.zip(new)),
        );
        for line in document::conditions(&free).filter(|it| conditions::is_about_vpc(&it.key)) {
            let moved = |text: &str| {
                networks
                    .iter()
                    .fold(loss.moved(text), |it, (old, new)| it.replace(old, new))
            };
            document::set_condition(
                &mut conditions,
                line.operator,
                line.name,
                map_texts(line.values, &moved),
            );
        }
        let of_service = with_moved_context(&conditions, loss);
        if after.call.is_by_service() && of_service != conditions {
            conditions = of_service;
            // The caller's own requests keep their context.
            if after.call.via.is_some() {
                document::set_condition(&mut conditions, "Null", "kms:ViaService", "false".into());
            }
        }
        let resource = match place {
            Place::Key(_) => "*".to_owned(),
            _ => after.call.key.to_string(),
        };
        let mut statement =
            json!({ "Effect": "Allow", "Action": after.action, "Resource": resource });
        document::set_conditions(&mut statement, conditions);
        statement
    }

    /// The others whom `model` or a shared policy is about may be left out here on purpose.
    fn limit_to_caller(&self, statement: &mut Value, model: &Cited, place: &Place) {
        let caller = self.after.call.principal.as_str();
        let has_principal = place.grammar() == PolicyKind::Key;
        if has_principal && self.after.call.is_service_principal() {
            return statement.set("Principal", json!({ "Service": caller }));
        }
        let mut named = model.json().at("Principal").at("AWS").texts();
        if has_principal && named.any(|it| it == caller) && IamName::of(caller).kind != "root" {
            return statement.set("Principal", json!({ "AWS": caller }));
        }
        // How a statement names the caller decides whether its IAM policies count too.
        let model = document::without_deleted(model.json()).unwrap_or_default();
        for element in ["Principal", "NotPrincipal"]
            .into_iter()
            .filter(|_| has_principal)
        {
            if let Some(principals) = model.get(element) {
                statement.set(element, principals.clone());
            }
        }
        let mut conditions = statement.at("Condition").clone();
        document::set_condition(
            &mut conditions,
            "ArnEquals",
            "aws:PrincipalArn",
            document::literal(caller).into(),
        );
        document::set_conditions(statement, conditions);
    }

    /// A trace ends at a statement's first miss, so a Region's ARN can hide a missing tag or alias.
    fn attribute_for(&self, model: &Cited, unmet: Option<&str>) -> Option<Obstacle> {
        let hidden = || {
            let place = &model.policy.place;
            let mut statement = self.mirrored(model, place);
            self.limit_to_caller(&mut statement, model, place);
            let document = document::with_statements(&Value::Null, vec![statement]);
            let key = self.unmet_key(&Compiled::new(place.clone(), document).ok()?, 0)?;
            self.missing_attribute(&key)
        };
        unmet
            .and_then(|key| self.missing_attribute(key))
            .or_else(hidden)
    }

    /// A policy that goes by tags or aliases is right, and the replica lacks them.
    fn missing_attribute(&self, condition_key: &str) -> Option<Obstacle> {
        let before = self.failover.before;
        let key = self.after.call.key.key;
        if condition_key == "kms:resourcealiases" {
            let alias = before
                .aliases
                .iter()
                .find(|alias| !self.after.aliases.contains(alias))?;
            return Some(self.failover.judge.wrong_alias(alias, key));
        }
        let wanted = condition_key.strip_prefix("aws:resourcetag/")?;
        let (name, value) = before
            .key
            .tags
            .iter()
            .find(|(name, _)| name.to_lowercase() == wanted)
            .filter(|(name, value)| self.after.key.tags.get(*name) != Some(value))?;
        let fact = format!("{} lacks the tag {name}={value}", self.after.call.key);
        let tag = Change::Tag {
            key,
            name: name.clone(),
            value: value.clone(),
        };
        Some(Obstacle::new(Cause::KeyPolicy, fact, tag.into()))
    }

    /// Just this action on this key, in a policy of its own: that of `model` may be shared with
    /// others.
    fn permission(&self, model: &Cited) -> Result<Mend, Doubt> {
        let call = &self.after.call;
        let place = Place::of_fix(&call.principal, &call.key.region);
        let statement = self.mirrored(model, &place);
        // The account's, if an earlier mend has made it.
        let owner = self.after.account.identities.get(&call.principal);
        let existing = match &place {
            Place::Inline { name, .. } => owner.and_then(|owner| owner.inline_policies.get(name)),
            _ => None,
        };
        let policy = self
            .failover
            .judge
            .policies
            .at(place, existing.unwrap_or(&Value::Null))?;
        Ok(self.edit(policy, statement))
    }

    fn missing_grant(&self, grant: &Value) -> Result<Obstacle, Doubt> {
        let parties = [
            grantee(grant),
            grant.text("RetiringPrincipal"),
            grant.text("RetiringServicePrincipal"),
        ];
        if parties.iter().any(|name| {
            !name.is_empty() && !name.starts_with("arn:") && !document::is_unique_id(name)
        }) {
            return Err(Doubt::ServiceGrant);
        }
        let loss = self.failover.judge.loss;
        let mut terms = translate(grant, loss.region.as_str(), loss.to.as_str());
        let operations = std::collections::BTreeSet::from_iter(grant.at("Operations").texts());
        terms.set("Operations", Value::from_iter(operations));
        if document::is_unique_id(grant.text("RetiringPrincipal")) {
            terms.unset("RetiringPrincipal");
        }
        if let Some(constraints) = terms
            .get_mut("Constraints")
            .filter(|_| self.after.call.is_by_service())
        {
            *constraints = map_texts(constraints, &|text| loss.moved(text));
        }
        let key = &self.after.call.key;
        let fact = format!("no grant on {key} allows the call for {}", grantee(grant));
        Ok(Obstacle::new(
            Cause::Grant,
            fact,
            Change::Grant {
                key: key.key,
                terms,
            }
            .into(),
        ))
    }

    fn miss(&self, policy: &Rc<Compiled>, position: usize) -> Option<Miss> {
        let mut traces = self
            .after
            .trace(policy, &self.after.conditions())
            .into_iter();
        traces.find(|(cited, _)| cited.position == position)?.1.miss
    }

    /// The condition key that keeps a statement from applying after the loss.
    fn unmet_key(&self, policy: &Rc<Compiled>, position: usize) -> Option<String> {
        match self.miss(policy, position)? {
            Miss::Condition { key, .. } => Some(key.to_lowercase()),
            Miss::Action | Miss::Principal | Miss::Resource | Miss::Undecided => None,
        }
    }

    fn try_out(&mut self, mend: &Mend) {
        let after = &mut self.after;
        match mend {
            Mend::Edit(edit) => self.try_edit(edit),
            Mend::Change(Change::Alias { name, .. }) => after.aliases.push(name.clone()),
            Mend::Change(Change::Grant { terms, .. }) => {
                after.key.to_mut().grants.push(terms.clone())
            }
            Mend::Change(Change::Tag { name, value, .. }) => {
                drop(after.key.to_mut().tags.insert(name.clone(), value.clone()))
            }
            Mend::Change(_) => {}
        }
    }

    fn try_edit(&mut self, edit: &Edit) {
        if !self.belongs_to_aws(&edit.policy.place) {
            self.replace(&edit.policy, edit.applied_to(&edit.policy.document));
        }
    }

    /// Continues as if the Deny were not there, only to name the causes behind it.
    fn look_past(&mut self, deny: &Cited) {
        let mut statements = document::statements(&deny.policy.document).to_vec();
        if let Some(statement) = statements.get_mut(deny.position) {
            *statement = without_effect(deny.policy.place.grammar());
        }
        self.replace(
            &deny.policy,
            document::with_statements(&deny.policy.document, statements),
        );
    }

    fn replace(&mut self, policy: &Compiled, document: Value) {
        if let Ok(edited) = Compiled::new(policy.place.clone(), document) {
            self.after.replace(&edited);
        }
    }

    /// No account can change such a policy.
    fn belongs_to_aws(&self, place: &Place) -> bool {
        match place {
            Place::Key(_) => self.after.key.is_aws_managed,
            Place::Managed { arn } => IamName::of(arn).account == "aws",
            Place::Inline { owner, .. } => IamName::of(owner).is_service_linked(),
            Place::Control { .. } | Place::Endpoint { .. } => false,
        }
    }
}

/// Returns the obstacle of a Deny, which only its owner can lift.
pub(super) fn denied_by(deny: &Cited) -> Obstacle {
    let place = &deny.policy.place;
    let keys = Vec::from_iter(document::conditions(deny.json()).map(|line| line.key));
    let fact = format!("statement {} of {place} denies the call", deny.position + 1);
    Obstacle {
        statement: Some(deny.clone()),
        ..Obstacle::unfixed(cause(place, &keys), fact)
    }
}

pub(super) fn not_allowed_by(place: &Place) -> Obstacle {
    Obstacle::unfixed(
        cause(place, &[]),
        format!("no statement in {place} allows the call"),
    )
}

/// By the policy that decides, and the condition keys that it decides by.
fn cause(place: &Place, keys: &[String]) -> Cause {
    let is_about_place = |key: &String| {
        key == "aws:requestedregion" || key.ends_with("sourceip") || conditions::is_about_vpc(key)
    };
    match place {
        _ if keys.iter().any(is_about_place) => Cause::RegionOrNetwork,
        Place::Control { .. } | Place::Endpoint { .. } => Cause::RegionOrNetwork,
        Place::Key(_) => Cause::KeyPolicy,
        Place::Inline { .. } | Place::Managed { .. } => Cause::IdentityPolicy,
    }
}
