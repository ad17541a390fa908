//! ListRetirableGrants lists the grants that a principal may retire, on whichever keys
//! [KMS:ListRetirableGrants].

use kms_policy::{PolicySource, Target, evaluate};
use kms_types::{GrantId, IdentityArn, KeyId, Operation};

use crate::{
    AuditFacts, Decision, Denial, Env, Error, GrantEntry, KeyRing,
    answers::{
        entries::grant_entry,
        page::{self, List},
    },
    authorization::conditions,
    decision::DecisionContext,
    grants::principal::{self, Named, named},
};

const ACTION: &str = "kms:ListRetirableGrants";

/// The request: whose retirable grants.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The retiring principal, of the caller's account.
    pub retiring_principal: Option<String>,
    /// The retiring service, which must be the caller.
    pub retiring_service_principal: Option<String>,
    /// Most entries of the answer.
    pub limit: Option<u32>,
    /// Where the answer before this one ended.
    pub marker: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The grants on keys of any account, in order of key and grant.
    pub grants: Vec<GrantEntry>,
    /// True when there is more.
    pub truncated: bool,
    /// Where to go on; present exactly when truncated.
    pub next_marker: Option<String>,
}

/// Needs a permission of the account, which its root always has, on the principal that is asked
/// about.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    _: &mut AuditFacts,
) -> Result<Decision, Error> {
    const MEMBERS: &str = "RetiringPrincipal and RetiringServicePrincipal";
    let identity = request.retiring_principal.as_deref();
    let retiring = match named(
        identity,
        request.retiring_service_principal.as_deref(),
        MEMBERS,
    )? {
        Named::Identity(text) => own_principal(context, text)?.to_string(),
        Named::Service(name) => {
            principal::own_service(context, name, "RetiringServicePrincipal")?.to_string()
        }
        Named::Nobody => return Err(Error::Validation(format!("Specify one of {MEMBERS}."))),
    };
    Ok(Decision::Answer(
        run(context, &retiring, request, env.keyring)?.into(),
    ))
}

/// Principals of other accounts are none of the caller's business; those of its own it needs a
/// permission for.
fn own_principal(context: &DecisionContext<'_>, text: &str) -> Result<IdentityArn, Error> {
    let arn: IdentityArn = text
        .parse()
        .map_err(|_| Error::InvalidPrincipalArn { arn: text.into() })?;
    let conditions = conditions::of_caller(context);
    let target = Target::Plain {
        resource: arn.as_str(),
    };
    let request = kms_policy::Request {
        caller: context.identity,
        action: ACTION,
        target,
        context: &conditions,
    };
    let reason = match Denial::of(evaluate(&request).verdict) {
        None if arn.account() == context.account() => return Ok(arn),
        // Allowed, but the principal is of another account, which alone may ask about it.
        None => Denial::Implicit(PolicySource::Identity),
        Some(reason) => reason,
    };
    let resource = Some(arn.to_string());
    Err(Error::AccessDenied {
        caller: context.caller().arn(),
        action: ACTION,
        resource,
        reason,
    })
}

fn run(
    context: &DecisionContext<'_>,
    retiring: &str,
    request: &Request,
    keyring: &dyn KeyRing,
) -> Result<Response, Error> {
    let scope = format!("{} {retiring}", context.account());
    let list = List {
        operation: Operation::ListRetirableGrants,
        scope: &scope,
        keyring,
    };
    let after = match list.after(request.marker.as_deref())? {
        Some(last) => Some(place(&last).ok_or(Error::InvalidMarker)?),
        None => None,
    };
    let limit = page::limit(request.limit, 50, 100);
    let rest = context.view.grants_retirable_by(retiring, after);
    // The list goes over all keys, so a marker has to name the key too.
    let page = list.page(rest, limit, |grant| format!("{} {}", grant.key, grant.id))?;
    let truncated = page.truncated();
    // Never leaves one out: no grant outlives its key.
    let of_keys = page
        .items
        .iter()
        .filter_map(|grant| Some((context.key(&grant.key)?, grant)));
    let grants = of_keys
        .map(|(key, grant)| grant_entry(context, key.account, grant))
        .collect();
    Ok(Response {
        grants,
        truncated,
        next_marker: page.next_marker,
    })
}

fn place(text: &str) -> Option<(KeyId, GrantId)> {
    let (key, grant) = text.split_once(' ')?;
    Some((key.parse().ok()?, grant.parse().ok()?))
}
