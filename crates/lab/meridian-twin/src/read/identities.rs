//! Roles, users and groups, and the managed policies that they use.

use kms_client::sweep::Progress;
use kms_failover::{account::Identity, json::Lenient};
use kms_types::percent;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

use super::{Reading, document, tags};
use crate::{Error, aws::action::Action};

type ByArn<T> = BTreeMap<String, T>;

impl Reading<'_> {
    pub(super) async fn identities(&self) -> Result<(ByArn<Identity>, ByArn<Value>), Error> {
        // Not the policies of AWS, which would come with every version that they ever had.
        let filter = json!({
            "Filter.member.1": "Role",
            "Filter.member.2": "User",
            "Filter.member.3": "Group",
            "Filter.member.4": "LocalManagedPolicy",
            "MaxItems": "50",
        });
        let details = self
            .aws
            .list(
                Action::GetAccountAuthorizationDetails,
                &self.aws.global,
                filter,
            )
            .await?;
        let mut identities = ByArn::new();
        for kind in ["Role", "User", "Group"] {
            for detail in details.at(&format!("{kind}DetailList")).items() {
                identities.insert(detail.text("Arn").to_owned(), identity(kind, detail)?);
            }
        }
        let policies = self
            .managed_policies(&identities, details.at("Policies").items())
            .await?;
        Ok((identities, policies))
    }

    async fn managed_policies(
        &self,
        identities: &ByArn<Identity>,
        listed: &[Value],
    ) -> Result<ByArn<Value>, Error> {
        let used: BTreeSet<&String> = identities
            .values()
            .flat_map(|identity| identity.attached_policies.iter().chain(&identity.boundary))
            .collect();
        let progress = Progress::start();
        let mut policies = ByArn::new();
        for arn in &used {
            let version = match default_version(listed, arn) {
                Some(version) => Some(version.clone()),
                None => self.optional(arn, self.policy_version(arn).await)?,
            };
            if let Some(version) = version {
                policies.insert((*arn).clone(), decoded(version.text("Document"))?);
            }
            progress.show(format_args!(
                "IAM: {} of {} policies",
                policies.len(),
                used.len()
            ));
        }
        Ok(policies)
    }

    async fn policy_version(&self, arn: &str) -> Result<Value, Error> {
        let aws = self.aws;
        let mut input = json!({ "PolicyArn": arn });
        let policy = aws
            .ask(Action::GetPolicy, &aws.global, input.clone())
            .await?;
        input.set("VersionId", policy.at("Policy").text("DefaultVersionId"));
        let answer = aws
            .ask(Action::GetPolicyVersion, &aws.global, input)
            .await?;
        Ok(answer.at("PolicyVersion").clone())
    }
}

fn default_version<'a>(listed: &'a [Value], arn: &str) -> Option<&'a Value> {
    let policy = listed.iter().find(|policy| policy.text("Arn") == arn)?;
    let mut versions = policy.at("PolicyVersionList").items().iter();
    versions.find(|version| version.text("VersionId") == policy.text("DefaultVersionId"))
}

fn identity(kind: &str, detail: &Value) -> Result<Identity, Error> {
    let named = |policy: &Value| {
        Ok((
            policy.text("PolicyName").to_owned(),
            decoded(policy.text("PolicyDocument"))?,
        ))
    };
    let inline = detail.at(&format!("{kind}PolicyList")).items().iter();
    let attached = detail.at("AttachedManagedPolicies").items().iter();
    let trust = detail.at("AssumeRolePolicyDocument").as_str();
    Ok(Identity {
        unique_id: detail.text(&format!("{kind}Id")).to_owned(),
        inline_policies: inline.map(named).collect::<Result<_, Error>>()?,
        attached_policies: attached
            .filter_map(|policy| policy.optional("PolicyArn"))
            .collect(),
        boundary: detail
            .at("PermissionsBoundary")
            .optional("PermissionsBoundaryArn"),
        trust_policy: trust.map(decoded).transpose()?.unwrap_or_default(),
        groups: detail.at("GroupList").texts().map(str::to_owned).collect(),
        tags: tags(detail.at("Tags"), "Key", "Value"),
    })
}

/// IAM hands documents out percent-encoded [IAM:API].
fn decoded(text: &str) -> Result<Value, Error> {
    document(&percent::decode_lossy(text))
}
