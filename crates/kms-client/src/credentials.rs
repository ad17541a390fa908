//! Access keys from where AWS's own programs look for them, in their order [AWS:credentials]: the
//! environment, the file of profiles, the container, the machine.
//!
//! Deliberately absent: single sign-on and roles that are assumed. A node has a role of its own.

use bytes::Bytes;
use http::{Method, Request, header};
use http_body_util::Full;
use kms_os::file::read_text_file;
use kms_types::Timestamp;
use serde::Deserialize;
use std::io;
use tokio::sync::Mutex;
use zeroize::Zeroizing;

use crate::{
    AwsEnvironment, ClientError, Endpoint,
    profiles::{Profiles, Settings},
    read_text,
};

/// New ones are fetched so long before the old ones end.
const RENEWED_BEFORE_MS: u64 = 300_000;
/// A file may be written anew while a program runs: it is read again after a minute.
const OF_FILE_MS: u64 = RENEWED_BEFORE_MS + 60_000;
/// The settings by which a profile gets its credentials from elsewhere.
const UNSUPPORTED_SOURCES: [&str; 4] = [
    "role_arn",
    "credential_process",
    "sso_session",
    "sso_start_url",
];
const CONTAINER: &str = "http://169.254.170.2";
const MACHINE: &str = "http://169.254.169.254";
const MACHINE_TOKEN: &str = "x-aws-ec2-metadata-token";
const MACHINE_ROLES: &str = "/latest/meta-data/iam/security-credentials/";

/// An access key for a while.
#[derive(Clone)]
pub struct AccessKeys {
    /// The public half.
    pub access_key_id: String,
    /// The secret half; wiped on drop.
    pub secret: Zeroizing<String>,
    /// What a temporary one is sent with.
    pub session_token: Option<String>,
    /// None for one that stays.
    ends: Option<Timestamp>,
}

/// Finds access keys, and keeps the one that it has found for as long as it lasts.
pub struct Credentials {
    environment: AwsEnvironment,
    known: Mutex<Option<AccessKeys>>,
    /// The one before, with which others may still sign.
    before: Mutex<Option<AccessKeys>>,
}

/// What containers and machines answer.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Answer {
    access_key_id: String,
    secret_access_key: Zeroizing<String>,
    token: Option<String>,
    expiration: Option<String>,
}

impl Credentials {
    /// Looks where this environment says.
    pub fn new(environment: AwsEnvironment) -> Self {
        Self {
            environment,
            known: Mutex::default(),
            before: Mutex::default(),
        }
    }

    /// An access key that lasts for a while from `now` on.
    pub async fn current(&self, now: Timestamp) -> Result<AccessKeys, ClientError> {
        let mut known = self.known.lock().await;
        let lasts = |keys: &&AccessKeys| {
            let ends = keys.ends;
            ends.is_none_or(|ends| ends > now.plus_millis(RENEWED_BEFORE_MS))
        };
        if let Some(keys) = known.as_ref().filter(lasts) {
            return Ok(keys.clone());
        }
        let found = self.find(now).await?;
        let is_other = |keys: &AccessKeys| keys.access_key_id != found.access_key_id;
        if let Some(replaced) = known.replace(found.clone()).filter(is_other) {
            *self.before.lock().await = Some(replaced);
        }
        Ok(found)
    }

    /// The access key with this id, if this program may use it: the current one, the one before, or
    /// one of any profile.
    pub async fn with_id(&self, id: &str, now: Timestamp) -> Option<AccessKeys> {
        let is_it = |keys: &AccessKeys| keys.access_key_id == id;
        // What cannot be found now may be another one than is asked for.
        if let Some(keys) = self.current(now).await.ok().filter(is_it) {
            return Some(keys);
        }
        if let Some(keys) = self.before.lock().await.clone().filter(is_it) {
            return Some(keys);
        }
        let profiles = Profiles::read(&self.environment)
            .inspect_err(|error| tracing::warn!(?error, "cannot read the AWS profiles"))
            .ok()?;
        profiles.all().filter_map(keys_of).find(is_it)
    }

