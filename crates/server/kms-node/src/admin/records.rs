//! `meridian audit`: what this node has recorded. Whoever asks adds up what all nodes say.

use kms_admin::{AdminError, admin_messages as pb};
use kms_audit::{FeedQuery, Filter, Question, Term, TermKind};
use kms_engine::group::Group;
use kms_state::{Alias, Lifecycle, State};
use kms_types::{KeyId, KeyRef};
use std::sync::Arc;

use crate::audit::{
    feed::AuditFeed,
    search::{is_restored, search_copies, search_own},
};

pub(super) async fn search(
    group: &Group,
    feed: &AuditFeed,
    request: pb::SearchAuditRequest,
) -> Result<pb::SearchAuditReply, AdminError> {
    if let Ok(FeedQuery::Feed(request)) = serde_json::from_slice(&request.question) {
        return feed.read(group, request).await;
    }
    let invalid = |error: serde_json::Error| AdminError::Invalid(error.to_string());
    let mut question: Question = serde_json::from_slice(&request.question).map_err(invalid)?;
    let mut reply = pb::SearchAuditReply::default();
    if !request.key.is_empty() {
        let state = &group.applied().state;
        let key = find_key(state, &request.key)?;
        narrow(question.filter_mut(), &key.to_string());
        reply = pb::SearchAuditReply {
            key: key.to_string(),
            is_there: state.key(&key).is_some(),
            last_used_ms: state.last_usage(&key).map(|last| last.at.as_millis()),
            aliases: state.aliases_of_key(key).map(ToString::to_string).collect(),
            grants: u64::try_from(state.grant_count(&key)).unwrap_or(u64::MAX),
            details: state.key(&key).map(|key| pb::KeyDetails {
                created_ms: key.created_at.as_millis(),
                is_disabled: key.lifecycle != Lifecycle::Enabled,
                has_public_key: key.spec.is_asymmetric(),
            }),
            ..reply
        };
    }
    let state = group.applied().state.clone();
    reply.is_restored = Some(is_restored(&state));
    reply.running_since_ms = state.running_since().map(|at| at.as_millis());
    let answer = match request.copies_of {
        None => search_own(group, &question)
            .await
            .map_err(AdminError::Refused)?,
        Some(node) => {
            let copies = search_copies(group, node, &question).await;
            copies.map_err(AdminError::Refused)?.ok_or_else(|| {
                AdminError::Refused(format!("there is no copy of node {node}'s files here"))
            })?
        }
    };
    reply.answer = serde_json::to_vec(&answer).map_err(invalid)?;
    Ok(reply)
}

fn narrow(filter: &mut Filter, key: &str) {
    filter.terms.push(Term::new(TermKind::Key, key));
}

/// An alias may be in several accounts; an operator names none.
pub(super) fn find_key(state: &State, text: &str) -> Result<KeyId, AdminError> {
    let (name, account) = match text.parse() {
        // Also one that is gone: its records are not.
        Ok(KeyRef::Id(id)) => return Ok(id),
        Ok(KeyRef::Arn(arn)) => return Ok(arn.key),
        Ok(KeyRef::Alias(name)) => (Some(name), None),
        Ok(KeyRef::AliasArn(arn)) => (Some(arn.alias), Some(arn.account)),
        Err(_) => (None, None),
    };
    let is_meant = |alias: &&Arc<Alias>| {
        Some(&alias.name) == name.as_ref() && account.is_none_or(|only| only == alias.account)
    };
    let found: Vec<&Arc<Alias>> = state.aliases().filter(is_meant).collect();
    match found.as_slice() {
        [alias] => Ok(alias.target),
        [] => Err(AdminError::NoSuchAlias(format!(
            "cannot find key `{text}` in this Region: use a key id, key ARN, `alias/...` or alias \
             ARN"
        ))),
        several => {
            let accounts: Vec<String> = several
                .iter()
                .map(|alias| alias.account.to_string())
                .collect();
            Err(AdminError::Invalid(format!(
                "`{text}` exists in the accounts {}: use its ARN",
                accounts.join(", ")
            )))
        }
    }
}
