//! What the replicated state knows about principals: the policies of a caller, and who exists.

use kms_policy::{Caller, NamedPolicy, Permissions, PrincipalDirectory, SessionFacts};
use kms_state::{
    CredentialRef, Session, State,
    iam::{Group, PolicyDocument, Role, User},
};
use kms_types::{AccountId, Principal};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use crate::authorization::aws_policies;

/// The caller with its policies, boundary, session policies and tags, as the view has them (B2).
pub(crate) fn attached(principal: &Principal, credential: &CredentialRef, view: &State) -> Caller {
    let session = match credential {
        CredentialRef::Session(session) => Some(session.as_ref()),
        CredentialRef::Configured(_) | CredentialRef::AccessKey(_) => None,
    };
    let held = match principal {
        // By unique id: who was made anew under an old name is somebody else (section 9.4).
        Principal::User(user) => view
            .identity()
            .user_by_id(&user.id)
            .map(|user| Held::of_user(user, view)),
        Principal::AssumedRole(role) => view
            .identity()
            .role_by_id(&role.role_id)
            .map(|r| Held::of_role(r, view)),
        Principal::FederatedUser { .. } => {
            session.map(|session| Held::of_issuer(&session.issuer, view))
        }
        Principal::Root { .. } => Some(Held {
            permissions: Permissions::Root,
            ..Held::default()
        }),
        // They have no identity policies, only what the policies of keys and roles give them.
        Principal::Service(_) | Principal::WebIdentity(_) => None,
    };
    let Held {
        permissions,
        boundary,
        mut tags,
    } = held.unwrap_or_default();
    // A session tag replaces the role's tag of the same key [STS:API].
    replace_tags(
        &mut tags,
        session
            .map(|session| session.tags.clone())
            .unwrap_or_default(),
    );
    Caller {
        principal: principal.clone(),
        permissions,
        boundary,
        session_policies: session.and_then(|session| session_policies(session, view)),
        tags,
        session: session.map(|session| SessionFacts {
            issued_at: session.issued_at,
            source_identity: session.source_identity.clone(),
            web_identity: match &session.issuer {
                Principal::WebIdentity(identity) => Some(identity.clone()),
                _ => None,
            },
            function_arn: session
                .issuer
                .service()
                .filter(|it| it.name == "lambda.amazonaws.com")
                .and_then(|it| it.on_behalf_of.as_ref()?.source_arn.clone()),
        }),
    }
}

/// Keys of tags on principals differ by more than case [STS:API]. Conditions compare them so: two
/// spellings would be one key with two values, and its bearer could choose one.
pub(crate) fn is_same_key(one: &str, other: &str) -> bool {
    one.to_lowercase() == other.to_lowercase()
}

/// Adds tags, each in the place of the one with the same key.
pub(crate) fn replace_tags(tags: &mut BTreeMap<String, String>, new: BTreeMap<String, String>) {
    tags.retain(|key, _| !new.keys().any(|new| is_same_key(new, key)));
    tags.extend(new);
}

/// What hangs on a user or role.
struct Held {
    permissions: Permissions,
    boundary: Option<NamedPolicy>,
    tags: BTreeMap<String, String>,
}

impl Default for Held {
    fn default() -> Self {
        Self {
            permissions: Permissions::Policies(Vec::new()),
            boundary: None,
            tags: BTreeMap::new(),
        }
    }
}

impl Held {
    fn of_user(user: &User, view: &State) -> Self {
        let mut policies = of_holder(
            &user.inline_policies,
            &user.attached_policies,
            "user",
            &user.name,
            view,
        );
        let groups = user
            .groups
            .iter()
            .filter_map(|name| view.identity().group(user.account, name));
        policies.extend(groups.flat_map(|group| of_group(group, view)));
        Self {
            permissions: Permissions::Policies(policies),
            boundary: user.boundary.as_deref().map(|arn| managed(arn, view)),
            tags: user.tags.clone(),
        }
    }

    fn of_role(role: &Role, view: &State) -> Self {
        let policies = of_holder(
            &role.inline_policies,
            &role.attached_policies,
            "role",
            &role.name,
            view,
        );
        Self {
            permissions: Permissions::Policies(policies),
            boundary: role.boundary.as_deref().map(|arn| managed(arn, view)),
            tags: role.tags.clone(),
        }
    }