    async fn find(&self, now: Timestamp) -> Result<AccessKeys, ClientError> {
        if let Some(keys) = self.in_environment() {
            return Ok(keys);
        }
        if let Some(keys) = self.in_profile()? {
            return Ok(AccessKeys {
                ends: Some(now.plus_millis(OF_FILE_MS)),
                ..keys
            });
        }
        let fetched = match self.container() {
            Some(uri) => self.of_container(&uri).await,
            None if self.is_machine_asked() => self.of_machine().await,
            None => Err(io::ErrorKind::NotFound.into()),
        };
        fetched.map_err(|error| {
            ClientError::Credentials(format!(
                "none in the environment or in the file of profiles, and none from this container \
                 or machine ({error})"
            ))
        })
    }

    fn in_environment(&self) -> Option<AccessKeys> {
        let get = |name| self.environment.get(name).map(str::to_owned);
        Some(AccessKeys {
            access_key_id: get("AWS_ACCESS_KEY_ID")?,
            secret: get("AWS_SECRET_ACCESS_KEY")?.into(),
            session_token: get("AWS_SESSION_TOKEN"),
            ends: None,
        })
    }

    fn in_profile(&self) -> Result<Option<AccessKeys>, ClientError> {
        let profiles = Profiles::read(&self.environment)?;
        let profile = profiles.selected();
        let keys = profile.and_then(keys_of);
        let (None, Some(name)) = (&keys, &profiles.named) else {
            return Ok(keys);
        };
        // Falling back to the machine's role would sign as another identity than was asked for.
        let Some(profile) = profile else {
            return Err(ClientError::Credentials(format!(
                "the profile `{name}` is in neither ~/.aws/config nor ~/.aws/credentials"
            )));
        };
        match UNSUPPORTED_SOURCES
            .iter()
            .find(|source| profile.contains_key(**source))
        {
            None => Ok(None),
            Some(source) => Err(ClientError::Credentials(format!(
                "the profile `{name}` uses `{source}`, which is not supported; run `eval \"$(aws \
                 configure export-credentials --format env)\"` first"
            ))),
        }
    }

