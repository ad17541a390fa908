//! Finds the name under which policies know a service, such as `ec2.amazonaws.com`. Records often
//! have the name of one of its components, or only `AWS Internal`.

use kms_types::Region;
use std::collections::BTreeMap;

const DOMAIN: &str = ".amazonaws.com";

/// Encryption context keys that identify a service and do not have the form `aws:SERVICE:...`.
const CONTEXT_KEYS: [(&str, &str); 2] = [("PARAMETER_ARN", "ssm"), ("SecretARN", "secretsmanager")];

pub fn is_service(name: &str) -> bool {
    name.ends_with(DOMAIN)
}

/// Recognizes names such as `fas.s3.amazonaws.com` and `rds.eu-west-1.amazonaws.com`.
pub fn from_host(host: &str) -> Option<String> {
    let host = host.to_lowercase();
    let mut labels = host.strip_suffix(DOMAIN)?.rsplit('.');
    labels
        .find(|label| label.parse::<Region>().is_err())
        .map(canonical)
}

/// Returns the services that an encryption context names, the most likely one first.
pub fn from_context(context: &BTreeMap<String, String>) -> Vec<String> {
    let mut names: Vec<&str> = context
        .keys()
        .filter_map(
            |key| match CONTEXT_KEYS.iter().find(|(known, _)| known == key) {
                Some((_, service)) => Some(*service),
                None => Some(key.strip_prefix("aws:")?.split_once(':')?.0),
            },
        )
        .collect();
    // Other services build on these two, and add a key of their own.
    names.sort_by_key(|name| matches!(*name, "ebs" | "s3"));
    names.into_iter().map(canonical).collect()
}

/// Returns the service of an AWS managed key.
pub fn from_alias(alias: &str) -> Option<String> {
    alias.strip_prefix("alias/aws/").map(canonical)
}

/// Returns the service that a component such as `ecs-tasks.amazonaws.com` may belong to.
pub fn parent(name: &str) -> Option<String> {
    name.strip_suffix(DOMAIN)?
        .split_once('-')
        .map(|(service, _)| canonical(service))
}

fn canonical(name: &str) -> String {
    let name = match name {
        "ebs" | "ec2-frontend-api" => "ec2",
        "pi" => "rds",
        other => other,
    };
    format!("{name}{DOMAIN}")
}
