//! The environment of a user's command: the user's own, with AWS's credentials and endpoints
//! replaced.

use std::env;
use tokio::process::Command;

/// The public secret access key of local clusters.
pub const DEVELOPMENT_SECRET: &str = "test";
/// Variables that begin like these supply credentials, or lead past the configured endpoints.
const REMOVED_PREFIXES: [&str; 13] = [
    "AWS_ACCESS_KEY",
    "AWS_SECRET_",
    "AWS_SESSION_TOKEN",
    "AWS_SECURITY_TOKEN",
    "AWS_PROFILE",
    "AWS_DEFAULT_PROFILE",
    "AWS_ROLE_",
    "AWS_WEB_IDENTITY_",
    "AWS_CONTAINER_",
    "AWS_CREDENTIAL",
    "AWS_IGNORE_CONFIGURED_",
    "AWS_USE_",
    "AMAZON_",
];
pub(crate) const KEY_VARIABLES: [&str; 3] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
];
const ENDPOINT_VARIABLES: [&str; 5] = [
    "AWS_ENDPOINT_URL_KMS",
    "AWS_ENDPOINT_URL_IAM",
    "AWS_ENDPOINT_URL_STS",
    "AWS_ENDPOINT_URL_CLOUDTRAIL",
    "AWS_KMS_ENDPOINT",
];
/// These name the files in which SDKs look for credentials.
const FILE_VARIABLES: [&str; 4] = [
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_CREDENTIAL_PROFILES_FILE",
    "BOTO_CONFIG",
];

/// The variables that point a command to a cluster.
#[derive(Clone)]
pub struct Environment(Vec<(String, String)>);

impl Environment {
    /// Points AWS clients to `endpoint`, with this default Region and access key.
    pub fn new(endpoint: &str, region: &str, (key_id, secret): (&str, &str)) -> Self {
        let bypassed = env::var_os("no_proxy").or_else(|| env::var_os("NO_PROXY"));
        let bypassed = bypassed.map(|hosts| format!("{},", hosts.to_string_lossy()));
        let no_proxy = bypassed.unwrap_or_default() + "127.0.0.1";
        let others = [
            ("AWS_ACCESS_KEY_ID", key_id),
            ("AWS_SECRET_ACCESS_KEY", secret),
            ("AWS_REGION", region),
            ("AWS_DEFAULT_REGION", region),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("NO_PROXY", &no_proxy),
            ("no_proxy", &no_proxy),
        ];
        let endpoints = ENDPOINT_VARIABLES.map(|name| (name, endpoint));
        let files = FILE_VARIABLES.map(|name| (name, "/dev/null"));
        let all = others.into_iter().chain(endpoints).chain(files);
        Self(
            all.map(|(name, value)| (name.to_owned(), value.to_owned()))
                .collect(),
        )
    }

    /// Sets each of `variables` to `endpoint`, for the clients of other AWS services.
    pub fn add_services(&mut self, variables: &[&str], endpoint: &str) {
        for name in variables {
            self.set(name, endpoint);
        }
    }

    /// Sets one more variable.
    pub fn set(&mut self, name: &str, value: &str) {
        self.0.push((name.to_owned(), value.to_owned()));
    }

    /// Has [`Self::redact`] remove one more secret access key.
    pub fn hide(&mut self, secret: &str) {
        // A later value of a variable overrides this one.
        self.0
            .insert(0, ("AWS_SECRET_ACCESS_KEY".to_owned(), secret.to_owned()));
    }

    /// Returns the value of one of these variables.
    pub fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().rfind(|(known, _)| known == name);
        found.map(|(_, value)| value.as_str())
    }

    /// Removes this environment's secrets from a command's output, which goes into a report.
    pub fn redact(&self, output: String) -> String {
        let is_secret = |name: &str| matches!(name, "AWS_SECRET_ACCESS_KEY" | "AWS_SESSION_TOKEN");
        // The development secret is public, and a common word.
        let secrets = self
            .0
            .iter()
            .filter(|(name, value)| is_secret(name) && value != DEVELOPMENT_SECRET);
        secrets.fold(output, |text, (_, secret)| {
            // Only the end of the output is kept, so it may begin inside a secret.
            let mut tails = (1..secret.len().saturating_sub(4)).filter_map(|at| secret.get(at..));
            let rest = tails.find_map(|tail| text.strip_prefix(tail));
            rest.unwrap_or(&text).replace(secret, "[redacted]")
        })
    }

    /// Gives `command` these variables, without those that would lead it elsewhere.
    pub fn apply(&self, command: &mut Command) {
        let is_removed = |name: &str| REMOVED_PREFIXES.iter().any(|start| name.starts_with(start));
        for (name, _) in env::vars_os().filter(|(name, _)| is_removed(&name.to_string_lossy())) {
            command.env_remove(name);
        }
        // These would lead to whichever cluster the user's shell has selected.
        if self.get("MERIDIAN_DATA_DIR").is_some() {
            for name in ["OPERATOR", "CONTROL_URL", "CONTROL_TOKEN", "CONSOLE"] {
                command.env_remove(format!("MERIDIAN_{name}"));
            }
        }
        // Most SDKs would prefer an access key to the selected profile.
        let has_profile = self.get("AWS_PROFILE").is_some();
        let kept = self
            .0
            .iter()
            .filter(|(name, _)| !has_profile || !KEY_VARIABLES.contains(&name.as_str()));
        command.envs(kept.cloned());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_redacted_even_if_the_output_begins_inside_it() {
        let environment = Environment::new("", "", ("id", "0123456789abcdef"));
        assert_eq!(
            environment.redact("6789abcdef, 0123456789abcdef".into()),
            ", [redacted]"
        );
    }
}
