//! Finds credentials with `aws-config`, in the order of the AWS CLI [AWS:credentials].

use aws_config::{
    BehaviorVersion, Region, credential_process::CredentialProcessProvider,
    ecs::EcsCredentialsProvider, environment::EnvironmentVariableCredentialsProvider,
    imds::credentials::ImdsCredentialsProvider, profile::ProfileFileCredentialsProvider,
    provider_config::ProviderConfig, sts::AssumeRoleProviderBuilder,
};
use aws_credential_types::{
    Credentials,
    provider::{ProvideCredentials, SharedCredentialsProvider},
};
use kms_os::error::explain;
use kms_types::Timestamp;
use std::time::{Duration, UNIX_EPOCH};

use crate::{AccessKeys, AwsEnvironment, ClientError, profiles::Profiles, sdk_http::SdkHttp};

/// The settings by which a profile starts a session of its own.
const SESSION_SETTINGS: [&str; 4] = ["role_arn", "sso_session", "sso_start_url", "login_session"];
/// The name of a profile that is derived from the selected one.
const DERIVED_PROFILE: &str = "meridian-web-identity";

/// An access key, and how it may change.
#[derive(Clone)]
pub(crate) struct Found {
    pub(crate) keys: AccessKeys,
    /// Other programs on this machine get their temporary keys from the same source.
    pub(crate) is_shared: bool,
}

pub(crate) async fn find(environment: &AwsEnvironment) -> Result<Found, ClientError> {
    let fixed = |keys| Found {
        keys,
        is_shared: false,
    };
    let profiles = Profiles::read(environment)?;
    let is_forced = environment.is_profile_forced();
    if !is_forced && let Some(keys) = in_variables(environment)? {
        return Ok(fixed(keys));
    }
    let has = |name: &str| profiles.setting(name).is_some();
    let has_token = environment.get("AWS_WEB_IDENTITY_TOKEN_FILE").is_some();
    let is_web_identity = has_token && !is_forced && !has("role_arn");
    let starts_session = is_web_identity || SESSION_SETTINGS.into_iter().any(has);
    if !starts_session {
        // The AWS CLI prefers the credentials file to a process, and a process to the config file.
        let written = match has("credential_process") {
            true => profiles.keys_in_credentials_file(),
            false => profiles.keys(),
        };
        if let Some(keys) = written {
            return Ok(fixed(keys));
        }
    }
    let none = |why: &str| {
        ClientError::Credentials(format!(
            "none in the environment or from the profile `{}`{why}",
            environment.profile_name().unwrap_or("default")
        ))
    };
    if !environment.is_of_process() {
        return Err(none(""));
    }
    let provider = provider(environment, &profiles, is_web_identity).await?;
    let found = provider
        .ok_or_else(|| none(""))?
        .provide_credentials()
        .await;
    let found = found.map_err(|error| none(&format!(" ({})", explain(&error))))?;
    let mut keys = AccessKeys::new(
        found.access_key_id(),
        found.secret_access_key(),
        found.session_token(),
    );
    keys.expires_at = found.expiry().map(|time| {
        let ms = time
            .duration_since(UNIX_EPOCH)
            .unwrap_or_default()
            .as_millis();
        Timestamp::from_millis(u64::try_from(ms).unwrap_or(u64::MAX))
    });
    Ok(Found {
        keys,
        is_shared: !starts_session,
    })
}

fn in_variables(environment: &AwsEnvironment) -> Result<Option<AccessKeys>, ClientError> {
    let Some(id) = environment.get("AWS_ACCESS_KEY_ID") else {
        return Ok(None);
    };
    let secret = environment.get("AWS_SECRET_ACCESS_KEY").ok_or_else(|| {
        ClientError::Credentials(
            "AWS_ACCESS_KEY_ID is set, but AWS_SECRET_ACCESS_KEY is not".into(),
        )
    })?;
    let token = environment.first(&["AWS_SESSION_TOKEN", "AWS_SECURITY_TOKEN"]);
    Ok(Some(AccessKeys::new(id, secret, token)))
}