    fn container(&self) -> Option<String> {
        let relative = self
            .environment
            .get("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        let whole = self.environment.get("AWS_CONTAINER_CREDENTIALS_FULL_URI");
        relative
            .map(|path| format!("{CONTAINER}{path}"))
            .or_else(|| whole.map(str::to_owned))
    }

    async fn of_container(&self, uri: &str) -> io::Result<AccessKeys> {
        let file = self
            .environment
            .get("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        // Read each time: it is renewed.
        let token = match file {
            Some(path) => Some(read_text_file(path)?.to_string()),
            None => {
                let token = self.environment.get("AWS_CONTAINER_AUTHORIZATION_TOKEN");
                token.map(str::to_owned)
            }
        };
        let token = token
            .as_deref()
            .map(|token| ("authorization", token.trim()));
        keys(&self.ask(Method::GET, uri, token).await?)
    }

    fn is_machine_asked(&self) -> bool {
        let disabled = self.environment.get("AWS_EC2_METADATA_DISABLED");
        disabled.is_none_or(|value| !value.eq_ignore_ascii_case("true"))
    }

    /// By version 2 of the machine's service, which a request that was smuggled in cannot ask.
    async fn of_machine(&self) -> io::Result<AccessKeys> {
        let named = self.environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT");
        let service = named.unwrap_or(MACHINE).trim_end_matches('/');
        let lifetime = Some(("x-aws-ec2-metadata-token-ttl-seconds", "300"));
        let uri = format!("{service}/latest/api/token");
        let token = self.ask(Method::PUT, &uri, lifetime).await?;
        let token = Some((MACHINE_TOKEN, token.as_str()));
        let roles = format!("{service}{MACHINE_ROLES}");
        let names = self.ask(Method::GET, &roles, token).await?;
        let role = names.lines().next().unwrap_or_default();
        keys(
            &self
                .ask(Method::GET, &format!("{roles}{role}"), token)
                .await?,
        )
    }

    async fn ask(
        &self,
        method: Method,
        uri: &str,
        with: Option<(&'static str, &str)>,
    ) -> io::Result<Zeroizing<String>> {
        let endpoint = Endpoint::parse(uri, &self.environment).map_err(io::Error::other)?;
        let mut request = Request::builder()
            .method(method)
            .uri(endpoint.path())
            .header(header::HOST, endpoint.authority());
        if let Some((name, value)) = with {
            request = request.header(name, value);
        }
        let request = request.body(Full::new(Bytes::new()));
        let answer = endpoint
            .exchange(request.map_err(io::Error::other)?)
            .await?;
        let status = answer.status();
        match status.is_success() {
            true => Ok(Zeroizing::new(read_text(answer).await?)),
            false => Err(io::Error::other(format!("`{endpoint}` answers {status}"))),
        }
    }
}

fn keys(json: &str) -> io::Result<AccessKeys> {
    let answer: Answer = serde_json::from_str(json)?;
    Ok(AccessKeys {
        access_key_id: answer.access_key_id,
        secret: answer.secret_access_key,
        session_token: answer.token,
        ends: answer.expiration.as_deref().and_then(Timestamp::parse_iso),
    })
}

/// The access key that is written in a profile.
fn keys_of(profile: &Settings) -> Option<AccessKeys> {
    let get = |name: &str| profile.get(name).map(|value| value.to_string());
    Some(AccessKeys {
        access_key_id: get("aws_access_key_id")?,
        secret: get("aws_secret_access_key")?.into(),
        session_token: get("aws_session_token"),
        ends: None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const FILE: &str = "[default]
aws_access_key_id = AKIA1
aws_secret_access_key=one

[backups]
region = eu-west-1
aws_access_key_id = AKIA2
aws_secret_access_key = two
aws_session_token = token

[role]
role_arn = arn:aws:iam::111122223333:role/r

[empty]
";

    #[tokio::test]
    async fn the_environment_comes_before_the_file_and_a_profile_is_found_by_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        fs::write(&path, FILE).unwrap();
        let found = async |profile: Option<&str>, own: Option<&str>| {
            let environment = AwsEnvironment::read(|name| match name {
                "AWS_SHARED_CREDENTIALS_FILE" => path.to_str().map(str::to_owned),
                "AWS_PROFILE" => profile.map(str::to_owned),
                "AWS_ACCESS_KEY_ID" | "AWS_SECRET_ACCESS_KEY" => own.map(str::to_owned),
                "AWS_EC2_METADATA_DISABLED" => Some("true".into()),
                _ => None,
            });
            let found = Credentials::new(environment)
                .current(Timestamp::default())
                .await;
            found.map(|keys| (keys.access_key_id, keys.session_token))
        };
        assert_eq!(found(None, None).await.unwrap(), ("AKIA1".into(), None));
        let session = ("AKIA2".into(), Some("token".into()));
        assert_eq!(found(Some("backups"), None).await.unwrap(), session);
        assert_eq!(
            found(None, Some("own")).await.unwrap(),
            ("own".into(), None)
        );
        for (profile, reason) in [
            ("empty", "no credentials: none in"),
            ("other", "`other` is in neither"),
            ("role", "uses `role_arn`"),
        ] {
            let none = found(Some(profile), None).await.unwrap_err();
            assert!(none.to_string().contains(reason), "{none}");
        }
    }

    #[tokio::test]
    async fn any_profile_is_found_by_its_access_key() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("credentials");
        fs::write(&path, FILE).unwrap();
        let environment = AwsEnvironment::read(|name| match name {
            "AWS_SHARED_CREDENTIALS_FILE" => path.to_str().map(str::to_owned),
            "AWS_EC2_METADATA_DISABLED" => Some("true".into()),
            _ => None,
        });
        let credentials = Credentials::new(environment);
        for (id, secret) in [("AKIA1", "one"), ("AKIA2", "two")] {
            let found = credentials.with_id(id, Timestamp::default()).await;
            assert_eq!(found.unwrap().secret.as_str(), secret);
        }
        let none = credentials.with_id("AKIA3", Timestamp::default()).await;
        assert!(none.is_none());
    }

    #[test]
    fn a_container_says_when_its_key_ends() {
        let answer = r#"{"AccessKeyId": "ASIA1", "SecretAccessKey": "s", "Token": "t",
            "Expiration": "2026-12-23T20:00:00Z", "RoleArn": "arn:aws:iam::111122223333:role/r"}"#;
        let keys = keys(answer).unwrap();
        assert_eq!(keys.ends, Timestamp::parse_iso("20261223T200000Z"));
        assert_eq!(keys.session_token.as_deref(), Some("t"));
    }
}
