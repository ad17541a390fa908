//! The only place that authorizes a call. Its proof, [`Authorized`], has no other constructor.

use kms_policy::{
    Context, ContextSource, Grants, Ground, Guarded, NoGrants, PolicySource, Target, Verdict,
    evaluate,
};
use kms_state::{GrantTerms, Key, State};
use kms_types::{Accounts, AliasArn, GrantId, KeyArn};
use std::{cell::LazyCell, marker::PhantomData, sync::Arc};

use crate::{
    Denial, Error,
    authorization::{
        KEY_POLICY_NAME,
        conditions::{self, KeyFacts},
        permission::{self, Permission},
    },
    decision::DecisionContext,
    grants::{self, GrantsOn},
    resolution::{Reached, Resolved},
};

/// Proof that the caller has the permission `P` on this key, by the policies and grants in the same
/// view. Its state is not checked yet: [`check_state`](Self::check_state) leads on to the key.
#[must_use]
pub(crate) struct Authorized<'a, P> {
    pub(super) view: &'a State,
    key: &'a Arc<Key>,
    arn: KeyArn,
    grant: Option<GrantId>,
    permission: PhantomData<P>,
}

impl<'a, P> Authorized<'a, P> {
    pub(crate) fn arn(&self) -> &KeyArn {
        &self.arn
    }

    /// What may be looked at before the state: what the key is, and nothing that it holds.
    pub(crate) fn facts(&self) -> KeyFacts {
        KeyFacts::of(self.key, &self.arn.region)
    }

    /// The key, its ARN, and the grant without which the call would not go through.
    pub(super) fn into_parts(self) -> (&'a Key, KeyArn, Option<GrantId>) {
        (self.key, self.arn, self.grant)
    }
}

/// Evaluates an action that concerns no key, for example `kms:ListKeys` on `*`: only identity
/// policies, boundary and session policies have a say, and the account's root may always (section
/// 9.2, step 4).
pub(crate) fn authorize_plain(
    context: &DecisionContext<'_>,
    action: &'static str,
    resource: &str,
    conditions: &dyn ContextSource,
) -> Result<(), Error> {
    let Some(reason) = Denial::of(plain_verdict(context, action, resource, conditions)) else {
        return Ok(());
    };
    // An action on `*` is refused without naming a resource (section 1.6).
    let resource = (resource != "*").then(|| resource.into());
    Err(Error::AccessDenied {
        caller: context.caller().arn(),
        action,
        resource,
        reason,
    })
}

/// What the caller's own policies say about an action on a resource. RetireGrant asks for it: an
/// Allow of the issuing account counts, a Deny always does, and the key policy has no say (section
/// 8.4).
pub(crate) fn plain_verdict(
    context: &DecisionContext<'_>,
    action: &str,
    resource: &str,
    conditions: &dyn ContextSource,
) -> Verdict {
    let target = Target::Plain { resource };
    evaluate(&kms_policy::Request {
        caller: context.identity,
        action,
        target,
        context: conditions,
    })
    .verdict
}

/// The permission on the alias itself, which key policies cannot speak about; those on the keys are
/// asked for apart.
pub(crate) fn authorize_alias<P: Permission>(
    context: &DecisionContext<'_>,
    alias: &AliasArn,
) -> Result<(), Error> {
    let mut conditions = conditions::of_caller(context);
    conditions::set_resource_account(&mut conditions, alias.account);
    authorize_plain(context, P::NAME, &alias.to_string(), &conditions)
}

/// Refuses what the caller's own policies deny on a key of another Region, whose key policy this
/// one cannot see.
pub(crate) fn refuse_denied<P: Permission>(
    context: &DecisionContext<'_>,
    arn: &KeyArn,
    conditions: &dyn ContextSource,
) -> Result<(), Error> {
    let resource = arn.to_string();
    // The key policy over there may allow the caller by itself.
    match Denial::unless_silent(plain_verdict(context, P::NAME, &resource, conditions)) {
        None => Ok(()),
        Some(reason) => Err(Error::AccessDenied {
            caller: context.caller().arn(),
            action: P::NAME,
            resource: Some(resource),
            reason,
        }),
    }
}

/// Evaluates every policy and grant that has a say in the action on this key; `extra` adds the
/// condition keys of the request.
///
/// Same account: the key policy allows the caller itself, or its account together with identity
/// policies. Another account: the operation must work across accounts, and both sides must allow. A
/// grant is enough for either, and none counts against a Deny (section 9.2).
pub(crate) fn authorize<'a, P: Permission>(
    context: &DecisionContext<'a>,
    resolved: Resolved<'a>,
    extra: impl FnOnce(&mut Context),
) -> Result<Authorized<'a, P>, Error> {
    authorize_with(context, resolved, None, extra)
}

/// As [`authorize`] for CreateGrant: a grant allows it only for terms that it may pass on (section
/// 8.3).
pub(crate) fn authorize_grant<'a>(
    context: &DecisionContext<'a>,
    resolved: Resolved<'a>,
    terms: &GrantTerms,
    extra: impl FnOnce(&mut Context),
) -> Result<Authorized<'a, permission::CreateGrant>, Error> {
    authorize_with(context, resolved, Some(terms), extra)
}

