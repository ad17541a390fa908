//! A key that the call may use: found, authorized, and in a state that lets the operation through.
//!
//! Whatever opens key material ([`material`](crate::cryptography::material)) or proposes a change
//! of a key ([`propose`](crate::decision::propose)) asks for a [`Usable`]. Only
//! [`Authorized::check_state`] makes one for a call, and only authorization makes an
//! [`Authorized`]: neither check can be left out, nor the second come first. What an operation
//! checks between the two stands between the two calls.

use kms_policy::Context;
use kms_state::{Expectation, InStore, Key, State};
use kms_types::{GrantId, KeyArn};
use std::marker::PhantomData;

use super::{
    authorize::{Authorized, authorize},
    key_states,
    permission::Permission,
};
use crate::{
    AuditFacts, Error,
    decision::DecisionContext,
    resolution::{Forms, resolve},
};

/// Proof that the caller has the permission `P` on this key, and that the key's state lets it
/// through.
#[must_use]
pub(crate) struct Usable<'a, P> {
    key: &'a Key,
    store: Option<InStore<'a>>,
    arn: KeyArn,
    grant: Option<GrantId>,
    permission: PhantomData<P>,
}

/// The ordinary way to a key that is named by its id or ARN: resolve, authorize, state (section
/// 1.8). `conditions` adds the condition keys of the request.
pub(crate) fn usable<'a, P: Permission>(
    context: &DecisionContext<'a>,
    key_id: &str,
    facts: &mut AuditFacts,
    conditions: impl FnOnce(&mut Context),
) -> Result<Usable<'a, P>, Error> {
    let key = resolve(context, key_id, Forms::KeyOnly, facts)?;
    authorize(context, key, conditions)?.check_state()
}

impl<'a, P: Permission> Authorized<'a, P> {
    /// Section 3: refuses the operation when the key's state does.
    pub(crate) fn check_state(self) -> Result<Usable<'a, P>, Error> {
        let view = self.view;
        let (key, arn, grant) = self.into_parts();
        key_states::check_caught_up(P::OPERATION, view, key, &arn)?;
        key_states::check(P::OPERATION, view.key_state(key, &arn.region), &arn)?;
        key_states::check_expiry(P::OPERATION, view, key, &arn)?;
        key_states::check_restrictions(P::OPERATION, view, &arn)?;
        Ok(Usable {
            key,
            store: view.store_of(key),
            arn,
            grant,
            permission: PhantomData,
        })
    }
}

/// What the deployment seals of its own: identity records and sessions. No call can ask for it.
pub(crate) struct Identities;

impl<'a> Usable<'a, Identities> {
    /// The deployment's own key. It belongs to no account and no call reaches it, so there is
    /// nobody to authorize and no state that a caller could have changed.
    pub(crate) fn identity_key(view: &'a State) -> Option<Self> {
        let key = view.identity_key()?;
        let arn = KeyArn {
            region: view.region()?.clone(),
            account: key.account,
            key: key.id,
        };
        Some(Self {
            key,
            store: None,
            arn,
            grant: None,
            permission: PhantomData,
        })
    }
}

impl<'a, P> Usable<'a, P> {
    pub(crate) fn key(&self) -> &'a Key {
        self.key
    }

    /// Where it lies, if in a custom key store.
    pub(crate) fn store(&self) -> Option<InStore<'a>> {
        self.store
    }

    pub(crate) fn arn(&self) -> &KeyArn {
        &self.arn
    }

    /// The entry is refused when the key changed after this decision, or when the grant is gone
    /// without which the call would not have gone through (invariant B2).
    pub(crate) fn expectation(&self) -> Expectation {
        Expectation {
            key: self.key.id,
            revision: self.key.revision,
            grant: self.grant,
        }
    }
}
