//! What a session may not call, whatever its policies say [STS:credentials]. Without second factors
//! a session of GetSessionToken proves no more than that somebody held a secret for a moment: an
//! hour of it must not become an access key.

use kms_state::CredentialRef;
use kms_types::Principal;

use super::{Action, IamCall, IamError};

/// Refuses what is not for the credential that the call was made with.
pub(super) fn check(call: &IamCall) -> Result<(), IamError> {
    match (may_call(call), call.action.is_of_iam()) {
        (true, _) => Ok(()),
        (false, false) => Err(IamError::Forbidden(format!(
            "Cannot call {} with session credentials",
            call.action.name()
        ))),
        (false, true) => Err(IamError::SessionWithoutFactor),
    }
}

fn may_call(call: &IamCall) -> bool {
    use Action::{
        AssumeRole, AssumeRoleWithWebIdentity, GetCallerIdentity, GetFederationToken,
        GetSessionToken, LookupEvents,
    };
    // Both are for the long-term credentials of a user or root alone.
    let makes_own_session = matches!(call.action, GetSessionToken | GetFederationToken);
    match (&call.credential, &call.caller) {
        (_, Principal::WebIdentity(_)) => call.action == AssumeRoleWithWebIdentity,
        (_, Principal::AssumedRole(_) | Principal::Service(_)) => !makes_own_session,
        (CredentialRef::Configured(_) | CredentialRef::AccessKey(_), _) => true,
        // Made by GetFederationToken.
        (CredentialRef::Session(_), Principal::FederatedUser { .. }) => {
            matches!(call.action, GetCallerIdentity | LookupEvents)
        }
        // Made by GetSessionToken.
        (CredentialRef::Session(_), Principal::Root { .. } | Principal::User(_)) => {
            matches!(call.action, AssumeRole | GetCallerIdentity | LookupEvents)
        }
    }
}
