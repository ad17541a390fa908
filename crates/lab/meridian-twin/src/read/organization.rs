//! The policies that an organization puts above an account. A member may read them only if it is a
//! delegated administrator, or the organization's delegation policy lets it.

use kms_failover::{
    account::{
        CONTROL_POLICIES_GAP, ControlPolicy, Organization, RESOURCE_CONTROL, SERVICE_CONTROL,
    },
    json::Lenient,
};
use serde_json::json;

use super::{Reading, document};
use crate::{Error, aws::action::Action};

/// Five units and the root.
const MOST_ANCESTORS: usize = 6;

impl Reading<'_> {
    pub(super) async fn organization(&self) -> Result<Organization, Error> {
        let mut organization = Organization::default();
        match self.fill(&mut organization).await {
            Err(error) if error.code() == "AWSOrganizationsNotInUseException" => {}
            read => {
                self.optional(CONTROL_POLICIES_GAP, read)?;
            }
        }
        Ok(organization)
    }

    /// As far as it may be read: the id is every member's to know.
    async fn fill(&self, organization: &mut Organization) -> Result<(), Error> {
        let described = self
            .aws
            .ask(Action::DescribeOrganization, &self.aws.global, json!({}))
            .await?;
        let described = described.at("Organization");
        let id = described.text("Id");
        for key in ["aws:PrincipalOrgID", "aws:ResourceOrgID"] {
            organization.conditions.insert(key.into(), id.into());
        }
        let mut targets = self.ancestors().await?;
        for key in ["aws:PrincipalOrgPaths", "aws:ResourceOrgPaths"] {
            organization
                .conditions
                .insert(key.into(), format!("{id}/{}/", targets.join("/")));
        }
        // No such policy limits the management account.
        if described.text("MasterAccountId") == self.account.to_string() {
            return Ok(());
        }
        targets.push(self.account.to_string());
        for target in &targets {
            for kind in [SERVICE_CONTROL, RESOURCE_CONTROL] {
                let level = self.level(target, kind).await?;
                // A type that is enabled has at least one policy on every level.
                organization
                    .levels
                    .extend((!level.is_empty()).then_some(level));
            }
        }
        Ok(())
    }

    /// From the root down.
    async fn ancestors(&self) -> Result<Vec<String>, Error> {
        let mut ancestors = Vec::new();
        let mut child = self.account.to_string();
        while !child.starts_with("r-") && ancestors.len() < MOST_ANCESTORS {
            let input = json!({ "ChildId": child });
            let listed = self
                .aws
                .list(Action::ListParents, &self.aws.global, input)
                .await?;
            let Some(parent) = listed.at("Parents").items().first() else {
                break;
            };
            child = parent.text("Id").to_owned();
            ancestors.insert(0, child.clone());
        }
        Ok(ancestors)
    }

    async fn level(&self, target: &str, kind: &str) -> Result<Vec<ControlPolicy>, Error> {
        let aws = self.aws;
        let input = json!({ "TargetId": target, "Filter": kind });
        let listed = aws
            .list(Action::ListPoliciesForTarget, &aws.global, input)
            .await?;
        let mut policies = Vec::new();
        for summary in listed.at("Policies").items() {
            let input = json!({ "PolicyId": summary.text("Id") });
            let described = aws.ask(Action::DescribePolicy, &aws.global, input).await?;
            policies.push(ControlPolicy {
                id: summary.text("Id").to_owned(),
                name: summary.text("Name").to_owned(),
                kind: kind.to_owned(),
                document: document(described.at("Policy").text("Content"))?,
            });
        }
        Ok(policies)
    }
}
