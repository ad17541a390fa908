//! CreateGrant allows a principal some operations on a key, beside the key policy
//! [KMS:CreateGrant]. What a grant may say is in `grants/terms.rs`. The limit of grants on a key is
//! checked here and again when the entry is applied, by `kms-state/src/apply/grants.rs`, which is
//! the binding check.

use kms_state::{Command, CreateGrant, GrantTerms, Outcome, named_grant_id};
use kms_types::{EncryptionContext, GrantId, GrantOperation};

use crate::{
    AuditFacts, Decision, Env, Error, Quota,
    authorization::{authorize::authorize_grant, conditions, permission, usable::Usable},
    cryptography::end_dry_run,
    decision::{DecisionContext, propose::propose_and_look},
    grants::{terms, token},
    resolution::{Forms, resolve},
};

/// The request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Key id or key ARN.
    pub key_id: String,
    /// Who may use the key; this or `grantee_service_principal`.
    pub grantee_principal: Option<String>,
    /// The service that may use the key.
    pub grantee_service_principal: Option<String>,
    /// Who may retire the grant; at most one of the two.
    pub retiring_principal: Option<String>,
    /// The service that may retire the grant.
    pub retiring_service_principal: Option<String>,
    /// What the grant permits; at least one.
    pub operations: Vec<GrantOperation>,
    /// When the grant permits it.
    pub constraints: Option<GrantConstraintMembers>,
    /// Grant tokens.
    pub grant_tokens: Vec<String>,
    /// Equal requests with one name make one grant.
    pub name: Option<String>,
    /// Decide, and do nothing.
    pub dry_run: bool,
}

/// `GrantConstraints`, as a request has it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GrantConstraintMembers {
    /// The request's context must have at least these pairs.
    pub encryption_context_subset: Option<EncryptionContext>,
    /// The request's context must have exactly these pairs.
    pub encryption_context_equals: Option<EncryptionContext>,
    /// The resource that a service must act for.
    pub source_arn: Option<String>,
}

/// The answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Response {
    /// A fresh token for the grant.
    pub grant_token: String,
    /// The grant.
    pub grant_id: GrantId,
}

pub(crate) fn decide(
    context: &DecisionContext<'_>,
    request: &Request,
    env: &mut Env<'_>,
    facts: &mut AuditFacts,
) -> Result<Decision, Error> {
    // What the grant says comes first: policies have conditions on it, and a grant can only be
    // passed on by one that covers it (section 8.3).
    let terms = terms::of(context, request)?;
    let key = resolve(context, &request.key_id, Forms::KeyOnly, facts)?;
    let key = authorize_grant(context, key, &terms, |conditions| {
        conditions::add_grant(conditions, context, &terms)
    })?;
    let key = key.check_state()?;
    terms::check_for(&terms, key.key(), key.arn())?;
    check_quota(context, &key, &terms)?;
    end_dry_run(request.dry_run)?;
    run(context, key, terms, env)
}

fn check_quota<P>(
    context: &DecisionContext<'_>,
    key: &Usable<'_, P>,
    terms: &GrantTerms,
) -> Result<(), Error> {
    let used = context.view.grant_count(&key.key().id);
    let limit = context.settings.quotas.grants_per_key;
    // Equal parameters under one name are the grant that exists already, which costs nothing.
    match used < limit || context.view.named_grant(key.key().id, terms).is_some() {
        true => Ok(()),
        false => Err(Error::LimitExceeded(Quota::Grants {
            used: used as u64,
            limit: limit as u64,
        })),
    }
}

/// The token is made before the entry is proposed and for whichever grant the entry leads to: a
/// node that cannot make tokens makes no grants.
fn run(
    context: &DecisionContext<'_>,
    key: Usable<'_, permission::CreateGrant>,
    terms: GrantTerms,
    env: &mut Env<'_>,
) -> Result<Decision, Error> {
    let domain = env.keyring.current_domain_key();
    let domain = domain.ok_or_else(|| Error::KeyUnavailable {
        arn: key.arn().clone(),
    })?;
    let id = key.key().id;
    let most_grants = context.settings.quotas.grants_per_key;
    let grant = named_grant_id(key.arn(), &terms)
        .unwrap_or_else(|| GrantId::from_bytes(env.entropy.array()));
    let mut nonce = Drawn(env.entropy.array());
    // The quota goes into the entry: applying it must not depend on a node's configuration (A3).
    let command = Command::CreateGrant(Box::new(CreateGrant {
        key: id,
        grant,
        terms,
        most_grants,
    }));
    Ok(propose_and_look(
        context,
        env,
        &key,
        command,
        move |_, outcome| match outcome {
            // Not always the id drawn above: equal terms under one name are the grant that exists.
            Outcome::GrantCreated { grant } => {
                let grant_token = token::issue(&domain, id, *grant, &mut nonce);
                Ok(Response {
                    grant_token,
                    grant_id: *grant,
                }
                .into())
            }
            _ => Err(Error::Internal(
                "the state machine did not create the grant",
            )),
        },
    ))
}

/// Randomness drawn while the call was decided, for an answer that is built later.
struct Drawn([u8; 16]);

impl kms_types::Entropy for Drawn {
    fn fill(&mut self, bytes: &mut [u8]) {
        bytes
            .iter_mut()
            .zip(self.0)
            .for_each(|(to, from)| *to = from);
    }
}