async fn provider(
    environment: &AwsEnvironment,
    profiles: &Profiles,
    is_web_identity: bool,
) -> Result<Option<SharedCredentialsProvider>, ClientError> {
    // Only the AWS CLI can prompt for an MFA code or renew a console login, and it caches both.
    if profiles
        .setting("mfa_serial")
        .and(profiles.setting("role_arn"))
        .is_some()
        || profiles.setting("login_session").is_some()
    {
        let profile = shell_words::quote(environment.profile_name().unwrap_or("default"));
        let command = format!("aws configure export-credentials --profile={profile}");
        let process = CredentialProcessProvider::new(command);
        return Ok(Some(SharedCredentialsProvider::new(process)));
    }
    // Without a Region, `aws-config` would ask the instance metadata service for one.
    let region = Region::new(environment.region()?.unwrap_or("us-east-1".to_owned()));
    let http = SdkHttp::new(environment.clone());
    #[expect(
        deprecated,
        reason = "later ones leave it to the SDK's cache to use an instance's keys past their \
                  expiry, as AWS allows during an outage"
    )]
    let behavior = BehaviorVersion::v2026_11_17();
    let config = ProviderConfig::without_region()
        .with_region(Some(region.clone()))
        .with_behavior_version(Some(behavior))
        .with_http_client(http.clone());
    let loader = aws_config::defaults(behavior)
        .profile_files(profiles.files(&with_same_endpoints(profiles, DERIVED_PROFILE)))
        // `aws-config` prefers a profile's keys to a web identity in variables, and the AWS CLI
        // does the opposite. So it gets a profile with the same endpoints and no keys.
        .profile_name(if is_web_identity {
            DERIVED_PROFILE
        } else {
            profiles.name()
        })
        .region(region)
        .http_client(http);
    if let Some(role) = role_with_duration(profiles)?
        && let Some(source) = source_of_role(profiles, &config)
    {
        let role = role.configure(&Box::pin(loader.load()).await);
        let provider = Box::pin(role.build_from_provider(source)).await;
        return Ok(Some(SharedCredentialsProvider::new(provider)));
    }
    Ok(match environment.is_profile_forced() {
        true => Some(of_profile(profiles, profiles.name(), &config)),
        false => Box::pin(loader.load()).await.credentials_provider(),
    })
}

/// Returns a section that gives the profile `name` the endpoints of the selected one.
fn with_same_endpoints(profiles: &Profiles, name: &str) -> String {
    // `[profile default]` would hide `[default]` instead of extending it.
    let mut section = match name {
        "default" => "[default]\n".to_owned(),
        _ => format!("[profile {name}]\n"),
    };
    for name in ["services", "endpoint_url", "use_fips_endpoint"] {
        section.extend(
            profiles
                .setting(name)
                .map(|value| format!("{name}={value}\n")),
        );
    }
    section
}

fn of_profile(
    profiles: &Profiles,
    name: &str,
    config: &ProviderConfig,
) -> SharedCredentialsProvider {
    let provider = ProfileFileCredentialsProvider::builder()
        .configure(config)
        .profile_files(profiles.files(&with_same_endpoints(profiles, name)))
        .profile_name(name);
    SharedCredentialsProvider::new(provider.build())
}

/// Returns the profile's role if it has `duration_seconds`, which `aws-config` ignores.
fn role_with_duration(
    profiles: &Profiles,
) -> Result<Option<AssumeRoleProviderBuilder>, ClientError> {
    let [Some(arn), Some(seconds)] =
        ["role_arn", "duration_seconds"].map(|name| profiles.setting(name))
    else {
        return Ok(None);
    };
    let seconds: u16 = seconds.parse().map_err(|_| {
        ClientError::Settings("the profile's `duration_seconds` must be from 900 to 43200".into())
    })?;
    let mut role =
        AssumeRoleProviderBuilder::new(arn).session_length(Duration::from_secs(seconds.into()));
    if let Some(name) = profiles.setting("role_session_name") {
        role = role.session_name(name);
    }
    if let Some(id) = profiles.setting("external_id") {
        role = role.external_id(id);
    }
    Ok(Some(role))
}

/// Returns the credentials that assume the profile's role. `aws-config` explains an invalid source.
fn source_of_role(
    profiles: &Profiles,
    config: &ProviderConfig,
) -> Option<SharedCredentialsProvider> {
    use SharedCredentialsProvider as Shared;
    Some(
        match ["source_profile", "credential_source"].map(|name| profiles.setting(name)) {
            [Some(name), None] => match profiles.keys_of(name) {
                Some(keys) => Shared::new(Credentials::from_keys(
                    keys.access_key_id,
                    keys.secret.as_str(),
                    keys.session_token,
                )),
                None => of_profile(profiles, name, config),
            },
            [None, Some(source)] => match source.to_lowercase().as_str() {
                "environment" => Shared::new(EnvironmentVariableCredentialsProvider::new()),
                "ecscontainer" => {
                    Shared::new(EcsCredentialsProvider::builder().configure(config).build())
                }
                "ec2instancemetadata" => {
                    Shared::new(ImdsCredentialsProvider::builder().configure(config).build())
                }
                _ => return None,
            },
            _ => return None,
        },
    )
}
