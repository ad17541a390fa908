//! Service-linked roles: those that only their service may assume, and that infrastructure code
//! makes so that key policies can name them [IAM:service-linked].

use kms_policy::Bindings;
use kms_state::{IdentityKey, TrustPolicy, iam::Role};
use std::collections::{BTreeMap, BTreeSet};

use super::{
    IamError, Tree,
    call::{Decided, IamContext},
    ids::{self, Kind},
    owner::SERVICE_LINKED_PATH,
    params::{DESCRIPTION, NAME, Rule},
    roles::{Detail, put, role_duration_default},
    write::{self, Change},
};
use crate::Env;

/// The services that have a role, by the name that they are asked for with, and the name of that
/// role behind `AWSServiceRoleFor` [IAM:services]. A test keeps the table sorted.
const KNOWN: &[(&str, &str)] = &[
    ("access-analyzer", "AccessAnalyzer"),
    ("autoscaling", "AutoScaling"),
    ("backup", "Backup"),
    ("batch", "Batch"),
    ("cks.kms", "KeyManagementServiceCustomKeyStores"),
    ("cloudtrail", "CloudTrail"),
    ("config", "Config"),
    (
        "dynamodb.application-autoscaling",
        "ApplicationAutoScaling_DynamoDBTable",
    ),
    (
        "ec2.application-autoscaling",
        "ApplicationAutoScaling_EC2SpotFleetRequest",
    ),
    ("ecs", "ECS"),
    (
        "ecs.application-autoscaling",
        "ApplicationAutoScaling_ECSService",
    ),
    ("eks", "AmazonEKS"),
    ("eks-fargate", "AmazonEKSForFargate"),
    ("eks-nodegroup", "AmazonEKSNodegroup"),
    ("elasticache", "ElastiCache"),
    ("elasticfilesystem", "AmazonElasticFileSystem"),
    ("elasticloadbalancing", "ElasticLoadBalancing"),
    ("elasticmapreduce", "EMRCleanup"),
    ("es", "AmazonElasticsearchService"),
    ("fsx", "AmazonFSx"),
    ("globalaccelerator", "GlobalAccelerator"),
    ("guardduty", "AmazonGuardDuty"),
    ("inspector2", "AmazonInspector2"),
    ("kafka", "Kafka"),
    (
        "lambda.application-autoscaling",
        "ApplicationAutoScaling_LambdaConcurrency",
    ),
    ("logger.cloudfront", "CloudFrontLogger"),
    ("macie", "AmazonMacie"),
    ("memorydb", "MemoryDB"),
    ("mrk.kms", "KeyManagementServiceMultiRegionKeys"),
    ("opensearchservice", "AmazonOpenSearchService"),
    ("ops.apigateway", "APIGateway"),
    ("organizations", "Organizations"),
    ("rds", "RDS"),
    (
        "rds.application-autoscaling",
        "ApplicationAutoScaling_RDSCluster",
    ),
    ("redshift", "Redshift"),
    ("replication.dynamodb", "DynamoDBReplication"),
    ("replicator.lambda", "LambdaReplicator"),
    ("securityhub", "SecurityHub"),
    ("spot", "EC2Spot"),
    ("spotfleet", "EC2SpotFleet"),
    ("ssm", "AmazonSSM"),
    ("sso", "SSO"),
    ("support", "Support"),
    ("transitgateway", "VPCTransitGateway"),
    ("trustedadvisor", "TrustedAdvisor"),
];
/// Only this one takes a suffix, for a role for each group of machines.
const WITH_SUFFIX: &str = "autoscaling";

const SUFFIX: Rule = Rule {
    length: (1, 64),
    ..NAME
};

fn name_of(service: &str) -> Option<String> {
    let short = service.strip_suffix(".amazonaws.com")?;
    let at = KNOWN
        .binary_search_by_key(&short, |(known, _)| known)
        .ok()?;
    let (_, name) = KNOWN.get(at)?;
    Some(format!("AWSServiceRoleFor{name}"))
}

