//! One key, in every Region that has it. The first Region that answers is asked, and the others
//! only when it does not.

use kms_client::{AwsEnvironment, CallError, Credentials, Kms};
use meridian_local::system::now;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use crate::Error;

/// An API server waits three seconds, unless told otherwise: time for a second Region.
const LIMIT: Duration = Duration::from_millis(1_200);

pub(crate) struct Regions {
    /// In the order in which they were named.
    places: Vec<Place>,
    /// The one that answered last.
    last: AtomicUsize,
    key: String,
}

struct Place {
    arn: String,
    kms: Kms,
}

impl Regions {
    pub(crate) fn open(
        arns: &[String],
        endpoints: &[(Option<String>, String)],
        environment: &AwsEnvironment,
    ) -> Result<Self, Error> {
        let credentials = Arc::new(Credentials::new(environment.clone()));
        let mut places = Vec::with_capacity(arns.len());
        let mut shared: Option<(String, String)> = None;
        for arn in arns {
            let parsed = parse(arn).ok_or_else(|| Error::Key(arn.clone()))?;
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
            let kms = Kms::open(
                parsed.region,
                endpoint,
                environment,
                credentials.clone(),
                Arc::new(now),
            )?;
            places.push(Place {
                arn: arn.clone(),
                kms,
            });
        }
        let (_, key) = shared.ok_or_else(|| Error::Key(String::new()))?;
        Ok(Self {
            places,
            last: AtomicUsize::new(0),
            key,
        })
    }

    /// The id of the key, which is the same everywhere.
    pub(crate) fn key(&self) -> &str {
        &self.key
    }

    /// Begins with the Region that answered last.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        question: impl Fn(&str) -> Value,
    ) -> Result<T, CallError> {
        let first = self.last.load(Ordering::Relaxed);
        self.call_from(first, operation, question).await
    }

    /// Begins with the Region that was named first, which may be back.
    pub(crate) async fn call_from_the_first<T: DeserializeOwned>(
        &self,
        operation: &'static str,
        question: impl Fn(&str) -> Value,
    ) -> Result<T, CallError> {
        self.call_from(0, operation, question).await
    }

    async fn call_from<T: DeserializeOwned>(
        &self,
        first: usize,
        operation: &'static str,
        question: impl Fn(&str) -> Value,
    ) -> Result<T, CallError> {
        let mut refusal = None;
        let places = self.places.iter().enumerate().cycle().skip(first);
        for (number, place) in places.take(self.places.len()) {
            let question = question(&place.arn);
            match place.kms.call_once(operation, &question, LIMIT).await {
                Ok(answer) => {
                    if self.last.swap(number, Ordering::Relaxed) != number {
                        tracing::warn!(key = place.arn, "this Region answers from now on");
                    }
                    return Ok(answer);
                }
                Err(error) if error.passes() => refusal = Some(error),
                Err(error) => return Err(error),
            }
        }
        // There is at least one Region, and none has answered.
        Err(refusal.unwrap_or_else(|| CallError::nobody(operation)))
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
pub(crate) fn with_key(arn: &str, key: &str) -> String {
    let start = arn.rsplit_once('/').map_or(arn, |(start, _)| start);
    format!("{start}/{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_key_is_served() {
        let environment = AwsEnvironment::read(|_| None);
        let endpoints = [(None, "http://127.0.0.1:1".to_owned())];
        let opened = |arns: &[&str]| {
            let arns: Vec<String> = arns.iter().map(|arn| (*arn).to_owned()).collect();
            Regions::open(&arns, &endpoints, &environment).map(|regions| regions.key().to_owned())
        };
        let us = "arn:aws:kms:us-east-1:111122223333:key/mrk-1";
        let eu = "arn:aws:kms:eu-west-1:111122223333:key/mrk-1";
        assert_eq!(opened(&[us, eu]).unwrap(), "mrk-1");
        for wrong in ["alias/a", "arn:aws:kms:eu-west-1:111122223333:key/mrk-2"] {
            assert!(matches!(opened(&[us, wrong]), Err(Error::Key(_))));
        }
        let single = "arn:aws:kms:us-east-1:111122223333:key/1";
        assert_eq!(opened(&[single]).unwrap(), "1");
        assert!(opened(&[single, &single.replace("us-east-1", "eu-west-1")]).is_err());
        assert_eq!(with_key(us, "mrk-9"), us.replace("mrk-1", "mrk-9"));
    }
}
