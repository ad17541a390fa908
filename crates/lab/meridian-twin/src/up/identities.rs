//! Roles and users with their ids. Each has as inline policies all that holds for it: its own, its
//! groups', the managed ones as they were read, and what service control policies deny.

use kms_client::service::STS;
use kms_failover::{
    account::{IamName, Identity, SERVICE_CONTROL},
    document,
    json::Lenient,
    judge::policies::without_effect,
};
use kms_policy::PolicyKind;
use serde_json::{Value, json};

use super::{Builder, stand_ins, wait_for};
use crate::Error;

/// Those that a cluster has.
const SERVICES: [&str; 4] = ["kms", "sts", "iam", "cloudtrail"];

impl Builder<'_> {
    pub(super) async fn identities(&self) -> Result<(), Error> {
        self.note_guardrails();
        let identities = &self.account.identities;
        let arns = identities
            .keys()
            .filter(|arn| IamName::of(arn).kind != "group");
        self.each(
            "roles and users",
            arns.collect(),
            async |arn| match identities.get(*arn) {
                Some(identity) => self.identity(arn, identity).await,
                None => Ok(()),
            },
        )
        .await
    }

    pub(super) async fn identity(&self, arn: &str, identity: &Identity) -> Result<(), Error> {
        let IamName { account, name, .. } = IamName::of(arn);
        let kind = kind(arn);
        let mut input = creation(arn, identity);
        if let Some(boundary) = &identity.boundary {
            input.set("PermissionsBoundary", self.boundary(boundary).await?);
        }
        let made = self.iam(account, &format!("Create{kind}"), input).await?;
        let id = made.at(kind).text(&format!("{kind}Id")).to_owned();
        self.built
            .borrow_mut()
            .access_key_ids
            .insert(arn.to_owned(), id);
        for (policy_name, policy) in self.policies_of(arn, identity) {
            let input = json!({
                format!("{kind}Name"): name,
                "PolicyName": format!("{policy_name:.128}"),
                "PolicyDocument": narrowed(&policy),
            });
            self.or_difference(
                arn,
                self.iam(account, &format!("Put{kind}Policy"), input).await,
            )?;
        }
        Ok(())
    }

    /// A managed policy of the account, also for one of AWS. Returns its ARN.
    async fn boundary(&self, arn: &str) -> Result<String, Error> {
        let IamName { path, name, .. } = IamName::of(arn);
        let account = self.account.id.to_string();
        let policy = self
            .account
            .managed_policies
            .get(arn)
            .unwrap_or(&Value::Null);
        let input = json!({ "PolicyName": name, "Path": path, "PolicyDocument": narrowed(policy) });
        match self.iam(&account, "CreatePolicy", input).await {
            Err(error) if error.code() != "EntityAlreadyExists" => Err(error),
            _ => Ok(format!("arn:aws:iam::{account}:policy{path}{name}")),
        }
    }

    fn policies_of(&self, arn: &str, identity: &Identity) -> Vec<(String, Value)> {
        let groups = self
            .account
            .groups_of(arn, identity)
            .map(|(arn, group)| (format!("group.{}.", IamName::of(arn).name), group));
        let mut policies = Vec::new();
        for (prefix, holder) in std::iter::once((String::new(), identity)).chain(groups) {
            let inline = holder.inline_policies.iter();
            policies
                .extend(inline.map(|(name, policy)| (format!("{prefix}{name}"), policy.clone())));
            for arn in &holder.attached_policies {
                let IamName { account, name, .. } = IamName::of(arn);
                let policy = self.account.managed_policies.get(arn).cloned();
                policies.extend(policy.map(|policy| (format!("managed.{account}.{name}"), policy)));
            }
        }
        if self.account.identities.contains_key(arn) && !IamName::of(arn).is_service_linked() {
            policies.extend(self.denials_of_organization());
        }
        policies
    }

    fn denials_of_organization(&self) -> impl Iterator<Item = (String, Value)> {
        let controls = self.account.organization.levels.iter().flatten();
        controls
            .filter(|control| control.kind == SERVICE_CONTROL)
            .filter_map(|control| {
                let statements = document::statements(&control.document).iter();
                let denials: Vec<Value> = statements
                    .filter(|statement| statement.text("Effect") == "Deny")
                    .cloned()
                    .collect();
                let name = format!("organization.{}", control.id);
                (!denials.is_empty())
                    .then(|| (name, document::with_statements(&control.document, denials)))
            })
    }

    /// A node knows neither organizations nor endpoints.
    fn note_guardrails(&self) {
        let allows_all = |statement: &Value| {
            let is_open = |(name, value): (&String, &Value)| {
                name == "Sid" || value == "Allow" || value == "*"
            };
            statement.members().all(is_open)
        };
        for control in self.account.organization.levels.iter().flatten() {
            let is_kept = |statement: &Value| {
                allows_all(statement)
                    || control.kind == SERVICE_CONTROL && statement.text("Effect") == "Deny"
            };
            if !document::statements(&control.document).iter().all(is_kept) {
                self.differs(format!(
                    "the organization's policy {} is not enforced in full",
                    control.name
                ));
            }
        }
        for (id, endpoint) in self
            .account
            .regions
            .values()
            .flat_map(|regional| regional.endpoints.iter().flatten())
        {
            if !endpoint
                .policy
                .iter()
                .flat_map(document::statements)
                .all(allows_all)
            {
                self.differs(format!("the policy of endpoint {id} is not enforced"));
            }
        }
    }

    pub(super) async fn trust_policies(&self) -> Result<(), Error> {
        let identities = &self.account.identities;
        let roles = identities
            .keys()
            .filter(|arn| IamName::of(arn).kind == "role" && !IamName::of(arn).is_service_linked());
        self.each("trust policies", roles.collect(), async |arn| {
            let IamName { account, name, .. } = IamName::of(arn);
            let policy = identities
                .get(*arn)
                .map(|role| stand_ins::named_in(self.account, &role.trust_policy));
            let input = json!({ "RoleName": name, "PolicyDocument": policy });
            self.iam(account, "UpdateAssumeRolePolicy", input)
                .await
                .map(drop)
        })
        .await
    }

    /// Regions take changes in their order: one that knows a user who was made last knows all
    /// before.
    pub(super) async fn identities_everywhere(&self, marker: &str) -> Result<(), Error> {
        let account = meridian_local::credentials::SECOND_ACCOUNT;
        let input = json!({ "UserName": marker });
        let made = self.iam(account, "CreateUser", input.clone()).await?;
        let id = made.at("User").text("UserId");
        for region in &self.regions {
            let is_known = async || {
                self.call(id, (&STS, region), "GetCallerIdentity", json!({}))
                    .await
                    .is_ok()
            };
            wait_for(format!("the roles in {region}"), is_known).await?;
        }
        self.iam(account, "DeleteUser", input).await.map(drop)
    }
}

