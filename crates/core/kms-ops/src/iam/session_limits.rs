//! What a Region believes of sessions that another one made: no more than STS would have given
//! there (invariant K3). The signature on a token says which Region made it; whoever took that
//! Region over can sign anything, and gets no further than this.
//!
//! ```text
//!   who           made for                                     longest          elsewhere
//!   root          itself, and federated users                  one hour         nothing
//!   user          itself, and federated users of its account   36 hours         as here
//!   role          whoever its trust policy could have let in   the role's own   as here
//! ```

use kms_policy::{Context, Guarded, NoGrants, Request, Target, could_be_allowed};
use kms_state::{CredentialRef, Session, State, iam::Role};
use kms_types::{Principal, Region, RoleSession};

use super::sessions::{ONE_HOUR_S, SESSION_TOKEN_S};
use crate::authorization::principals;

/// Whether a session that `maker` made counts in this Region. Asked once, when its token is first
/// seen: as in STS, a trust policy that changes later ends no session.
pub(super) fn is_believed(view: &State, maker: &Region, session: &Session) -> bool {
    // What this Region made itself was checked then, with everything that is known of the call.
    if view.region() == Some(maker) {
        return true;
    }
    let most_s = match (&session.principal, &session.issuer) {
        (Principal::AssumedRole(assumed), issuer) => role_limit(view, assumed, issuer),
        (Principal::User(user), Principal::User(issuer)) if user.id == issuer.id => {
            Some(SESSION_TOKEN_S.1)
        }
        (Principal::FederatedUser { account, .. }, Principal::User(issuer))
            if *account == issuer.account =>
        {
            Some(SESSION_TOKEN_S.1)
        }
        // A root is one only where it signed in: no Region makes the root of another.
        _ => None,
    };
    let length_ms = session.expires_at.millis_since(session.issued_at);
    most_s.is_some_and(|most_s| length_ms <= u64::from(most_s) * 1000)
}

/// The longest session of a role for this issuer; none when there is no such role, or it cannot
/// have let the issuer in.
fn role_limit(view: &State, assumed: &RoleSession, issuer: &Principal) -> Option<u32> {
    let role = view.identity().role_by_id(&assumed.role_id)?;
    let is_named_so =
        role.account == assumed.account && role.name == assumed.role && role.path == assumed.path;
    let chained = matches!(issuer, Principal::AssumedRole(_));
    let most_s = match chained {
        true => role.max_session_s.min(ONE_HOUR_S),
        false => role.max_session_s,
    };
    (is_named_so && is_known(view, issuer) && may_assume(view, role, issuer)).then_some(most_s)
}

/// Services are known to the configuration of a node alone; what names them is the trust policy.
fn is_known(view: &State, issuer: &Principal) -> bool {
    match issuer {
        Principal::User(user) => view.identity().user_by_id(&user.id).is_some(),
        Principal::AssumedRole(role) => view.identity().role_by_id(&role.role_id).is_some(),
        Principal::Service(_) => true,
        Principal::WebIdentity(identity) => {
            let provider = view
                .identity()
                .oidc_provider(identity.account, &identity.provider);
            provider.is_some_and(|provider| provider.client_ids.contains(&identity.audience))
        }
        // [STS:API]: neither may assume a role.
        Principal::Root { .. } | Principal::FederatedUser { .. } => false,
    }
}

fn may_assume(view: &State, role: &Role, issuer: &Principal) -> bool {
    // The session policies that the issuer may have had are not known, and could only forbid.
    let credential = CredentialRef::Configured(issuer.clone());
    let caller = &principals::attached(issuer, &credential, view);
    let mut context = Context::default();
    caller.describe(&mut context);
    let arn = role.arn();
    let guarded = Guarded {
        arn: &arn,
        owner: role.account,
        policy_name: "trust policy",
        policy: role.trust_policy.compiled(),
        grants: &NoGrants,
    };
    let action = match issuer {
        Principal::WebIdentity(_) => "sts:AssumeRoleWithWebIdentity",
        _ => "sts:AssumeRole",
    };
    could_be_allowed(&Request {
        caller,
        action,
        target: Target::Guarded(guarded),
        context: &context,
    })
}