fn authorize_with<'a, P: Permission>(
    context: &DecisionContext<'a>,
    resolved: Resolved<'a>,
    child: Option<&GrantTerms>,
    extra: impl FnOnce(&mut Context),
) -> Result<Authorized<'a, P>, Error> {
    let deny = Denier::new::<P>(context, &resolved);
    let Resolved {
        key, arn, alias, ..
    } = resolved;
    // Section 2: no policy opens such an operation to other accounts.
    if key.account != context.account() && P::OPERATION.accounts() == Accounts::Own {
        return Err(deny.because(&arn, Denial::NotVisible));
    }
    let conditions = LazyCell::new(|| {
        let mut conditions = conditions::of_existing(context, key);
        if let Some(alias) = &alias {
            conditions.add("kms:RequestAlias", alias.as_str());
        }
        extra(&mut conditions);
        conditions
    });
    let arn_text = arn.to_string();
    let grants = GrantsOn {
        view: context.view,
        key,
        caller: context.caller(),
        conditions: &conditions,
        child,
    };
    let target = guarded(key, &arn_text, &grants);
    let request = kms_policy::Request {
        caller: context.identity,
        action: P::NAME,
        target,
        context: &conditions,
    };
    let decision = evaluate(&request);
    if let Some(reason) = Denial::of(decision.verdict) {
        return Err(deny.because(&arn, reason));
    }
    // The entry names the grant that it rests on, and is refused once that grant is gone (B2, ADR
    // 0010). A call that policies allow depends on none.
    let grant = decision
        .findings
        .grant
        .filter(|_| decision.verdict == Verdict::Allow(Ground::Grant))
        .map(|grant| grant.grant_id);
    Ok(Authorized {
        view: context.view,
        key,
        arn,
        grant,
        permission: PhantomData,
    })
}

fn guarded<'k>(key: &'k Key, arn: &'k str, grants: &'k dyn Grants) -> Target<'k> {
    Target::Guarded(Guarded {
        arn,
        owner: key.account,
        policy_name: KEY_POLICY_NAME,
        policy: key.policy.compiled(),
        grants,
    })
}

/// RetireGrant (section 8.4): the grant says who may, and the account that issued it. A key policy
/// can only deny.
pub(crate) fn authorize_retirement<'a>(
    context: &DecisionContext<'a>,
    resolved: Resolved<'a>,
    grant: GrantId,
) -> Result<Authorized<'a, permission::RetireGrant>, Error> {
    let deny = Denier::new::<permission::RetireGrant>(context, &resolved);
    let Resolved { key, arn, .. } = resolved;
    let Some(found) = context.view.grant(&key.id, &grant) else {
        // Another account does not learn that there is no such grant (section 1.6).
        let own = key.account == context.account();
        return Err(if own {
            Error::GrantNotFound { grant }
        } else {
            deny.because(&arn, Denial::NotVisible)
        });
    };
    let mut conditions = conditions::of_existing(context, key);
    conditions::add_constraints(&mut conditions, &found.terms.constraints);
    let arn_text = arn.to_string();
    let asked = |target| {
        let action = permission::RetireGrant::NAME;
        evaluate(&kms_policy::Request {
            caller: context.identity,
            action,
            target,
            context: &conditions,
        })
        .verdict
    };
    // Only a Deny is taken from the key policy: it cannot allow a retirement (section 8.4).
    if let Some(reason) = Denial::unless_silent(asked(guarded(key, &arn_text, &NoGrants))) {
        return Err(deny.because(&arn, reason));
    }
    // The account that issued the grant may let others retire it, by identity policies alone.
    let by_account = || {
        let of_issuer = context.account() == found.terms.issuing_account;
        let allowed = plain_verdict(
            context,
            permission::RetireGrant::NAME,
            &arn_text,
            &conditions,
        );
        of_issuer && matches!(allowed, Verdict::Allow(_))
    };
    match grants::may_retire(context.caller(), found) || by_account() {
        true => Ok(Authorized {
            view: context.view,
            key,
            arn,
            grant: Some(grant),
            permission: PhantomData,
        }),
        false => Err(deny.because(&arn, Denial::Implicit(PolicySource::Identity))),
    }
}

/// Words a refusal: what the caller did not know it must not learn (section 1.6).
struct Denier<'a> {
    context: &'a DecisionContext<'a>,
    action: &'static str,
    /// Another account must not learn that the key exists.
    is_foreign: bool,
    reached: Reached,
}

impl<'a> Denier<'a> {
    fn new<P: Permission>(context: &'a DecisionContext<'a>, resolved: &Resolved<'_>) -> Self {
        Self {
            context,
            action: P::NAME,
            is_foreign: resolved.key.account != context.account(),
            reached: resolved.reached,
        }
    }

    fn because(self, arn: &KeyArn, reason: Denial) -> Error {
        // A caller that only has a ciphertext has not shown that it knows the key (section 1.6).
        // Who is denied by name hears of it all the same.
        let is_named =
            self.reached != Reached::ByCiphertext || matches!(reason, Denial::Explicit(_));
        let reason = match is_named && !self.is_foreign {
            true => reason,
            false => Denial::NotVisible,
        };
        Error::AccessDenied {
            caller: self.context.caller().arn(),
            action: self.action,
            resource: (reason != Denial::NotVisible).then(|| arn.to_string()),
            reason,
        }
    }
}
