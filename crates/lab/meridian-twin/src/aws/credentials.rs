//! Whose credentials read an account.

use kms_client::{AwsEnvironment, Credentials};
use kms_failover::json::Lenient;
use kms_os::system::now;
use serde_json::Value;
use std::process::Stdio;
use tokio::process::Command;

use crate::Error;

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
    let chosen = profile.map_or_else(
        || environment.clone(),
        |profile| environment.clone().with_profile(profile),
    );
    match Credentials::new(chosen.clone()).current(now()).await {
        Ok(_) => Ok(chosen),
        Err(error) => exported(environment, profile)
            .await
            .ok_or(Error::NoCredentials(error)),
    }
}

/// Asks the AWS CLI, which may know a source of credentials that `kms-client` does not.
async fn exported(environment: &AwsEnvironment, profile: Option<&str>) -> Option<AwsEnvironment> {
    let mut command = Command::new("aws");
    command.args(["configure", "export-credentials"]);
    command.args(profile.map(|name| format!("--profile={name}")));
    let output = command.stdin(Stdio::null()).output().await.ok()?;
    let keys: Value = serde_json::from_slice(&output.stdout).ok()?;
    keys.optional("AccessKeyId")?;
    let variables = KEYS.map(|(variable, member)| (variable, keys.text(member)));
    Some(environment.clone().with(variables))
}
