//! `meridian twin read`: an account into its twin. What may not be read becomes a gap that the
//! report names; only the identities and one Region are indispensable.

mod identities;
mod keys;
mod organization;
mod surroundings;

use futures::future::try_join_all;
use kms_failover::{
    account::{Account, NOT_OFFERED, Regional},
    json::Lenient,
};
use kms_os::{error::explain, system::now};
use kms_types::{AccountId, Region};
use serde_json::Value;
use std::{cell::RefCell, collections::BTreeSet};

use crate::{Error, aws::reader::Reader};

/// One reading of one account.
struct Reading<'a> {
    aws: &'a Reader,
    account: AccountId,
    gaps: RefCell<BTreeSet<String>>,
}

pub(crate) async fn account(
    aws: &Reader,
    id: AccountId,
    regions: &[Region],
) -> Result<Account, Error> {
    let reading = Reading {
        aws,
        account: id,
        gaps: RefCell::default(),
    };
    let (regionals, (identities, managed_policies), organization) = futures::try_join!(
        try_join_all(regions.iter().map(|region| reading.region(region))),
        reading.identities(),
        reading.organization(),
    )?;
    if !regionals.iter().any(Regional::is_usable)
        && let Some(reason) = regionals
            .iter()
            .find_map(|regional| regional.read_error.clone())
    {
        return Err(Error::NoRegionRead(reason));
    }
    Ok(Account {
        id,
        read_at: now(),
        regions: regions.iter().cloned().zip(regionals).collect(),
        identities,
        managed_policies,
        organization,
        gaps: reading.gaps.take().into_iter().collect(),
    })
}

impl Reading<'_> {
    async fn region(&self, region: &Region) -> Result<Regional, Error> {
        match self.try_region(region).await {
            Err(error) if error.is_of_one_service() => {
                let reason = explain(&error).replace(char::is_control, " ");
                self.gap(format!("{region} could not be read ({reason})."));
                Ok(Regional {
                    read_error: Some(reason),
                    ..Regional::default()
                })
            }
            result => result,
        }
    }

    async fn try_region(&self, region: &Region) -> Result<Regional, Error> {
        let ids = match self.key_ids(region).await {
            // Credentials that work elsewhere are unknown in a Region that was not opted in to.
            Err(error) if error.code() == "UnrecognizedClientException" => {
                self.gap(format!(
                    "{region} does not recognize the credentials, so it is assumed to be \
                     disabled."
                ));
                return Ok(Regional {
                    is_disabled: true,
                    ..Regional::default()
                });
            }
            other => other?,
        };
        let mut regional = self.keys(region, &ids).await?;
        // At once, because each service that is down takes a full round of retries.
        let (endpoints, quotas, trails) = futures::join!(
            self.endpoints(region, &mut regional.unusable_endpoints),
            self.quotas(region),
            self.check_trails(region),
        );
        regional.endpoints = self.optional(&format!("VPC endpoints in {region}"), endpoints)?;
        let quotas = self.optional(&format!("Raised quotas in {region}"), quotas)?;
        regional.quotas = quotas.unwrap_or_default();
        self.optional(&format!("Trails in {region}"), trails)?;
        Ok(regional)
    }

    /// What a twin can do without.
    fn optional<T>(&self, what: &str, answer: Result<T, Error>) -> Result<Option<T>, Error> {
        let reason = match answer {
            Ok(value) => return Ok(Some(value)),
            Err(error) if !error.is_of_one_service() => return Err(error),
            Err(error) if error.is_unsupported() => NOT_OFFERED.to_owned(),
            Err(Error::Refused { code, .. }) => code,
            Err(error) => error.to_string(),
        };
        self.gap(format!("{what} could not be read ({reason})."));
        Ok(None)
    }

    fn gap(&self, sentence: String) {
        self.gaps.borrow_mut().insert(sentence);
    }
}

fn document(text: &str) -> Result<Value, Error> {
    serde_json::from_str(text)
        .map_err(|error| Error::Answer(format!("a policy is not valid JSON: {error}")))
}

/// A list of tags as a map; services differ in what they call its two members.
fn tags<T: FromIterator<(String, String)>>(list: &Value, key: &str, value: &str) -> T {
    list.items()
        .iter()
        .map(|tag| (tag.text(key).to_owned(), tag.text(value).to_owned()))
        .collect()
}
