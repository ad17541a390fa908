//! Whose credentials read an account.

use kms_client::{AwsEnvironment, Credentials};
use kms_os::system::now;
use serde_json::Value;
use std::process::Stdio;
use tokio::process::Command;

use crate::{Error, json::Lenient};

/// Variables, and the members of a credential process that stand for them [AWS:credentials].
const KEYS: [(&str, &str); 3] = [
    ("AWS_ACCESS_KEY_ID", "AccessKeyId"),
    ("AWS_SECRET_ACCESS_KEY", "SecretAccessKey"),
    ("AWS_SESSION_TOKEN", "SessionToken"),
];

/// An environment in which credentials are found, those of `profile` if one is named.
pub(crate) async fn find(
    environment: &AwsEnvironment,
    profile: Option<&str>,
) -> Result<AwsEnvironment, Error> {
    let has_keys = environment.get("AWS_ACCESS_KEY_ID").is_some();
    let profile = profile.or(environment.get("AWS_PROFILE").filter(|_| !has_keys));
    let chosen = profile.map_or_else(|| environment.clone(), |profile| only(environment, profile));
    match Credentials::new(chosen.clone()).current(now()).await {
        Ok(_) => Ok(chosen),
        Err(error) => exported(environment, profile)
            .await
            .ok_or(Error::NoCredentials(error)),
    }
}

/// Who names a profile means no other account, such as that of the machine.
fn only(environment: &AwsEnvironment, profile: &str) -> AwsEnvironment {
    AwsEnvironment::read(|name| match name {
        "AWS_PROFILE" => Some(profile.to_owned()),
        "AWS_EC2_METADATA_DISABLED" => Some("true".to_owned()),
        "AWS_ACCESS_KEY_ID" => None,
        _ if name.starts_with("AWS_CONTAINER_") => None,
        _ => environment.get(name).map(str::to_owned),
    })
}

/// Single sign-on, roles and credential processes are left to the AWS CLI, which has set them up.
async fn exported(environment: &AwsEnvironment, profile: Option<&str>) -> Option<AwsEnvironment> {
    let mut command = Command::new("aws");
    command.args(["configure", "export-credentials"]);
    command.args(profile.map(|name| format!("--profile={name}")));
    let output = command.stdin(Stdio::null()).output().await.ok()?;
    let keys: Value = serde_json::from_slice(&output.stdout).ok()?;
    Some(AwsEnvironment::read(|name| {
        match KEYS.iter().find(|(variable, _)| *variable == name) {
            Some((_, member)) => keys.optional(member),
            None => environment.get(name).map(str::to_owned),
        }
    }))
}
