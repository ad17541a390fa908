//! Tokens of OpenID Connect providers: which issuers this node believes, and by which keys
//! [OIDC:core] [RFC7519].
//!
//! The keys come from a file or a host that the configuration names. What a token says of its
//! issuer chooses among those, and never makes the node ask anybody.

mod es512;

use futures::future::join_all;
use http::{Method, Request, header};
use jsonwebtoken::{
    Algorithm, AlgorithmFamily, DecodingKey, Validation,
    dangerous::insecure_decode_claims,
    decode, decode_header,
    errors::ErrorKind,
    jwk::{Jwk, JwkSet},
};
use kms_client::{AwsEnvironment, Endpoint, read_text};
use kms_ops::iam::{IamError, TokenClaims};
use kms_raft::blocking;
use kms_types::{Timestamp, limits::SIGNATURE_WINDOW_MS};
use parking_lot::RwLock;
use serde::Deserialize;
use std::{collections::BTreeMap, io, path::PathBuf, sync::Arc, time::Duration};
use tokio::{
    sync::Notify,
    time::{sleep, timeout},
};

use crate::config::OidcIssuerEntry;
use crate::telemetry::task_alarms;

/// How often a file is looked at, as certificates are.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How often a host is asked. Providers publish a key long before they sign with it.
const ASK_EVERY: Duration = Duration::from_secs(900);
/// Between two questions to a host, whatever strangers send.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(30);
/// Longest token [STS:API].
const MOST_TOKEN_BYTES: usize = 20_000;

/// The issuers of the configuration, by their URLs without `https://`.
#[derive(Default)]
pub(crate) struct OidcIssuers(BTreeMap<String, Issuer>);

struct Issuer {
    url: String,
    source: KeySource,
    keys: RwLock<Arc<JwkSet>>,
    /// A token names a key that is not known: perhaps it is new.
    is_asked: Notify,
}

enum KeySource {
    File(PathBuf),
    Host { url: String, ca: Option<PathBuf> },
}

/// What is read of a token.
#[derive(Deserialize)]
struct Claims {
    iss: String,
    sub: String,
    aud: Audiences,
    /// The authorized party, which IAM uses as the audience if it is present.
    azp: Option<String>,
    /// Seconds since 1970, perhaps with a fraction.
    exp: f64,
    nbf: Option<f64>,
}

#[derive(Deserialize)]
#[serde(untagged)]
enum Audiences {
    One(String),
    Several(Vec<String>),
}

/// What is read to find the keys; nothing of it is believed.
#[derive(Deserialize)]
struct ClaimedIssuer {
    iss: String,
}

#[derive(Clone, Copy)]
enum TokenAlgorithm {
    /// One that `jsonwebtoken` implements.
    Library(Algorithm),
    Es512,
}

impl TokenAlgorithm {
    /// Returns the claims if `key` signed the token.
    fn verify(self, token: &str, key: &Jwk) -> jsonwebtoken::errors::Result<Claims> {
        let Self::Library(algorithm) = self else {
            es512::verify(token, key).ok_or(ErrorKind::InvalidSignature)?;
            return insecure_decode_claims(token);
        };
        let mut validation = Validation::new(algorithm);
        validation.required_spec_claims.clear();
        // Checked later, against the Region's time and the account's provider.
        validation.validate_exp = false;
        validation.validate_aud = false;
        Ok(decode(token, &DecodingKey::from_jwk(key)?, &validation)?.claims)
    }
}

impl OidcIssuers {
    pub(crate) fn new(entries: &[OidcIssuerEntry]) -> Self {
        let issuer = |entry: &OidcIssuerEntry| {
            let source = match (&entry.keys, &entry.keys_url) {
                (Some(file), _) => KeySource::File(file.clone()),
                (None, url) => KeySource::Host {
                    url: url.clone().unwrap_or_default(),
                    ca: entry.ca.clone(),
                },
            };
            let issuer = Issuer {
                url: entry.issuer.clone(),
                source,
                keys: RwLock::new(Arc::new(JwkSet { keys: Vec::new() })),
                is_asked: Notify::new(),
            };
            (without_scheme(&entry.issuer).to_owned(), issuer)
        };
        Self(entries.iter().map(issuer).collect())
    }

    /// Runs until it is dropped.
    pub(crate) async fn follow(self: Arc<Self>) {
        join_all(self.0.values().map(Issuer::follow)).await;
        // Without an issuer there is nothing to do, and nothing that should end the node.
        std::future::pending().await
    }

