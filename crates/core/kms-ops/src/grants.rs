//! Grants as authorization sees them: which grant lets a caller do something that no policy allows.
//!
//! Grants only allow (section 9.2): this is asked after every policy, and never when one denies. A
//! grant is known on every node of the Region from the moment CreateGrant answers, so a grant token
//! adds nothing; it is checked, and otherwise ignored.

pub(crate) mod principal;
pub(crate) mod terms;
pub(crate) mod token;

use kms_policy::{Context, ContextSource, GrantRef, Steps, Value};
use kms_state::{ComparedContext, Grant, GrantTerms, GrantUse, Key, State};
use kms_types::{GrantId, GrantOperation, GrantPrincipal, Principal};
use std::sync::Arc;

use crate::Error;

/// The grants on a key, for one caller and one request. The conditions of the request carry what
/// constraints look at: the encryption context of the side that is asked about, and the resource
/// that a service acts for.
pub(crate) struct GrantsOn<'a> {
    pub(crate) view: &'a State,
    pub(crate) key: &'a Key,
    pub(crate) caller: &'a Principal,
    pub(crate) conditions: &'a dyn ContextSource,
    /// The grant that a CreateGrant asks for. Without it no grant allows CreateGrant.
    pub(crate) child: Option<&'a GrantTerms>,
}

/// What looking at one grant takes: its constraints are bounded (section 8.3).
const STEPS_PER_GRANT: usize = 64;
/// What it takes to look for grants by one pair of the encryption context: a digest.
const STEPS_PER_PAIR: usize = 64;

impl kms_policy::Grants for GrantsOn<'_> {
    fn allowing(&self, action: &str, steps: &Steps) -> Option<GrantRef> {
        let operation: GrantOperation = action.strip_prefix("kms:")?.parse().ok()?;
        match operation {
            // Who may retire a grant is that grant's own matter: `may_retire`.
            GrantOperation::RetireGrant => return None,
            // Which grants may be passed on depends on the new one (section 8.3); only `explain`
            // has none.
            GrantOperation::CreateGrant if self.child.is_none() => return None,
            _ => {}
        }
        self.find(operation, steps)
            .map(|grant_id| GrantRef { grant_id })
    }
}

impl GrantsOn<'_> {
    /// Returns a grant of the caller that has the action, whatever its constraints say.
    pub(crate) fn with_action(&self, action: &str) -> Option<GrantId> {
        let operation: GrantOperation = action.strip_prefix("kms:")?.parse().ok()?;
        let names = principal::names_of(self.caller);
        let mut grants = self.view.grants_of(self.key.id, None);
        let found = grants.find(|grant| {
            let grantee = grant.terms.grantee.stable_id();
            grant.terms.operations.contains(&operation)
                && names.iter().any(|name| name.stable_id() == grantee)
        });
        found.map(|grant| grant.id)
    }

    fn find(&self, operation: GrantOperation, steps: &Steps) -> Option<GrantId> {
        let Self { view, key, .. } = self;
        // Most keys have no grant: for them nothing is compared.
        if view.grant_count(&key.id) == 0 {
            return None;
        }
        let encryption_context = encryption_context(self.conditions.context());
        let asked = GrantUse {
            operation,
            context: &encryption_context,
            source_arn: source_arn(self.conditions.context()),
        };
        // Asked of each grant that is found: one may cover the new grant where another does not.
        let passes = |grant: &&Arc<Grant>| {
            self.child
                .is_none_or(|child| grant.terms.may_pass_on(child))
        };
        let mut names = principal::names_of(self.caller).into_iter();
        names.find_map(|name| {
            if !steps.take(encryption_context.pairs().len() * STEPS_PER_PAIR) {
                return None;
            }
            let may_look = || steps.take(STEPS_PER_GRANT);
            view.grants_allowing(key.id, &name, &asked, may_look)
                .find(passes)
                .map(|grant| grant.id)
        })
    }
}

/// Section 8.4, all but the policies: the retiring principal, and the grantee whose grant includes
/// RetireGrant.
pub(crate) fn may_retire(caller: &Principal, grant: &Grant) -> bool {
    let names = principal::names_of(caller);
    // By unique id where there is one: a user made anew under an old name is another (section 9.4).
    let is = |principal: &GrantPrincipal| {
        names
            .iter()
            .any(|name| name.stable_id() == principal.stable_id())
    };
    let terms = &grant.terms;
    let as_grantee = terms.operations.contains(&GrantOperation::RetireGrant) && is(&terms.grantee);
    as_grantee || terms.retiring.as_ref().is_some_and(is)
}

/// Reads the `GrantId` of a request.
pub(crate) fn parse_id(text: &str) -> Result<GrantId, Error> {
    text.parse()
        .map_err(|_| Error::InvalidGrantId { input: text.into() })
}

const CONTEXT_PREFIX: &str = "kms:encryptioncontext:";

/// The pairs of the request as its conditions have them, names in lower case; constraints compare
/// them so.
fn encryption_context(conditions: &Context) -> ComparedContext {
    let pairs = conditions
        .iter()
        .filter_map(|(key, values)| Some((key.strip_prefix(CONTEXT_PREFIX)?, values)));
    ComparedContext::new(
        pairs.flat_map(|(name, values)| values.iter().filter_map(move |v| Some((name, text(v)?)))),
    )
}

fn source_arn(conditions: &Context) -> Option<&str> {
    let (_, values) = conditions.iter().find(|(key, _)| *key == "aws:sourcearn")?;
    text(values.first()?)
}

fn text(value: &Value) -> Option<&str> {
    match value {
        Value::Text(text) => Some(text),
        Value::Number(_) | Value::Bool(_) | Value::Time(_) | Value::Ip(_) => None,
    }
}
