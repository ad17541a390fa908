//! `meridian authz`: an operator's question in the terms of kms-ops, and the answer in those of the
//! protocol.

mod short_names;

use kms_admin::{AdminError, admin_messages as pb};
use kms_ops::{
    PolicySource,
    explain::{
        Assumption, Documents, Effect, ExplainError, Miss, PolicyTrace, Question, StatementTrace,
        explain,
    },
};
use kms_state::State;

/// Most documents of one question.
const MAX_DOCUMENTS: usize = 32;

pub(super) fn question(request: pb::ExplainRequest) -> Result<Question, AdminError> {
    let pb::ExplainRequest {
        principal,
        action,
        key,
        alias,
        context,
        suppose,
    } = request;
    let context = context
        .into_iter()
        .map(|pair| (pair.key, pair.value))
        .collect();
    Ok(Question {
        principal,
        action,
        key,
        alias,
        context,
        suppose: documents(suppose)?,
    })
}

fn documents(supposed: Vec<pb::SupposedPolicy>) -> Result<Documents, AdminError> {
    if supposed.len() > MAX_DOCUMENTS {
        return Err(AdminError::Invalid(format!(
            "at most {MAX_DOCUMENTS} hypothetical policies are allowed"
        )));
    }
    let mut documents = Documents::default();
    for pb::SupposedPolicy { kind, document } in supposed {
        match kind.as_str() {
            "key" => documents.key = Some(document),
            "identity" => documents.identity.push(document),
            "boundary" => documents.boundary = Some(document),
            "session" => documents.session.push(document),
            _ => {
                return Err(AdminError::Invalid(format!(
                    "`{kind}` is not a policy type"
                )));
            }
        }
    }
    Ok(documents)
}

pub(super) fn answer(view: &State, question: &Question) -> Result<pb::ExplainReply, AdminError> {
    let question = short_names::expand(view, question)?;
    let found = explain(view, &question).map_err(refused)?;
    Ok(pb::ExplainReply {
        region: view.region().map(ToString::to_string).unwrap_or_default(),
        action: question.action,
        assumptions: found.assumptions.iter().map(assumption).collect(),
        key_policy_can_allow: found.key_policy_can_allow,
        caller: found.caller,
        resource: found.resource,
        allowed: found.allowed,
        reason: found.reason,
        policies: found.policies.into_iter().map(policy).collect(),
    })
}

fn refused(error: ExplainError) -> AdminError {
    match error {
        ExplainError::NotBootstrapped => AdminError::Unavailable(error.to_string()),
        ExplainError::NoPrincipal(_)
        | ExplainError::NoKey(_)
        | ExplainError::NeedsArn(_)
        | ExplainError::Malformed(..) => AdminError::Invalid(error.to_string()),
    }
}

fn policy(trace: PolicyTrace) -> pb::PolicyTrace {
    let source = match trace.source {
        PolicySource::Identity => "identity",
        PolicySource::Resource => "resource",
        PolicySource::Boundary => "boundary",
        PolicySource::Session => "session",
    };
    let statements = trace.statements.into_iter().map(statement).collect();
    pb::PolicyTrace {
        source: source.into(),
        name: trace.name,
        statements,
    }
}

fn statement(trace: StatementTrace) -> pb::StatementTrace {
    let effect = match trace.effect {
        Effect::Allow => "Allow",
        Effect::Deny => "Deny",
    };
    pb::StatementTrace {
        sid: trace.sid,
        effect: effect.into(),
        misses_condition: matches!(trace.miss, Some(Miss::Condition { .. })),
        missed: trace.miss.map(missed),
    }
}

fn assumption(assumption: &Assumption) -> String {
    match assumption {
        Assumption::KeyAllows => "the key's own policy allows it, because no key is named".into(),
        Assumption::AnyAlias => "it may be about any alias, because none is named".into(),
        Assumption::NoSessionLimits => "the caller's session has no policy and no tags".into(),
        Assumption::NoValue(key) => format!("the request has no value for {key}"),
    }
}

fn missed(miss: Miss) -> String {
    match miss {
        Miss::Action => "it is about other actions".into(),
        Miss::Principal => "it is about other principals".into(),
        Miss::Resource => "it is about other resources".into(),
        Miss::Undecided => {
            "unknown: the evaluation reached its step limit at or before this statement".into()
        }
        Miss::Condition {
            operator,
            key,
            values,
        } if values.is_empty() => {
            format!("{operator} on {key} is not satisfied: the request has no value")
        }
        Miss::Condition {
            operator,
            key,
            values,
        } => {
            format!(
                "{operator} on {key} is not satisfied: the request has `{}`",
                values.join("`, `")
            )
        }
    }
}
