//! One key, in every Region that has it. The first Region is the intended one, and the others are
//! its fallbacks under the rules of [`Failover`].

use kms_client::{
    AwsEnvironment, CallError, Client, ClientError, Credentials, Failover, Scope, Unavailable,
    service::KMS,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{sync::Arc, time::Duration};

use crate::Error;

/// An API server waits three seconds, unless told otherwise.
const LIMIT: Duration = Duration::from_millis(2_500);

pub(crate) struct Regions {
    /// In the order in which they were named.
    places: Vec<Place>,
    failover: Arc<Failover>,
    key: String,
}

struct Place {
    arn: String,
    kms: Client,
}

impl Regions {
    pub(crate) fn open(
        arns: &[String],
        endpoints: &[(Option<String>, String)],
        environment: &AwsEnvironment,
    ) -> Result<Self, Error> {
        let credentials = Credentials::new(environment.clone());
        let mut places = Vec::with_capacity(arns.len());
        let mut shared: Option<(String, String)> = None;
        for arn in arns {
            let parsed = parse(arn).ok_or_else(|| match arn.contains("alias/") {
                true => Error::Alias(arn.clone()),
                false => Error::NotAKeyArn(arn.clone()),
            })?;
            let same = (parsed.account.to_owned(), parsed.key.to_owned());
            // Only multi-Region keys are the same key elsewhere.
            if shared
                .as_ref()
                .is_some_and(|first| *first != same || !parsed.key.starts_with("mrk-"))
            {
                return Err(Error::Key(arn.clone()));
            }
            shared = Some(same);
            let own = |of: Option<&str>| {
                let mut found = endpoints
                    .iter()
                    .filter(|(region, _)| region.as_deref() == of);
                found.next().map(|(_, url)| url.as_str())
            };
            let endpoint = own(Some(parsed.region)).or_else(|| own(None));
            let kms = Client::open(
                &KMS,
                parsed.region,
                endpoint,
                environment,
                credentials.clone(),
            )?;
            places.push(Place {
                arn: arn.clone(),
                kms,
            });
        }
        let (Some((_, key)), Some(intended)) = (shared, places.first()) else {
            return Err(Error::Key(String::new()));
        };
        Ok(Self {
            failover: Failover::new(intended.kms.region()),
            places,
            key,
        })
    }

    /// The id of the key, which is the same everywhere.
    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    /// Calls an operation on the key with the id `key`. `request` builds the body from its ARN.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        key: &str,
        request: impl Fn(&str) -> Value,
    ) -> Result<T, RequestError> {
        let body = |place: &Place| request(&with_key(&place.arn, key));
        let [intended, others @ ..] = self.places.as_slice() else {
            return Err(CallError::no_region(operation).into());
        };
        // The plugin is one caller, however often its credentials are renewed.
        let scope = Scope::new("", operation, &body(intended), &[Some(key.to_owned())]);
        let exchange = intended.kms.prepare(operation, &body(intended)).await?;
        let mut fallbacks = Vec::new();
        for place in others {
            let exchange = place.kms.prepare(operation, &body(place)).await?;
            fallbacks.push((place.kms.region(), exchange));
        }
        let response = self
            .failover
            .call(scope, LIMIT, exchange, fallbacks)
            .await?;
        let served = others
            .iter()
            .find(|place| place.kms.region() == response.region);
        Ok(served
            .unwrap_or(intended)
            .kms
            .decode(operation, &response)?)
    }
}

/// Why a request to KMS has no result.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Call(#[from] CallError),
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    #[error("KMS returned a {0} that is not base64")]
    Malformed(&'static str),
}

impl RequestError {
    pub(crate) fn is_retryable(&self) -> bool {
        match self {
            Self::Call(error) => error.is_retryable(),
            Self::Unavailable(_) => true,
            Self::Client(_) | Self::Malformed(_) => false,
        }
    }
}

struct Arn<'a> {
    region: &'a str,
    account: &'a str,
    key: &'a str,
}

fn parse(arn: &str) -> Option<Arn<'_>> {
    let mut fields = arn.split(':');
    let ("arn", _, "kms") = (fields.next()?, fields.next()?, fields.next()?) else {
        return None;
    };
    let region = fields.next()?;
    let account = fields.next()?;
    let key = fields.next()?.strip_prefix("key/")?;
    let is_whole = fields.next().is_none() && !key.is_empty() && !region.is_empty();
    is_whole.then_some(Arn {
        region,
        account,
        key,
    })
}

/// The same key's ARN with another id, for data that an earlier key has encrypted.
fn with_key(arn: &str, key: &str) -> String {
    let start = arn.rsplit_once('/').map_or(arn, |(start, _)| start);
    format!("{start}/{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_key_is_served() {
        let environment = AwsEnvironment::default();
        let endpoints = [(None, "http://127.0.0.1:1".to_owned())];
        let opened = |arns: &[&str]| {
            let arns: Vec<String> = arns.iter().map(|arn| (*arn).to_owned()).collect();
            Regions::open(&arns, &endpoints, &environment).map(|regions| regions.key().to_owned())
        };
        let us = "arn:aws:kms:us-east-1:111122223333:key/mrk-1";
        let eu = "arn:aws:kms:eu-west-1:111122223333:key/mrk-1";
        assert_eq!(opened(&[us, eu]).unwrap(), "mrk-1");
        assert!(matches!(opened(&[us, "alias/a"]), Err(Error::Alias(_))));
        let other = eu.replace("mrk-1", "mrk-2");
        assert!(matches!(opened(&[us, &other]), Err(Error::Key(_))));
        let single = "arn:aws:kms:us-east-1:111122223333:key/1";
        assert_eq!(opened(&[single]).unwrap(), "1");
        assert!(opened(&[single, &single.replace("us-east-1", "eu-west-1")]).is_err());
        assert_eq!(with_key(us, "mrk-9"), us.replace("mrk-1", "mrk-9"));
    }
}
