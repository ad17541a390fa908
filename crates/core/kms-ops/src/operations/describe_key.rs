//! DescribeKey shows what a key is and in which state [KMS:DescribeKey]. The answer is put together
//! in `keys/metadata.rs`; the state is derived in `kms-state/src/key_state.rs`. Asked for the alias
//! of an AWS managed key that does not exist yet, it makes that key: `keys/aws_managed.rs`.

use crate::{
    AuditFacts, Decision, Env, Error, KeyAccess, KeyMetadata,
    authorization::{authorize::authorize, permission},
    decision::DecisionContext,
    keys::metadata,
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id, key ARN, alias name or alias ARN.
    pub key_id: String,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The key.
    pub key_metadata: KeyMetadata,
    /// The effect of stops and bounds, which the key's state does not show.
    pub access: KeyAccess,
}

/// Every key state allows it.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    _: &Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    let key = resolve(context, &request.key_id, Forms::KeyOrAlias, facts)?;
    let key = authorize::<permission::DescribeKey>(context, key, |_| {})?;
    let key = key.check_state()?;
    let response = Response {
        key_metadata: metadata::of(context.view, key.key(), context.region),
        access: context.view.key_access(key.key().id),
    };
    Ok(Decision::Answer(response.into()))
}
