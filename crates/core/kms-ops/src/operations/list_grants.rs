//! ListGrants lists the grants on a key [KMS:ListGrants].

use kms_state::Grant;
use kms_types::{GrantId, Operation};
use std::sync::Arc;

use crate::{
    AuditFacts, Decision, Env, Error, GrantEntry, KeyRing,
    answers::{
        entries::grant_entry,
        page::{self, List},
    },
    authorization::{
        conditions, permission,
        usable::{Usable, usable},
    },
    decision::DecisionContext,
    grants::{
        self,
        principal::{self, Named, named},
    },
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Only this grant.
    pub grant_id: Option<String>,
    /// Only grants to this principal.
    pub grantee_principal: Option<String>,
    /// Only grants to this service, which must be the caller.
    pub grantee_service_principal: Option<String>,
    /// Most entries of the answer.
    pub limit: Option<u32>,
    /// Where the answer before this one ended.
    pub marker: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// The grants, in order of their ids.
    pub grants: Vec<GrantEntry>,
    /// True when there is more.
    pub truncated: bool,
    /// Where to go on; present exactly when truncated.
    pub next_marker: Option<String>,
}

/// Every key state allows it.
pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    // What is wrong with the members alone counts before the key (section 1.8).
    let grantee = named(
        request.grantee_principal.as_deref(),
        request.grantee_service_principal.as_deref(),
        "GranteePrincipal and GranteeServicePrincipal",
    )?;
    let key = usable::<permission::ListGrants>(context, &request.key_id, facts, |conditions| {
        conditions::add_for_aws_resource(conditions, context)
    })?;
    let id = request
        .grant_id
        .as_deref()
        .map(grants::parse_id)
        .transpose()?;
    let grantee = match grantee {
        Named::Identity(arn) => Some(arn.to_owned()),
        Named::Service(name) => {
            let service = principal::own_service(context, name, "GranteeServicePrincipal")?;
            Some(service.as_str().to_owned())
        }
        Named::Nobody => None,
    };
    Ok(Decision::Answer(
        run(context, &key, id, grantee.as_deref(), request, env.keyring)?.into(),
    ))
}

/// Walks the index that fits the filters, so that a page costs what it shows.
fn run(
    context: &DecisionContext<'_>,
    key: &Usable<'_, permission::ListGrants>,
    id: Option<GrantId>,
    grantee: Option<&str>,
    request: &Request,
    keyring: &dyn KeyRing,
) -> Result<Response, Error> {
    let shown_id = id.map(|id| id.to_string()).unwrap_or_default();
    let scope = format!("{} {shown_id} {}", key.arn(), grantee.unwrap_or_default());
    let list = List {
        operation: Operation::ListGrants,
        scope: &scope,
        keyring,
    };
    let after = list.after(request.marker.as_deref())?;
    let after: Option<GrantId> = after
        .map(|last| last.parse().map_err(|_| Error::InvalidMarker))
        .transpose()?;
    let key_id = key.key().id;
    let rest: Box<dyn Iterator<Item = &Arc<Grant>> + '_> = match (id, grantee) {
        // One grant at most. It must fit the other filter and lie behind the marker as well.
        (Some(id), _) => Box::new(
            context
                .view
                .grant(&key_id, &id)
                .into_iter()
                .filter(move |grant| after.is_none_or(|after| grant.id > after))
                .filter(move |grant| {
                    grantee.is_none_or(|wanted| grant.terms.grantee.as_str() == wanted)
                }),
        ),
        (None, Some(grantee)) => Box::new(context.view.grants_to(key_id, grantee, after)),
        (None, None) => Box::new(context.view.grants_of(key_id, after)),
    };
    let page = list.page(rest, page::limit(request.limit, 50, 100), |grant| {
        grant.id.to_string()
    })?;
    let truncated = page.truncated();
    let grants = page
        .items
        .iter()
        .map(|grant| grant_entry(context, key.key().account, grant))
        .collect();
    Ok(Response {
        grants,
        truncated,
        next_marker: page.next_marker,
    })
}
