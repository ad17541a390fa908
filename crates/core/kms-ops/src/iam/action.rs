//! Every action, with its service and what decides it.

use super::{
    IamError, access_keys, account, attachments, authorization_details, boundaries,
    call::{Decided, IamContext},
    events, groups, inline_policies, instance_profiles, managed_policies, oidc_providers,
    owner::OwnerKind::{Group, Role, User},
    policy_versions, roles, service_linked, sessions, tags, users, web_identity,
};
use crate::Env;

macro_rules! actions {
    ($($service:literal $name:ident $decide:expr;)+) => {
        /// An action of IAM, STS or CloudTrail that is implemented.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Action { $(#[doc = concat!($service, ":", stringify!($name))] $name),+ }

        impl Action {
            /// Every action.
            pub const ALL: &'static [Self] = &[$(Self::$name),+];

            /// Its name.
            pub fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name)),+ }
            }

            /// `iam`, `sts` or `cloudtrail`: the service name that a request is signed for.
            pub fn service(self) -> &'static str {
                match self { $(Self::$name => $service),+ }
            }

            /// True for an action of STS.
            pub fn is_of_sts(self) -> bool {
                self.service() == "sts"
            }

            /// True for an action of IAM: those are about identities alone.
            pub fn is_of_iam(self) -> bool {
                self.service() == "iam"
            }

            /// True when the action changes nothing and makes no session.
            pub fn is_read(self) -> bool {
                // GetSessionToken and GetFederationToken make sessions.
                let name = self.name();
                name.starts_with("List")
                    || name.starts_with("Lookup")
                    || name.starts_with("Get") && !name.ends_with("Token")
            }

            pub(super) fn decide(self, context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
                let decide: fn(&IamContext<'_>, &mut Env<'_>) -> Result<Decided, IamError> = match self {
                    $(Self::$name => $decide),+
                };
                decide(context, env)
            }
        }
    };
}

