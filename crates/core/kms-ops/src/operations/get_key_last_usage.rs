//! GetKeyLastUsage tells when a key was last used for cryptography in this Region
//! [KMS:GetKeyLastUsage]. Each node notes uses in memory and brings them into the state in batches:
//! `kms-engine/src/usage.rs`.

use kms_state::LastUsage;
use kms_types::{KeyArn, Timestamp};

use crate::{
    AuditFacts, Decision, Env, Error,
    authorization::{permission, usable::usable},
    decision::DecisionContext,
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_id: KeyArn,
    /// The last successful cryptographic operation in this Region, as far as the nodes have
    /// reported it.
    pub key_last_usage: Option<LastUsage>,
    /// Since when uses are recorded: the key's whole life here.
    pub tracking_start_date: Timestamp,
    /// The key's creation in this Region.
    pub key_creation_date: Timestamp,
}

/// Every key state allows it.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    _: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = usable::<permission::GetKeyLastUsage>(context, &request.key_id, facts, |_| {})?;
    let created = key.key().created_at;
    let response = Response {
        key_id: key.arn().clone(),
        key_last_usage: context.view.last_usage(&key.key().id).copied(),
        tracking_start_date: created,
        key_creation_date: created,
    };
    Ok(Decision::Answer(response.into()))
}
