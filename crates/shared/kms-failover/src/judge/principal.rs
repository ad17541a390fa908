//! The caller of a record, as policies see it.

use kms_types::{Principal, RoleSession, ServicePrincipal, UserPrincipal};

use crate::{
    account::{Account, IamName, Key, grantee},
    document,
    traffic::Call,
};

/// No session can have this name, so no policy names it.
pub(super) const ANY_SESSION: &str = "#";

/// None for a role or user that the account does not have, and for other kinds of caller.
pub(super) fn principal(own: &Account, call: &Call) -> Option<Principal> {
    if call.is_service_principal() {
        return Some(service(own, call));
    }
    let IamName {
        account,
        kind,
        path,
        name,
    } = IamName::of(&call.principal);
    let account = account.parse().ok()?;
    let id = match own.identities.get(&call.principal) {
        Some(identity) => identity.unique_id.clone(),
        None if account != own.id || kind == "root" => String::new(),
        None if IamName::of(&call.principal).is_internal_role() => String::new(),
        None => return None,
    };
    let session = call.session.as_deref().unwrap_or(ANY_SESSION).to_owned();
    match kind {
        "root" => Some(Principal::Root { account }),
        "user" => Some(Principal::User(UserPrincipal {
            account,
            path: path.into(),
            name: name.into(),
            id,
        })),
        "role" => Some(Principal::AssumedRole(RoleSession {
            account,
            path: path.into(),
            role: name.into(),
            role_id: id,
            session,
        })),
        _ => None,
    }
}

/// Some services have their Region in their name in policies and grants, and not always in records.
fn service(account: &Account, call: &Call) -> Principal {
    let regional = call.principal.replace(
        ".amazonaws.com",
        &format!(".{}.amazonaws.com", call.key.region),
    );
    let names_it = |key: &Key| {
        let statements = document::statements(&key.policy).iter();
        let services = statements.flat_map(|statement| document::principals(statement, "Service"));
        services
            .chain(key.grants.iter().map(grantee))
            .any(|name| name == regional)
    };
    let key = account
        .regions
        .get(&call.key.region)
        .and_then(|region| region.keys.get(&call.key.key));
    let name = match key.is_some_and(names_it) {
        true => regional,
        false => call.principal.clone(),
    };
    Principal::Service(ServicePrincipal {
        name,
        account: account.id,
        on_behalf_of: None,
    })
}