    /// A federated user may do what its session policies and the user or root behind it both may.
    /// It has that user's tags, unless session tags replace them [STS:API].
    fn of_issuer(issuer: &Principal, view: &State) -> Self {
        match issuer {
            Principal::Root { .. } => Self {
                permissions: Permissions::Root,
                ..Self::default()
            },
            Principal::User(user) => view
                .identity()
                .user_by_id(&user.id)
                .map(|user| Self::of_user(user, view))
                .unwrap_or_default(),
            // GetFederationToken takes long-term credentials only, so the issuer is none of these.
            Principal::AssumedRole(_)
            | Principal::FederatedUser { .. }
            | Principal::Service(_)
            | Principal::WebIdentity(_) => Self::default(),
        }
    }
}

fn of_group(group: &Group, view: &State) -> Vec<NamedPolicy> {
    of_holder(
        &group.inline_policies,
        &group.attached_policies,
        "group",
        &group.name,
        view,
    )
}

fn of_holder(
    inline: &BTreeMap<String, PolicyDocument>,
    attached: &BTreeSet<String>,
    kind: &str,
    holder: &str,
    view: &State,
) -> Vec<NamedPolicy> {
    let inline = inline.iter().map(|(name, document)| {
        named(
            format!("inline policy {name} of {kind} {holder}"),
            Some(document),
        )
    });
    inline
        .chain(attached.iter().map(|arn| managed(arn, view)))
        .collect()
}

/// A managed policy as it is now, whatever it is used for.
fn managed(arn: &str, view: &State) -> NamedPolicy {
    named(arn.to_owned(), managed_policy(arn, view))
}

/// Returns the default version of a managed policy, of an account or of AWS.
pub fn managed_policy<'a>(arn: &str, view: &'a State) -> Option<&'a PolicyDocument> {
    let of_aws = aws_policies::find(arn).map(|policy| &policy.document);
    of_aws.or_else(|| view.identity().policy(arn)?.document())
}

/// What is there and cannot be read may have denied: it denies everything (B3). Documents are
/// checked when they are put, so only a defect leads here.
static DENY_ALL: LazyLock<PolicyDocument> = LazyLock::new(|| {
    r#"{"Version":"2012-10-17","Statement":[{"Effect":"Deny","Action":"*","Resource":"*"}]}"#.into()
});

/// Nothing is parsed here but the first time (see [`PolicyDocument::compiled`]).
#[expect(
    clippy::expect_used,
    reason = "a constant of this file, read by a test"
)]
fn named(name: String, document: Option<&PolicyDocument>) -> NamedPolicy {
    let compiled = document.and_then(PolicyDocument::compiled);
    let policy = compiled.or_else(|| DENY_ALL.compiled()).expect("parses");
    NamedPolicy {
        name,
        policy: policy.clone(),
    }
}

/// A federated user without session policies may do nothing by identity policies [STS:API].
fn session_policies(session: &Session, view: &State) -> Option<Vec<NamedPolicy>> {
    let inline = session
        .policy
        .iter()
        .map(|document| named("session policy".into(), Some(document)));
    let managed = session.policy_arns.iter().map(|arn| managed(arn, view));
    let policies: Vec<NamedPolicy> = inline.chain(managed).collect();
    // `None` limits nothing, an empty list allows nothing.
    let federated = matches!(session.principal, Principal::FederatedUser { .. });
    (federated || !policies.is_empty()).then_some(policies)
}

/// The users and roles of a view.
pub(crate) fn directory(view: &State) -> impl PrincipalDirectory {
    Directory(view)
}

struct Directory<'a>(&'a State);

impl PrincipalDirectory for Directory<'_> {
    fn user_id(&self, account: AccountId, path: &str, name: &str) -> Option<String> {
        let user = self.0.identity().user(account, name)?;
        // Records are found without regard to case. A policy has to spell names as they are.
        (user.path == path && user.name == name).then(|| user.id.clone())
    }

    fn role_id(&self, account: AccountId, path: Option<&str>, name: &str) -> Option<String> {
        let role = self.0.identity().role(account, name)?;
        (role.name == name && path.is_none_or(|path| path == role.path)).then(|| role.id.clone())
    }

    fn has_provider(&self, arn: &str) -> bool {
        self.0.identity().has_oidc_provider(arn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_read_denies() {
        let deny_all = DENY_ALL.compiled().unwrap();
        assert_eq!(named("x".into(), Some(&"{".into())).policy, *deny_all);
        assert_eq!(named("x".into(), None).policy, *deny_all);
    }

    #[test]
    fn a_document_is_compiled_once() {
        let document = PolicyDocument::from(DENY_ALL.text());
        let first = named("x".into(), Some(&document));
        let second = named("y".into(), Some(&document));
        assert!(std::sync::Arc::ptr_eq(&first.policy, &second.policy));
    }
}
