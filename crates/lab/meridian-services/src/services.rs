//! The services whose use of KMS is modeled, one module each.

pub(crate) mod dynamodb;
mod ebs;
mod ecr;
pub(crate) mod lambda;
mod logs;
mod rds;
mod route53;
pub(crate) mod s3;
pub(crate) mod secrets_manager;
pub(crate) mod sqs;
mod ssm;

use futures::FutureExt;

use crate::{
    Call,
    call::Reply,
    drop_in,
    error::Result,
    shared::{adoption, keys},
};

/// The names in `alias/aws/NAME` of the AWS managed keys that the services use.
pub const MANAGED_KEYS: [&str; 9] = [
    "dynamodb",
    "ebs",
    "ecr",
    "lambda",
    "rds",
    "s3",
    "secretsmanager",
    "sqs",
    "ssm",
];
/// The variables that lead AWS clients to the front. The specific ones override those that a user
/// has pointed at the emulator.
pub const ENDPOINT_VARIABLES: [&str; 12] = [
    "AWS_ENDPOINT_URL",
    "AWS_ENDPOINT_URL_CLOUDWATCH_LOGS",
    "AWS_ENDPOINT_URL_DYNAMODB",
    "AWS_ENDPOINT_URL_EC2",
    "AWS_ENDPOINT_URL_ECR",
    "AWS_ENDPOINT_URL_LAMBDA",
    "AWS_ENDPOINT_URL_RDS",
    "AWS_ENDPOINT_URL_ROUTE_53",
    "AWS_ENDPOINT_URL_S3",
    "AWS_ENDPOINT_URL_SECRETS_MANAGER",
    "AWS_ENDPOINT_URL_SQS",
    "AWS_ENDPOINT_URL_SSM",
];
pub(crate) const LAMBDA_PATH: &str = "/2015-03-31/functions";
const SIGNING_NAMES: [&str; 11] = [
    "dynamodb",
    "ec2",
    "ecr",
    "lambda",
    "logs",
    "rds",
    "route53",
    "s3",
    "secretsmanager",
    "sqs",
    "ssm",
];

/// Returns the signing name of a modeled service, or of KMS.
pub fn service_name(text: &str) -> Result<String, String> {
    match text.to_ascii_lowercase().as_str() {
        "ebs" => Ok("ec2".to_owned()),
        name if matches!(name, "kms" | "sts" | "iam") || SIGNING_NAMES.contains(&name) => {
            Ok(name.to_owned())
        }
        _ => Err(format!(
            "`{text}` is not one of kms, sts, iam, {}",
            SIGNING_NAMES.join(", ")
        )),
    }
}

/// Returns whether every request to `service` must be read into memory.
pub(crate) fn reads_bodies(service: &str) -> bool {
    service != "s3" && SIGNING_NAMES.contains(&service)
        || ["cloudformation", "sns", "tagging"].contains(&service)
}

/// Returns whether the emulator serves `service` without looking up a role.
pub(crate) fn ignores_iam(service: &str) -> bool {
    service == "unsigned"
        || SIGNING_NAMES.contains(&service) && !["ec2", "lambda"].contains(&service)
}

/// Identifies the operation of a request to a REST API.
pub(crate) async fn route(call: &mut Call) -> Result<()> {
    match call.service() {
        "unsigned" if ecr::is_registry_route(call).await? => call.context.service = "ecr".into(),
        "route53" => route53::route(call),
        "s3" | "unsigned" => s3::route(call).await?,
        "lambda" => lambda::route(call),
        _ => {}
    }
    Ok(())
}

pub(crate) async fn handle(call: &Call) -> Reply {
    let reply = match call.service() {
        _ if drop_in::is_reset(&call.head) => drop_in::reset(call).boxed(),
        "dynamodb" => dynamodb::handle(call).boxed(),
        "ec2" => ebs::handle(call).boxed(),
        "ecr" => ecr::handle(call).boxed(),
        "route53" => route53::handle(call).boxed(),
        "lambda" => lambda::handle(call).boxed(),
        "logs" => logs::handle(call).boxed(),
        "rds" => rds::handle(call).boxed(),
        "s3" => s3::handle(call).boxed(),
        "secretsmanager" => secrets_manager::handle(call).boxed(),
        "sqs" => sqs::handle(call).boxed(),
        "ssm" => ssm::handle(call).boxed(),
        _ => {
            call.count_unchecked();
            forward_unmodeled(call).boxed()
        }
    };
    s3::withhold_unchecked_object(reply.await?)
}

/// The keys of these services are not checked, but some of them affect modeled ones.
async fn forward_unmodeled(call: &Call) -> Reply {
    match (call.service(), call.operation()) {
        ("cloudformation" | "cloudcontrolapi", _) => {
            drop_in::with_own_address(call, adoption::around(call, call.exchange()).await?)
        }
        ("sns", "Publish" | "PublishBatch") => sqs::delivery::publish(call).await,
        ("tagging", _) => keys::tagging(call).await,
        _ => call.forward().await,
    }
}
