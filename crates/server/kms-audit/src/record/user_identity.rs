//! CloudTrail's `userIdentity`: who called, as far as it is known.

use kms_types::{AccountId, Principal, RoleSession, ServicePrincipal, Timestamp, WebIdentity};
use serde::Serialize;
use std::borrow::Cow;

use crate::record::clip;

/// The caller of a recorded event.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct UserIdentity<'a> {
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    principal_id: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    arn: Option<Cow<'a, str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    account_id: Option<ShownAccount>,
    #[serde(skip_serializing_if = "Option::is_none")]
    access_key_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_name: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    identity_provider: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    session_context: Option<Box<SessionContext>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    invoked_by: Option<&'a str>,
    #[serde(skip)]
    account: Option<AccountId>,
}

/// `accountId`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
enum ShownAccount {
    #[serde(rename = "ANONYMOUS_PRINCIPAL")]
    Anonymous,
    #[serde(untagged)]
    Known(AccountId),
}

/// `sessionContext` of temporary credentials [CT:userIdentity].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct SessionContext {
    #[serde(skip_serializing_if = "Option::is_none")]
    session_issuer: Option<Issuer>,
    #[serde(skip_serializing_if = "Option::is_none")]
    web_id_federation_data: Option<WebIdFederationData>,
    attributes: Attributes,
}

/// Whose token a role was assumed with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct WebIdFederationData {
    federated_provider: String,
    attributes: Nothing,
}

/// An object without members, which AWS writes there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
struct Nothing {}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Issuer {
    #[serde(rename = "type")]
    kind: &'static str,
    principal_id: String,
    arn: String,
    account_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    user_name: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
struct Attributes {
    creation_date: String,
    mfa_authenticated: &'static str,
}

/// Whose permissions a session has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SessionIssuer<'a> {
    /// The role that was assumed.
    Role(&'a RoleSession),
    /// The user or root that asked for the session.
    Caller(&'a Principal),
}

impl Issuer {
    fn of(issuer: &SessionIssuer<'_>) -> Self {
        match issuer {
            SessionIssuer::Role(session) => Self {
                kind: "Role",
                principal_id: session.role_id.clone(),
                arn: session.role_arn(),
                account_id: session.account.to_string(),
                user_name: Some(session.role.clone()),
            },
            SessionIssuer::Caller(principal) => Self {
                kind: kind(principal),
                principal_id: principal.user_id(),
                arn: principal.arn(),
                account_id: principal.account().to_string(),
                user_name: principal.user_name().map(str::to_owned),
            },
        }
    }
}

/// CloudTrail's word for a form of caller.
fn kind(principal: &Principal) -> &'static str {
    match principal {
        Principal::Root { .. } => "Root",
        Principal::User(_) => "IAMUser",
        Principal::AssumedRole(_) => "AssumedRole",
        Principal::FederatedUser { .. } => "FederatedUser",
        Principal::Service(_) => "AWSService",
        Principal::WebIdentity(_) => "WebIdentityUser",
    }
}

/// What AWS writes for calls and addresses of the service itself.
pub(crate) const INTERNAL: &str = "AWS Internal";

impl<'a> UserIdentity<'a> {
    /// A verified caller, with the id of the access key that signed the request.
    pub fn verified(principal: &'a Principal, access_key_id: &'a str) -> Self {
        match principal {
            Principal::Service(service) => Self::acting_service(service),
            Principal::WebIdentity(identity) => Self {
                kind: Some(kind(principal)),
                principal_id: Some(clip(&principal.user_id()).to_owned().into()),
                user_name: Some(clip(&identity.subject)),
                identity_provider: Some(identity.provider_arn()),
                account: Some(identity.account),
                ..Self::default()
            },
            Principal::Root { .. }
            | Principal::User(_)
            | Principal::AssumedRole(_)
            | Principal::FederatedUser { .. } => Self {
                kind: Some(kind(principal)),
                principal_id: Some(principal.user_id().into()),
                arn: Some(principal.arn().into()),
                account_id: Some(ShownAccount::Known(principal.account())),
                access_key_id: Some(clip(access_key_id)),
                user_name: principal.user_name(),
                account: Some(principal.account()),
                ..Self::default()
            },
        }
    }

    /// Adds what temporary credentials stand for: since when, and who they were made for.
    pub fn session(mut self, created: Timestamp, issuer: Option<&SessionIssuer<'_>>) -> Self {
        self.session_context = Some(Box::new(SessionContext {
            session_issuer: issuer.map(Issuer::of),
            web_id_federation_data: None,
            attributes: Attributes {
                creation_date: created.to_rfc3339(),
                // There are no second factors here.
                mfa_authenticated: "false",
            },
        }));
        self
    }

    /// Adds whose token the session's role was assumed with.
    pub fn federated_by(mut self, identity: &WebIdentity) -> Self {
        if let Some(context) = &mut self.session_context {
            context.web_id_federation_data = Some(WebIdFederationData {
                federated_provider: identity.provider_arn(),
                attributes: Nothing {},
            });
        }
        self
    }

    /// A service of the deployment; `invokedBy` names it, and the account is the one that it acts
    /// for.
    fn acting_service(service: &'a ServicePrincipal) -> Self {
        let account = service
            .on_behalf_of
            .as_ref()
            .and_then(|acting| acting.account);
        Self {
            kind: Some("AWSService"),
            account_id: account.map(ShownAccount::Known),
            invoked_by: Some(&service.name),
            account: account.or(Some(service.account)),
            ..Self::default()
        }
    }

    /// A verified caller for whom another service acts, by that service's host name. Which access
    /// key signed the call is known where it was made only.
    pub fn forwarded(principal: &'a Principal, host: &'a str) -> Self {
        Self {
            access_key_id: None,
            invoked_by: Some(host),
            ..Self::verified(principal, "")
        }
    }

    /// Adds the service that calls with this identity.
    pub fn invoked_by(self, service: &'a str) -> Self {
        Self {
            invoked_by: Some(service),
            ..self
        }
    }

    /// Adds the principal of another KMS that a verified service calls for, by that service's word.
    pub fn on_behalf_of(self, arn: Option<&'a str>) -> Self {
        Self {
            arn: arn.map(clip).map(Cow::from),
            ..self
        }
    }

    /// A caller whose identity was not established; what it claimed as access key id is recorded,
    /// and proves nothing.
    pub fn unknown(claimed_access_key_id: Option<&'a str>) -> Self {
        Self {
            kind: Some("AWSAccount"),
            principal_id: Some("".into()),
            account_id: Some(ShownAccount::Anonymous),
            access_key_id: claimed_access_key_id.map(clip),
            ..Self::default()
        }
    }

    /// A caller of another account, as the owner of the key sees it.
    pub fn foreign(account: AccountId, principal_id: &'a str) -> Self {
        Self {
            kind: Some("AWSAccount"),
            principal_id: Some(clip(principal_id).into()),
            account_id: Some(ShownAccount::Known(account)),
            account: Some(account),
            ..Self::default()
        }
    }

    /// Another service that acts for an account, by its host name.
    pub fn service(host: &'static str) -> Self {
        Self {
            kind: Some("AWSService"),
            invoked_by: Some(host),
            ..Self::default()
        }
    }

    /// The service itself, acting on a key of this account.
    pub fn internal(account: AccountId) -> Self {
        Self {
            account_id: Some(ShownAccount::Known(account)),
            invoked_by: Some(INTERNAL),
            account: Some(account),
            ..Self::default()
        }
    }

    pub(crate) fn account(&self) -> Option<AccountId> {
        self.account
    }
}
