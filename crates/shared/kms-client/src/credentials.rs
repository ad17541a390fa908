//! Caches access keys, and renews them before they expire.

use bytes::Bytes;
use http::{HeaderValue, Request};
use kms_os::error::explain;
use kms_sigv4::{SigningContext, sign_request};
use kms_types::Timestamp;
use parking_lot::Mutex;
use std::{collections::VecDeque, io, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep_until};
use zeroize::Zeroizing;

use crate::{AwsEnvironment, ClientError, chain, profiles::Profiles};

/// How long before their expiry keys are renewed.
const RENEW_BEFORE_MS: u64 = 300_000;
/// How often keys without an expiry are read again, because their file may have changed.
const REREAD_MS: u64 = 60_000;
/// The shortest time between two renewals in the background.
const RENEW_PAUSE_MS: u64 = 2_000;
/// The shortest time between two lookups for an unknown access key id.
const LOOKUP_PAUSE: Duration = Duration::from_secs(1);
/// How many keys are remembered. Other programs may still sign with earlier ones.
const MAX_KEYS: usize = 8;

/// An access key.
#[derive(Clone)]
pub struct AccessKeys {
    /// The public half.
    pub access_key_id: String,
    /// The secret half; wiped on drop.
    pub secret: Zeroizing<String>,
    /// The token of a temporary key.
    pub session_token: Option<String>,
    pub(crate) expires_at: Option<Timestamp>,
}

impl AccessKeys {
    pub(crate) fn new(id: &str, secret: &str, session_token: Option<&str>) -> Self {
        Self {
            access_key_id: id.to_owned(),
            secret: secret.to_owned().into(),
            session_token: session_token.map(str::to_owned),
            expires_at: None,
        }
    }

    /// Adds the session token and the signature to a request that has its `host` header.
    pub fn sign(&self, request: &mut Request<Bytes>, context: &SigningContext) -> io::Result<()> {
        if let Some(token) = &self.session_token {
            let token = HeaderValue::from_str(token).map_err(io::Error::other)?;
            request.headers_mut().insert("x-amz-security-token", token);
        }
        sign_request(request, &self.access_key_id, &self.secret, context).map_err(io::Error::other)
    }
}

/// Supplies the access keys of an environment. Clones share their cache.
#[derive(Clone)]
pub struct Credentials(Arc<Shared>);

struct Shared {
    environment: AwsEnvironment,
    cache: Mutex<Cache>,
    /// Held during a lookup, so that concurrent callers share its result.
    last_lookup: tokio::sync::Mutex<Option<Lookup>>,
}

#[derive(Default)]
struct Cache {
    /// The newest first.
    keys: VecDeque<AccessKeys>,
    renew_at: Timestamp,
    is_shared: bool,
}

struct Lookup {
    started: Instant,
    ended: Instant,
    result: Result<AccessKeys, String>,
}

/// Which lookup by another caller is recent enough.
#[derive(Clone, Copy)]
enum Freshness {
    EndedSince(Instant),
    StartedSince(Instant),
}

impl Credentials {
    /// Creates an empty cache. Nothing is looked up before the first use.
    pub fn new(environment: AwsEnvironment) -> Self {
        Self(Arc::new(Shared {
            environment,
            cache: Mutex::default(),
            last_lookup: tokio::sync::Mutex::default(),
        }))
    }

    /// Returns an access key that has not expired at `now`.
    ///
    /// A key that expires soon is renewed in the background, and is used until that succeeds.
    pub async fn current(&self, now: Timestamp) -> Result<AccessKeys, ClientError> {
        let freshness = Freshness::EndedSince(Instant::now());
        match self.cached(now, freshness) {
            Some(keys) => Ok(keys),
            None => self.look_up(now, freshness).await,
        }
    }

    /// Returns the access key with this id, if this program may use it: the current one, a recent
    /// one, one of any profile, or one that the machine's role has just been issued.
    pub async fn with_id(&self, id: &str, now: Timestamp) -> Option<AccessKeys> {
        let arrived = Instant::now();
        let is_it = |keys: &AccessKeys| keys.access_key_id == id;
        let remembered = || {
            self.0
                .cache
                .lock()
                .keys
                .iter()
                .find(|keys| is_it(keys))
                .cloned()
        };
        self.cached(now, Freshness::EndedSince(arrived));
        if let Some(keys) = remembered() {
            return Some(keys);
        }
        match Profiles::read(&self.0.environment) {
            Ok(profiles) => {
                if let Some(keys) = profiles.all_keys().find(is_it) {
                    return Some(keys);
                }
            }
            Err(error) => tracing::warn!(error = explain(&error), "cannot read the AWS profiles"),
        }
        let may_be_new = {
            let cache = self.0.cache.lock();
            cache.is_shared || cache.keys.is_empty()
        };
        if may_be_new && let Err(error) = self.look_up(now, Freshness::StartedSince(arrived)).await
        {
            tracing::debug!(%error, "an unknown access key cannot be looked up");
        }
        remembered()
    }

