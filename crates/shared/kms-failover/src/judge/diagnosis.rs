//! Why a call that was allowed is denied after the loss. Compares the statements that decide on
//! both sides, mends the first difference and asks again: so every change of a policy that is
//! proposed has been tried, and what it would uncover is found with it.

use kms_policy::Miss;
use serde_json::{Value, json};
use std::rc::Rc;

use super::{
    cause::Cause,
    conditions,
    denies::LostDenies,
    failover::Failover,
    loss,
    policies::{Cited, Compiled, Place, without_effect},
    replay::{Authorization, Replay},
    verdict::{Doubt, Obstacle},
};
use crate::{
    account::{IamName, grantee},
    document,
    json::{Lenient, map_texts},
    mend::{Change, Edit, Mend},
};

/// More than the kinds of policy that have a say.
const MOST_OBSTACLES: usize = 16;
/// The condition keys whose values follow from the Region alone.
const REGION_KEYS: [&str; 2] = ["aws:requestedregion", "kms:multiregionkeytype"];

pub(super) struct Diagnosis<'f, 'a> {
    failover: &'f Failover<'f, 'a>,
    /// What allowed the call in the lost Region.
    allowed: Authorization,
    lost_denies: LostDenies,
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
            lost_denies: LostDenies::find(failover.judge, failover.before, &after),
            after,
        };
        let key_policy = diagnosis.after.key_policy.clone();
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
                (Some(deny), Mend::Change(_)) => {
                    is_blocked = true;
                    diagnosis.look_past(deny);
                }
                (_, mend) => diagnosis.try_out(mend),
            }
            obstacles.push(obstacle);
            found = diagnosis.after.authorize();
        }
        if let Some(first) = obstacles.first_mut() {
            let policy = match &first.mend {
                Mend::Edit(edit) if matches!(edit.policy.place, Place::Inline { .. }) => {
                    &edit.policy
                }
                _ => &key_policy,
            };
            first.denies = diagnosis.lost_denies.edits(policy, &diagnosis.after);
            let stops_call = |it: &Edit| diagnosis.applies(&it.policy.place, &it.statement);
            let may_stop_others = diagnosis.lost_denies.may_lock_out;
            if may_stop_others || first.denies.iter().any(stops_call) {
                let fact = format!(
                    "{}, and a Deny of the lost Region would not hold there",
                    first.fact
                );
                first.mend = Change::ByHand { fact }.into();
                is_blocked = true;
            }
        }
        // Access is widened only if the call then succeeds.
        if is_blocked || !found.is_allowed() {
            for obstacle in &mut obstacles {
                obstacle.denies.clear();
                if !matches!(obstacle.mend, Mend::Change(Change::ByHand { .. })) {
                    let fact = obstacle.fact.clone();
                    obstacle.mend = Change::Withheld { fact }.into();
                }
            }
        }
        Ok(obstacles)
    }

    fn first_obstacle(&self, found: &Authorization) -> Result<Obstacle, Doubt> {
        if let Some(deny) = &found.deny {
            return Ok(self.denial(deny));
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

    fn denial(&self, deny: &Cited) -> Obstacle {
        let mut obstacle = denied_by(deny);
        let statement = self.widened(deny.json());
        let mut at_home = self.failover.before.policies();
        if self.failover.judge.loss.extends_exceptions
            && at_home.any(|policy| document::statements(&policy.document).contains(deny.json()))
            && !self.applies(&deny.policy.place, &statement)
        {
            obstacle.mend = Mend::Edit(Edit {
                policy: deny.policy.clone(),
                position: Some(deny.position),
                statement,
            });
        }
        obstacle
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
        let mut position = (model.policy.place == policy.place).then_some(model.position);
        let mut statement = self.widened(model.json());
        // A whole statement may allow what a Deny forbade only in the lost Region.
        if !self.applies(&policy.place, &statement) || position.is_some() && self.lost_denies.exist
        {
            position = None;
            statement = self.for_this_replica(statement, &policy.place);
        }
        if position.is_none() {
            statement.unset("Sid");
            // The others that the statement names may have been removed here on purpose.
            let caller = &self.after.call.principal;
            if statement
                .at("Principal")
                .at("AWS")
                .texts()
                .any(|name| name == caller)
            {
                statement.set("Principal", json!({ "AWS": caller }));
            }
            if matches!(policy.place, Place::Key(_)) {
                self.lost_denies.limit(&mut statement, &self.after);
            }
        }
        Obstacle {
            cause: cause(&policy.place, unmet.as_slice()),
            statement: Some(model.clone()),
            mend: Mend::Edit(Edit {
                policy: policy.clone(),
                position,
                statement,
            }),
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
                let mend = Mend::Edit(self.permission(model)?);
                let lost = &self.failover.judge.loss.region;
                let mut resources = model.json().at("Resource").texts();
                let is_pinned = unmet.is_none() && resources.any(|arn| arn.contains(lost.as_str()));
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

    /// Returns `true` if the statement, in a policy at `place`, would apply to the call.
    fn applies(&self, place: &Place, statement: &Value) -> bool {
        let document = document::with_statements(&Value::Null, vec![statement.clone()]);
        Compiled::new(place.clone(), document).is_ok_and(|policy| {
            let traces = self.after.trace(&policy, &self.after.conditions());
            traces.iter().any(|(_, trace)| trace.miss.is_none())
        })
    }

    /// Narrows a statement to this action on this replica, where its conditions on the Region have
    /// nothing left to say.
    fn for_this_replica(&self, mut statement: Value, place: &Place) -> Value {
        statement.unset("NotAction");
        statement.unset("NotResource");
        statement.set("Action", self.after.action());
        match place {
            Place::Key(_) => statement.set("Resource", "*"),
            _ => statement.set("Resource", self.after.call.key.to_string()),
        }
        let mut kept = json!({});
        for line in document::conditions(&statement) {
            if !REGION_KEYS.contains(&line.key.as_str()) {
                let mut lines = kept.get(line.operator).cloned().unwrap_or(json!({}));
                lines.set(line.name, line.values.clone());
                kept.set(line.operator, lines);
            }
        }
        match kept.members().count() {
            0 => statement.unset("Condition"),
            _ => statement.set("Condition", kept),
        }
        statement
    }

    /// A trace ends at a statement's first miss, so a Region's ARN can hide a missing tag or alias.
    fn attribute_for(&self, model: &Cited, unmet: Option<&str>) -> Option<Obstacle> {
        let hidden = || {
            let place = &model.policy.place;
            let statement = self.for_this_replica(self.widened(model.json()), place);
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
    fn permission(&self, model: &Cited) -> Result<Edit, Doubt> {
        let call = &self.after.call;
        let name = format!("kms-in-{}", call.key.region);
        let place = Place::Inline {
            owner: call.principal.clone(),
            name: name.clone(),
        };
        let mut statement =
            json!({ "Effect": "Allow", "Action": self.after.action(), "Resource": call.key });
        if let Some(condition) = self.widened(model.json()).get("Condition") {
            statement.set("Condition", condition.clone());
        }
        if !self.applies(&place, &statement) {
            statement = self.for_this_replica(statement, &place);
        }
        // The account's, if an earlier mend has made it.
        let owner = self.after.account.identities.get(&call.principal);
        let existing = owner.and_then(|owner| owner.inline_policies.get(&name));
        let policy = self
            .failover
            .judge
            .policies
            .at(place, existing.unwrap_or(&Value::Null))?;
        Ok(Edit {
            policy,
            position: None,
            statement,
        })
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
        let mut terms = grant.clone();
        if document::is_unique_id(grant.text("RetiringPrincipal")) {
            terms.unset("RetiringPrincipal");
        }
        if let Some(constraints) = terms
            .get_mut("Constraints")
            .filter(|_| self.after.call.is_by_service())
        {
            *constraints = map_texts(constraints, &|text| self.failover.judge.loss.moved(text));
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

    /// The condition key that keeps a statement from applying after the loss.
    fn unmet_key(&self, policy: &Rc<Compiled>, position: usize) -> Option<String> {
        let traces = self.after.trace(policy, &self.after.conditions());
        let (_, trace) = traces
            .into_iter()
            .find(|(cited, _)| cited.position == position)?;
        match trace.miss? {
            Miss::Condition { key, .. } => Some(key.to_lowercase()),
            Miss::Action | Miss::Principal | Miss::Resource | Miss::Undecided => None,
        }
    }

    /// The statement for the key, the endpoint and the VPC of both sides.
    fn widened(&self, statement: &Value) -> Value {
        let names = |side: &Replay<'_>| {
            [
                Some(side.call.key.key.to_string()),
                side.call.vpc_endpoint.clone(),
                side.vpc.map(str::to_owned),
            ]
        };
        let sides = std::iter::zip(names(self.failover.before), names(&self.after));
        let pairs: Vec<(String, String)> = sides.filter_map(|(old, new)| old.zip(new)).collect();
        loss::widened(statement, &|text| {
            let moved = self.failover.judge.loss.moved(text);
            pairs
                .iter()
                .fold(moved, |text, (old, new)| text.replace(old, new))
        })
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
        let Ok(edited) = Compiled::new(policy.place.clone(), document) else {
            return;
        };
        let Replay {
            key_policy,
            identity_policies,
            boundary,
            guardrails,
            ..
        } = &mut self.after;
        if policy.document.is_null() {
            identity_policies.push(edited.clone());
        }
        let policies = std::iter::once(key_policy)
            .chain(identity_policies)
            .chain(boundary)
            .chain(guardrails.iter_mut().flatten());
        policies
            .filter(|known| known.place == policy.place)
            .for_each(|known| *known = edited.clone());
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