/// As the names of IAM's actions have it.
pub(super) fn kind(arn: &str) -> &'static str {
    match IamName::of(arn).kind {
        "user" => "User",
        _ => "Role",
    }
}

fn creation(arn: &str, identity: &Identity) -> Value {
    let named = IamName::of(arn);
    // Roles may trust each other, and so trust nobody until all exist.
    let trust = match named.is_service_linked() && identity.trust_policy.is_object() {
        true => identity.trust_policy.clone(),
        false => document::with_statements(&Value::Null, vec![without_effect(PolicyKind::Trust)]),
    };
    let mut input = json!({
        format!("{}Name", kind(arn)): named.name,
        "Path": named.path,
        "UniqueId": Some(&identity.unique_id).filter(|id| !id.is_empty()),
        "AssumeRolePolicyDocument": (named.kind == "role").then(|| trust.to_string()),
    });
    let tags = identity
        .tags
        .iter()
        .filter(|(name, _)| !name.starts_with("aws:"));
    for (number, (name, value)) in (1..).zip(tags) {
        input.set(&format!("Tags.member.{number}.Key"), name.as_str());
        input.set(&format!("Tags.member.{number}.Value"), value.as_str());
    }
    input
}

fn narrowed(policy: &Value) -> String {
    let statements = document::statements(policy).iter();
    let mut kept: Vec<Value> = statements
        .filter_map(|statement| document::narrowed(statement, &SERVICES))
        .collect();
    if kept.is_empty() {
        kept.push(without_effect(PolicyKind::Identity));
    }
    document::with_statements(policy, kept).to_string()
}
