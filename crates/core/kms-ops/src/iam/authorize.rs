//! Who may call IAM and STS: the root of an account always, others by their identity policies.

use kms_policy::{Context, Target, evaluate};
use std::collections::BTreeMap;

use super::{IamError, boundaries, call::IamContext, resource};
use crate::{Denial, authorization::conditions::Setting};

impl IamContext<'_> {
    /// Passes when the caller's policies allow `action` on `resource`; `extra` adds the condition
    /// keys of the request.
    pub(super) fn authorize(
        &self,
        action: &str,
        resource: &str,
        extra: impl FnOnce(&mut Context),
    ) -> Result<(), IamError> {
        let mut conditions = self.conditions_on(action, resource);
        extra(&mut conditions);
        self.decide(action, resource, Target::Plain { resource }, &conditions)
    }

    /// Authorizes `iam:Create<kind>`, and `iam:Tag<kind>` if there are tags. Conditions see the
    /// resource as it will be created.
    pub(super) fn authorize_creation(
        &self,
        kind: &str,
        resource: &str,
        tags: &BTreeMap<String, String>,
        boundary: Option<&str>,
    ) -> Result<(), IamError> {
        let mut conditions = self.conditions();
        add_tags(&mut conditions, tags);
        resource::add_resource_tags(&mut conditions, resource, tags);
        boundaries::describe(&mut conditions, boundary);
        let target = Target::Plain { resource };
        self.decide(&format!("iam:Create{kind}"), resource, target, &conditions)?;
        if tags.is_empty() {
            return Ok(());
        }
        self.decide(&format!("iam:Tag{kind}"), resource, target, &conditions)
    }

    pub(super) fn decide(
        &self,
        action: &str,
        resource: &str,
        target: Target<'_>,
        conditions: &Context,
    ) -> Result<(), IamError> {
        let request = kms_policy::Request {
            caller: self.identity,
            action,
            target,
            context: conditions,
        };
        let Some(reason) = Denial::of(evaluate(&request).verdict) else {
            return Ok(());
        };
        let caller = self.call.caller.arn();
        Err(IamError::AccessDenied {
            caller,
            action: action.into(),
            resource: resource.into(),
            reason,
        })
    }

    /// The condition keys of the caller, the moment and the resource with this ARN.
    pub(super) fn conditions_on(&self, action: &str, arn: &str) -> Context {
        let mut conditions = self.conditions();
        resource::describe(&mut conditions, self.view, action, arn);
        conditions
    }

    /// The condition keys of the caller and the moment.
    fn conditions(&self) -> Context {
        let circumstances = &self.call.circumstances;
        Setting {
            identity: self.identity,
            region: self.region,
            now: self.now(),
            circumstances,
        }
        .conditions()
    }
}

/// The condition keys of tags in a request.
pub(super) fn add_tags<'a>(
    conditions: &mut Context,
    tags: impl IntoIterator<Item = (&'a String, &'a String)>,
) {
    for (key, value) in tags {
        conditions.add(&format!("aws:RequestTag/{key}"), value.as_str());
        conditions.add("aws:TagKeys", key.as_str());
    }
}