    /// What a token says, if one of the issuers signed it and it is valid at `now`.
    pub(crate) fn verify(&self, token: &str, now: Timestamp) -> Result<TokenClaims, IamError> {
        let invalid = |text: &str| IamError::InvalidIdentityToken(text.to_owned());
        let no_token = || {
            invalid(
                "The ID Token provided is not a valid JWT. (You may see this error if you sent an \
                 Access Token)",
            )
        };
        if token.len() > MOST_TOKEN_BYTES {
            return Err(no_token());
        }
        let claimed: ClaimedIssuer = insecure_decode_claims(token).map_err(|_| no_token())?;
        let issuer = self.0.get(without_scheme(&claimed.iss)).ok_or_else(|| {
            let shown: String = claimed.iss.chars().take(255).collect();
            IamError::InvalidIdentityToken(format!(
                "Couldn't retrieve verification key from your identity provider: {shown} is not an \
                 [[oidc_issuer]] of this deployment"
            ))
        })?;
        let (algorithm, kid) = match es512::Header::of(token) {
            Some(header) => (TokenAlgorithm::Es512, header.kid),
            None => {
                let header = decode_header(token).map_err(|_| no_token())?;
                (TokenAlgorithm::Library(header.alg), header.kid)
            }
        };
        let claims = issuer.claims(token, algorithm, kid.as_deref())?;
        let at = |seconds: f64| Timestamp::from_millis((seconds * 1000.0) as u64);
        let ends = at(claims.exp);
        if ends <= now {
            return Err(IamError::ExpiredIdentityToken(format!(
                "Token expired: current date/time {} must be before the expiration date/time {}",
                now.to_rfc3339(),
                ends.to_rfc3339()
            )));
        }
        // The issuer's clock may be ahead, by as much as a client's may.
        let begins = claims.nbf.map(at);
        if begins.is_some_and(|begins| begins.millis_since(now) > SIGNATURE_WINDOW_MS) {
            return Err(invalid("The token is not valid yet"));
        }
        Ok(TokenClaims {
            issuer: without_scheme(&claims.iss).to_owned(),
            subject: claims.sub,
            audiences: match (claims.azp.filter(|party| !party.is_empty()), claims.aud) {
                (Some(audience), _) | (None, Audiences::One(audience)) => vec![audience],
                (None, Audiences::Several(audiences)) => audiences,
            },
        })
    }
}

impl Issuer {
    fn claims(
        &self,
        token: &str,
        algorithm: TokenAlgorithm,
        kid: Option<&str>,
    ) -> Result<Claims, IamError> {
        let failed = |reason: &str| {
            IamError::InvalidIdentityToken(format!(
                "Couldn't verify the token of {}: {reason}",
                self.url
            ))
        };
        // A MAC under a public key would be anybody's signature.
        if let TokenAlgorithm::Library(algorithm) = algorithm
            && algorithm.family() == AlgorithmFamily::Hmac
        {
            return Err(failed("it is not signed with a private key"));
        }
        let keys = self.keys.read();
        let keys = keys.clone();
        let is_named = |key: &&Jwk| kid.is_none() || key.common.key_id.as_deref() == kid;
        let mut reason = "none of the issuer's keys has the name that it is signed with";
        for key in keys.keys.iter().filter(is_named) {
            match algorithm.verify(token, key) {
                Ok(claims) => return Ok(claims),
                Err(error) => {
                    reason = match error.kind() {
                        ErrorKind::Json(_) => "it lacks iss, sub, aud or exp",
                        _ => "its signature is not valid",
                    }
                }
            }
        }
        self.is_asked.notify_one();
        Err(failed(reason))
    }

    async fn follow(&self) {
        let mut told = None;
        loop {
            let read = self.read().await;
            task_alarms::observe(&format!("read the keys of {}", self.url), &read);
            let (pause, failure) = match read {
                Ok(keys) => {
                    let count = keys.keys.len();
                    let before = std::mem::replace(&mut *self.keys.write(), Arc::new(keys));
                    if before.keys.len() != count {
                        tracing::info!(issuer = %self.url, count,
                            "loaded the keys of an identity provider");
                    }
                    (ASK_EVERY, None)
                }
                Err(error) => (ASK_AGAIN_AFTER, Some(error.to_string())),
            };
            // Once for each reason: a file that is missing is missed every few seconds.
            if let Some(error) = failure.as_ref().filter(|_| failure != told) {
                tracing::warn!(
                    issuer = %self.url,
                    %error,
                    "the keys of an identity provider cannot be read"
                );
            }
            told = failure;
            match self.source {
                KeySource::File(_) => sleep(LOOK_EVERY).await,
                KeySource::Host { .. } => {
                    sleep(ASK_AGAIN_AFTER).await;
                    let _ = timeout(pause - ASK_AGAIN_AFTER, self.is_asked.notified()).await;
                }
            }
        }
    }

    async fn read(&self) -> io::Result<JwkSet> {
        let text = match &self.source {
            KeySource::File(path) => {
                let path = path.clone();
                blocking(move || kms_os::file::read_text_file(path))
                    .await
                    .map_err(io::Error::other)??
                    .to_string()
            }
            KeySource::Host { url, ca } => fetch(url, ca.as_ref()).await?,
        };
        serde_json::from_str(&text).map_err(io::Error::other)
    }
}

async fn fetch(url: &str, ca: Option<&PathBuf>) -> io::Result<String> {
    let authority = ca.map(|path| path.display().to_string());
    let environment = AwsEnvironment::of(authority.map(|path| ("AWS_CA_BUNDLE", path)));
    let endpoint = Endpoint::parse(url, &environment).map_err(io::Error::other)?;
    let request = Request::builder()
        .method(Method::GET)
        .uri(endpoint.path())
        .header(header::HOST, endpoint.authority())
        .header(header::ACCEPT, "application/json")
        .body(Default::default())
        .map_err(io::Error::other)?;
    let answer = endpoint.exchange(request).await?;
    let status = answer.status();
    match status.is_success() {
        true => read_text(answer).await,
        false => Err(io::Error::other(format!("`{url}` returned {status}"))),
    }
}

fn without_scheme(url: &str) -> &str {
    url.strip_prefix("https://").unwrap_or(url)
}

#[cfg(test)]
mod tests;