actions! {
    "iam" CreateUser users::create;
    "iam" GetUser |context, _| users::get(context);
    "iam" ListUsers |context, _| users::list(context);
    "iam" UpdateUser |context, _| users::update(context);
    "iam" DeleteUser |context, _| users::delete(context);
    "iam" CreateAccessKey access_keys::create;
    "iam" ListAccessKeys |context, _| access_keys::list(context);
    "iam" UpdateAccessKey |context, _| access_keys::update(context);
    "iam" GetAccessKeyLastUsed |context, _| access_keys::last_used(context);
    "iam" DeleteAccessKey |context, _| access_keys::delete(context);
    "iam" CreateGroup groups::create;
    "iam" GetGroup |context, _| groups::get(context);
    "iam" ListGroups |context, _| groups::list(context);
    "iam" UpdateGroup |context, _| groups::update(context);
    "iam" DeleteGroup |context, _| groups::delete(context);
    "iam" AddUserToGroup |context, _| groups::add(context);
    "iam" RemoveUserFromGroup |context, _| groups::remove(context);
    "iam" ListGroupsForUser |context, _| groups::of_user(context);
    "iam" CreateRole roles::create;
    "iam" GetRole |context, _| roles::get(context);
    "iam" ListRoles |context, _| roles::list(context);
    "iam" UpdateRole |context, _| roles::update(context);
    "iam" UpdateRoleDescription |context, _| roles::update_description(context);
    "iam" UpdateAssumeRolePolicy |context, _| roles::update_trust(context);
    "iam" DeleteRole |context, _| roles::delete(context);
    "iam" CreateServiceLinkedRole service_linked::create;
    "iam" DeleteServiceLinkedRole service_linked::delete;
    "iam" GetServiceLinkedRoleDeletionStatus |context, _| service_linked::deletion_status(context);
    "iam" PutUserPolicy |context, _| inline_policies::put(context, User);
    "iam" GetUserPolicy |context, _| inline_policies::get(context, User);
    "iam" DeleteUserPolicy |context, _| inline_policies::delete(context, User);
    "iam" ListUserPolicies |context, _| inline_policies::list(context, User);
    "iam" PutGroupPolicy |context, _| inline_policies::put(context, Group);
    "iam" GetGroupPolicy |context, _| inline_policies::get(context, Group);
    "iam" DeleteGroupPolicy |context, _| inline_policies::delete(context, Group);
    "iam" ListGroupPolicies |context, _| inline_policies::list(context, Group);
    "iam" PutRolePolicy |context, _| inline_policies::put(context, Role);
    "iam" GetRolePolicy |context, _| inline_policies::get(context, Role);
    "iam" DeleteRolePolicy |context, _| inline_policies::delete(context, Role);
    "iam" ListRolePolicies |context, _| inline_policies::list(context, Role);
    "iam" CreatePolicy managed_policies::create;
    "iam" GetPolicy |context, _| managed_policies::get(context);
    "iam" ListPolicies |context, _| managed_policies::list(context);
    "iam" DeletePolicy |context, _| managed_policies::delete(context);
    "iam" CreatePolicyVersion |context, _| policy_versions::create(context);
    "iam" GetPolicyVersion |context, _| policy_versions::get(context);
    "iam" ListPolicyVersions |context, _| policy_versions::list(context);
    "iam" DeletePolicyVersion |context, _| policy_versions::delete(context);
    "iam" SetDefaultPolicyVersion |context, _| policy_versions::set_default(context);
    "iam" AttachUserPolicy |context, _| attachments::attach(context, User);
    "iam" DetachUserPolicy |context, _| attachments::detach(context, User);
    "iam" ListAttachedUserPolicies |context, _| attachments::list(context, User);
    "iam" AttachGroupPolicy |context, _| attachments::attach(context, Group);
    "iam" DetachGroupPolicy |context, _| attachments::detach(context, Group);
    "iam" ListAttachedGroupPolicies |context, _| attachments::list(context, Group);
    "iam" AttachRolePolicy |context, _| attachments::attach(context, Role);
    "iam" DetachRolePolicy |context, _| attachments::detach(context, Role);
    "iam" ListAttachedRolePolicies |context, _| attachments::list(context, Role);
    "iam" ListEntitiesForPolicy |context, _| attachments::entities(context);
    "iam" PutUserPermissionsBoundary |context, _| boundaries::put(context, User);
    "iam" DeleteUserPermissionsBoundary |context, _| boundaries::delete(context, User);
    "iam" PutRolePermissionsBoundary |context, _| boundaries::put(context, Role);
    "iam" DeleteRolePermissionsBoundary |context, _| boundaries::delete(context, Role);
    "iam" TagUser |context, _| tags::tag(context, tags::Tagged::User);
    "iam" UntagUser |context, _| tags::untag(context, tags::Tagged::User);
    "iam" ListUserTags |context, _| tags::list(context, tags::Tagged::User);
    "iam" TagRole |context, _| tags::tag(context, tags::Tagged::Role);
    "iam" UntagRole |context, _| tags::untag(context, tags::Tagged::Role);
    "iam" ListRoleTags |context, _| tags::list(context, tags::Tagged::Role);
    "iam" TagPolicy |context, _| tags::tag(context, tags::Tagged::Policy);
    "iam" UntagPolicy |context, _| tags::untag(context, tags::Tagged::Policy);
    "iam" ListPolicyTags |context, _| tags::list(context, tags::Tagged::Policy);
    "iam" CreateOpenIDConnectProvider |context, _| oidc_providers::create(context);
    "iam" GetOpenIDConnectProvider |context, _| oidc_providers::get(context);
    "iam" ListOpenIDConnectProviders |context, _| oidc_providers::list(context);
    "iam" DeleteOpenIDConnectProvider |context, _| oidc_providers::delete(context);
    "iam" AddClientIDToOpenIDConnectProvider |context, _| oidc_providers::add_client_id(context);
    "iam" RemoveClientIDFromOpenIDConnectProvider |context, _| oidc_providers::remove_client_id(context);
    "iam" UpdateOpenIDConnectProviderThumbprint |context, _| oidc_providers::update_thumbprint(context);
    "iam" TagOpenIDConnectProvider |context, _| oidc_providers::tag(context);
    "iam" UntagOpenIDConnectProvider |context, _| oidc_providers::untag(context);
    "iam" ListOpenIDConnectProviderTags |context, _| oidc_providers::list_tags(context);
    "iam" GetAccountAuthorizationDetails |context, _| authorization_details::get(context);
    "iam" GetAccountSummary |context, _| account::summary(context);
    "iam" ListAccountAliases |context, _| account::aliases(context);
    "iam" ListInstanceProfilesForRole |context, _| instance_profiles::list_for_role(context);
    "iam" CreateInstanceProfile instance_profiles::create;
    "iam" GetInstanceProfile instance_profiles::get;
    "iam" ListInstanceProfiles instance_profiles::list;
    "iam" AddRoleToInstanceProfile instance_profiles::add_role;
    "iam" RemoveRoleFromInstanceProfile instance_profiles::remove_role;
    "iam" DeleteInstanceProfile instance_profiles::delete;
    "sts" GetCallerIdentity |context, _| sessions::caller_identity(context);
    "sts" AssumeRole sessions::assume_role;
    "sts" AssumeRoleWithWebIdentity web_identity::assume_role;
    "sts" GetSessionToken sessions::session_token;
    "sts" GetFederationToken sessions::federation_token;
    "cloudtrail" LookupEvents |context, _| events::decide(context);
}

impl Action {
    /// The action of this service with this name; names are exact.
    pub fn find(service: &str, name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|action| action.service() == service && action.name() == name)
    }
}
