//! Which grant allows a recorded call (section 8.3).

use kms_state::{ComparedContext, ContextConstraint, GrantConstraints, GrantTerms, GrantUse};
use kms_types::{AccountId, EncryptionContext, IdentityArn};
use serde_json::Value;

use super::replay::Replay;
use crate::{
    account::{IamName, grantee},
    json::Lenient,
};

impl Replay<'_> {
    pub(super) fn grant(&self) -> Option<Value> {
        let pairs = self
            .call
            .context
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_str()));
        let asked = GrantUse {
            operation: self.call.operation,
            context: &ComparedContext::new(pairs),
            source_arn: self.source_arn(),
        };
        let mut own = self
            .own_grants()
            .filter(|_| super::access::operation(&self.action).is_some());
        own.find(|grant| terms(self.account.id, grant).allow(&asked))
            .cloned()
    }

    pub(super) fn own_grants(&self) -> impl Iterator<Item = &Value> {
        let mut names = vec![self.call.principal.clone(), self.caller.principal.arn()];
        let role = IamName::of(&self.call.principal);
        if let Some(session) = self
            .call
            .session
            .as_ref()
            .filter(|_| role.is_internal_role())
        {
            names.push(format!("{}:{}:{session}", role.account, role.name));
        }
        let grants = self.key.grants.iter();
        grants.filter(move |grant| names.iter().any(|name| name == grantee(grant)))
    }
}

/// Operations and constraints of a grant. Its grantee is compared as text: AWS has forms of its
/// own.
fn terms(account: AccountId, grant: &Value) -> GrantTerms {
    let constraints = grant.at("Constraints");
    let pairs = |name| {
        Some(EncryptionContext::new(constraints.at(name).pairs())).filter(|pairs| !pairs.is_empty())
    };
    let equals = pairs("EncryptionContextEquals").map(ContextConstraint::Equals);
    let subset = pairs("EncryptionContextSubset").map(ContextConstraint::Subset);
    GrantTerms {
        name: None,
        issuing_account: account,
        grantee: IdentityArn::root(account).into(),
        retiring: None,
        operations: grant
            .at("Operations")
            .texts()
            .filter_map(|name| name.parse().ok())
            .collect(),
        constraints: GrantConstraints {
            encryption_context: equals.or(subset),
            source_arn: constraints.optional("SourceArn"),
        },
    }
}