pub(super) fn create(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let params = context.params();
    let service = params.get("AWSServiceName").unwrap_or_default();
    let name = name_of(service).ok_or_else(|| {
        IamError::InvalidInput(format!(
            "Service-linked roles are not supported for {}.",
            service.chars().take(128).collect::<String>()
        ))
    })?;
    let name = match params.optional("CustomSuffix", &SUFFIX)? {
        None => name,
        Some(suffix) if service.strip_suffix(".amazonaws.com") == Some(WITH_SUFFIX) => {
            format!("{name}_{suffix}")
        }
        Some(_) => {
            return Err(IamError::InvalidInput(format!(
                "Custom suffix is not allowed for {service}"
            )));
        }
    };
    let account = context.account();
    let path = format!("{SERVICE_LINKED_PATH}{service}/");
    context.authorize(
        "iam:CreateServiceLinkedRole",
        &format!("arn:aws:iam::{account}:role{path}{name}"),
        |conditions| conditions.add("iam:AWSServiceName", service),
    )?;
    if context.view.identity().role(account, &name).is_some() {
        return Err(IamError::InvalidInput(format!(
            "Service role name {name} has been taken in this account, please try a different \
             suffix."
        )));
    }
    let description = params.optional("Description", &DESCRIPTION)?;
    let role = Role {
        account,
        path,
        name,
        id: ids::draw(Kind::Role, env.entropy),
        created_at: context.now(),
        trust_policy: TrustPolicy::new(
            format!(
                r#"{{"Version":"2012-10-17","Statement":[{{"Effect":"Allow","Principal":{{"Service":"{service}"}},"Action":"sts:AssumeRole"}}]}}"#
            ),
            // A service has no unique id that could be bound (section 9.4).
            Bindings::default(),
        ),
        description: description.unwrap_or_default().into(),
        max_session_s: role_duration_default(),
        inline_policies: BTreeMap::new(),
        attached_policies: BTreeSet::new(),
        boundary: None,
        tags: BTreeMap::new(),
    };
    Ok(put(context, Change::new(), role, Some(Detail::Whole)))
}

/// Done when the call returns; AWS looks first whether the service still uses the role.
pub(super) fn delete(context: &IamContext<'_>, env: &mut Env<'_>) -> Result<Decided, IamError> {
    let name = context.params().required("RoleName", &NAME)?;
    let found = write::role(context.view, context.account(), name);
    let arn = match &found {
        Ok(role) => role.arn(),
        Err(_) => format!(
            "arn:aws:iam::{}:role{SERVICE_LINKED_PATH}*/{name}",
            context.account()
        ),
    };
    context.authorize("iam:DeleteServiceLinkedRole", &arn, |_| {})?;
    let role = found?;
    if !role.path.starts_with(SERVICE_LINKED_PATH) {
        return Err(IamError::InvalidInput(format!(
            "The role {name} is not a service-linked role."
        )));
    }
    let mut change = Change::new();
    change.delete(context.view, IdentityKey::role(role.account, &role.name));
    let task = uuid(env);
    let task = format!("task{}{}/{task}", role.path, role.name);
    let answer = Tree::Struct(vec![("DeletionTaskId", task.into())]);
    Ok(Decided::Change(change, Some(answer)))
}

fn uuid(env: &mut Env<'_>) -> kms_types::RequestId {
    kms_types::RequestId::from_random(env.entropy.array())
}

pub(super) fn deletion_status(context: &IamContext<'_>) -> Result<Decided, IamError> {
    let task = context.params().get("DeletionTaskId").unwrap_or_default();
    // task/aws-service-role/<service>/<role>/<uuid>
    let path_and_name = task
        .strip_prefix("task/")
        .and_then(|rest| rest.rsplit_once('/'));
    let arn =
        path_and_name.map(|(role, _)| format!("arn:aws:iam::{}:role/{role}", context.account()));
    let resource = arn.as_deref().unwrap_or("*");
    context.authorize("iam:GetServiceLinkedRoleDeletionStatus", resource, |_| {})?;
    let role = task
        .strip_prefix("task/aws-service-role/")
        .and_then(|rest| rest.split('/').nth(1));
    let role = role.ok_or_else(|| {
        IamError::NoSuchEntity(format!(
            "Deletion task {} does not exist.",
            task.chars().take(128).collect::<String>()
        ))
    })?;
    let is_there = context.view.identity().role(context.account(), role);
    let status = match is_there {
        // A later one of the same name.
        Some(_) => "FAILED",
        None => "SUCCEEDED",
    };
    Ok(Decided::Answer(Some(Tree::Struct(vec![(
        "Status",
        status.into(),
    )]))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_are_found_by_their_whole_names() {
        assert!(KNOWN.is_sorted());
        let name = name_of("autoscaling.amazonaws.com").unwrap();
        assert_eq!(name, "AWSServiceRoleForAutoScaling");
        assert!(name_of("autoscaling").is_none() && name_of("x.amazonaws.com").is_none());
    }
}