    /// Returns the newest key unless it has expired, and starts its renewal if that is due.
    fn cached(&self, now: Timestamp, freshness: Freshness) -> Option<AccessKeys> {
        let mut cache = self.0.cache.lock();
        let is_valid = |keys: &&AccessKeys| keys.expires_at.is_none_or(|end| end > now);
        let keys = cache.keys.front().filter(is_valid)?.clone();
        if now >= cache.renew_at {
            cache.renew_at = now.plus_millis(RENEW_PAUSE_MS);
            let shared = self.0.clone();
            tokio::spawn(async move {
                if let Err(error) = shared.look_up(now, freshness).await {
                    tracing::warn!(
                        error,
                        "cannot renew the AWS credentials; keeping the old ones"
                    );
                }
            });
        }
        Some(keys)
    }

    /// Runs in a task, so that a caller that gives up does not cancel a slow lookup.
    async fn look_up(
        &self,
        now: Timestamp,
        freshness: Freshness,
    ) -> Result<AccessKeys, ClientError> {
        let result = tokio::spawn(self.0.clone().look_up(now, freshness)).await;
        let result = result.unwrap_or_else(|error| Err(error.to_string()));
        result.map_err(ClientError::Credentials)
    }
}

impl Shared {
    async fn look_up(
        self: Arc<Self>,
        now: Timestamp,
        freshness: Freshness,
    ) -> Result<AccessKeys, String> {
        let mut last_lookup = self.last_lookup.lock().await;
        match (&*last_lookup, freshness) {
            (Some(last), Freshness::EndedSince(at)) if last.ended >= at => {
                return last.result.clone();
            }
            (Some(last), Freshness::StartedSince(at)) if last.started >= at => {
                return last.result.clone();
            }
            (Some(last), Freshness::StartedSince(_)) => {
                sleep_until(last.started + LOOKUP_PAUSE).await
            }
            _ => {}
        }
        let started = Instant::now();
        let result = match Box::pin(chain::find(&self.environment)).await {
            Ok(found) => Ok(self.remember(found, now)),
            Err(ClientError::Credentials(why)) => Err(why),
            Err(error) => Err(explain(&error)),
        };
        *last_lookup = Some(Lookup {
            started,
            ended: Instant::now(),
            result: result.clone(),
        });
        result
    }

    fn remember(&self, found: chain::Found, now: Timestamp) -> AccessKeys {
        let chain::Found { keys, is_shared } = found;
        let mut cache = self.cache.lock();
        let due_ms = match keys.expires_at {
            Some(end) => end.as_millis().saturating_sub(RENEW_BEFORE_MS),
            None => now.plus_millis(REREAD_MS).as_millis(),
        };
        cache.renew_at = Timestamp::from_millis(due_ms).max(now.plus_millis(RENEW_PAUSE_MS));
        cache.is_shared = is_shared;
        cache
            .keys
            .retain(|earlier| earlier.access_key_id != keys.access_key_id);
        cache.keys.push_front(keys.clone());
        cache.keys.truncate(MAX_KEYS);
        keys
    }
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
            let environment = AwsEnvironment::of([
                ("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap()),
                ("AWS_PROFILE", profile.unwrap_or_default()),
                ("AWS_ACCESS_KEY_ID", own.unwrap_or_default()),
                ("AWS_SECRET_ACCESS_KEY", own.unwrap_or_default()),
            ]);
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
            ("role", "from the profile `role`"),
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
        let environment =
            AwsEnvironment::of([("AWS_SHARED_CREDENTIALS_FILE", path.to_str().unwrap())]);
        let credentials = Credentials::new(environment);
        for (id, secret) in [("AKIA1", "one"), ("AKIA2", "two")] {
            let found = credentials.with_id(id, Timestamp::default()).await;
            assert_eq!(found.unwrap().secret.as_str(), secret);
        }
        let none = credentials.with_id("AKIA3", Timestamp::default()).await;
        assert!(none.is_none());
    }
}
