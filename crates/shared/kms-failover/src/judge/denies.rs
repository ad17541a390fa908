//! Keeps a permission fix from allowing in the survivor what the lost Region denies.
//!
//! A Deny in a key policy, or on the lost Region's ARN, has no hold on a replica. A fix that copies
//! only the Allow would so give more access than the caller ever had.

use kms_policy::{Effect, Miss};
use kms_types::Region;
use serde_json::{Value, json};
use std::rc::Rc;

use super::{
    Judge,
    loss::{Loss, widened},
    policies::{Compiled, Place},
    replay::Replay,
};
use crate::{
    account::grantee,
    document,
    json::{Lenient, map_texts},
    mend::Edit,
};

/// The Denies of the lost Region that the survivor lacks.
pub(super) struct LostDenies {
    /// Those about this caller and action, which another request would meet.
    of_caller: Vec<Value>,
    /// Whether there are any, also about others.
    pub(super) exist: bool,
    /// Whether the caller may make other requests in the survivor, which they might then stop.
    pub(super) may_lock_out: bool,
}

impl LostDenies {
    pub(super) fn find(judge: &Judge<'_>, before: &Replay<'_>, after: &Replay<'_>) -> Self {
        let loss = judge.loss;
        let in_both = |statement: &Value| {
            let mut wide = widened(statement, &|text| loss.moved(text));
            wide.unset("Sid");
            wide
        };
        let mut lost = Self {
            of_caller: Vec::new(),
            exist: judge.has_pinned_deny,
            may_lock_out: false,
        };
        let context = before.conditions();
        for (cited, trace) in before
            .policies()
            .flat_map(|policy| before.trace(policy, &context))
        {
            let statement = cited.json();
            let is_lost = match cited.policy.place {
                _ if trace.effect != Effect::Deny => false,
                Place::Key(_) => {
                    let mut moved = map_texts(statement, &|text| loss.moved(text));
                    moved.unset("Sid");
                    let forms = [in_both(statement), moved];
                    let mut others = document::statements(&after.key_policy.document).iter();
                    !others.any(|other| !is_pinned(loss, other) && forms.contains(&in_both(other)))
                }
                _ => is_pinned(loss, statement),
            };
            lost.exist |= is_lost;
            if is_lost
                && matches!(&trace.miss, Some(Miss::Condition { key, .. }) if !is_about_caller(key))
            {
                lost.of_caller.push(in_both(statement));
                lost.may_lock_out |=
                    trace.miss.as_ref().is_some_and(depends_on_request) && has_other_access(after);
            }
        }
        lost
    }

    /// Limits a new Allow of a key policy to this caller and action, if a Deny may concern others.
    pub(super) fn limit(&self, statement: &mut Value, after: &Replay<'_>) {
        if self.exist {
            statement.unset("NotAction");
            statement.set("Action", after.action());
            if statement
                .at("Principal")
                .at("AWS")
                .texts()
                .ne([after.call.principal.as_str()])
            {
                only_for_caller(statement, after);
            }
        }
    }

    /// Returns the edits that add them to `policy`, for this caller and action only: the survivor's
    /// own callers may need what they deny.
    pub(super) fn edits(&self, policy: &Rc<Compiled>, after: &Replay<'_>) -> Vec<Edit> {
        let edit = |deny: &Value| {
            let mut statement = json!({
                "Effect": "Deny",
                "Action": after.action(),
                "Resource": after.call.key,
                "Condition": deny.at("Condition"),
            });
            if matches!(policy.place, Place::Key(_)) {
                statement.set("Principal", "*");
                only_for_caller(&mut statement, after);
            }
            Edit {
                policy: policy.clone(),
                position: None,
                statement,
            }
        };
        self.of_caller.iter().map(edit).collect()
    }
}

/// Whether a statement applies in the lost Region, and not in the survivor.
pub(super) fn is_pinned(loss: &Loss, statement: &Value) -> bool {
    let conditions = document::conditions(statement).filter(|it| {
        matches!(it.key.as_str(), "aws:requestedregion" | "kms:viaservice")
            && !it.operator.contains("Not")
    });
    conditions
        .map(|it| it.values)
        .chain([statement.at("Resource")])
        .any(|values| {
            let names = |region: &Region| values.texts().any(|it| it.contains(region.as_str()));
            names(&loss.region) && !names(&loss.to)
        })
}

fn has_other_access(after: &Replay<'_>) -> bool {
    let context = after.conditions();
    let mut traces = after
        .policies()
        .flat_map(|policy| after.trace(policy, &context));
    let covers = |grant: &Value| {
        grantee(grant) == after.call.principal
            && grant
                .at("Operations")
                .texts()
                .any(|it| it == after.call.operation.as_str())
    };
    traces.any(|(_, it)| {
        it.effect == Effect::Allow && it.miss.as_ref().is_some_and(depends_on_request)
    }) || after.key.grants.iter().any(covers)
}

/// Whether the statement may apply to another request of this caller for this action and key.
fn depends_on_request(miss: &Miss) -> bool {
    const FIXED: [&str; 5] = [
        "aws:requestedregion",
        "aws:resourcetag/",
        "aws:securetransport",
        "kms:multiregion",
        "kms:resourcealiases",
    ];
    matches!(miss, Miss::Condition { key, .. } if !is_about_caller(key) && !FIXED.iter().any(|it| key.to_lowercase().starts_with(it)))
}

/// Such a condition has the same result for every request of one caller.
fn is_about_caller(key: &str) -> bool {
    let keys = [
        "aws:principalarn",
        "aws:principalaccount",
        "aws:username",
        "kms:calleraccount",
    ];
    keys.contains(&key.to_lowercase().as_str())
}

fn only_for_caller(statement: &mut Value, after: &Replay<'_>) {
    let caller = &after.call.principal;
    if after.call.is_service_principal() {
        statement.unset("NotPrincipal");
        return statement.set("Principal", json!({ "Service": caller }));
    }
    let mut condition = statement.get("Condition").cloned().unwrap_or(json!({}));
    let mut lines = condition.get("ArnEquals").cloned().unwrap_or(json!({}));
    lines.set("aws:PrincipalArn", caller.as_str());
    condition.set("ArnEquals", lines);
    statement.set("Condition", condition);
}
