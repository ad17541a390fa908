//! `meridian twin up`: the account as a local cluster, built by the calls that would build it at
//! AWS. What the cluster refuses is left out and said: one odd policy must not cost the whole twin.

mod cluster;
mod identities;
mod import;
mod keys;
mod stand_ins;

use futures::TryStreamExt;
use kms_client::{
    AwsEnvironment,
    service::{IAM, KMS, Service},
    sweep::visit,
};
use kms_failover::account::Account;
use kms_types::Region;
use meridian_local::{credentials::SECRET_ACCESS_KEY, layout::DataDir};
use serde::Serialize;
use serde_json::Value;
use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    time::{Duration, Instant},
};

use crate::{
    Error,
    aws::{Client, Question, or_refusal},
};

pub(crate) use cluster::Shape;

/// For what one Region has to learn from another.
const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

/// A twin that serves.
#[derive(Serialize)]
pub(crate) struct Built {
    pub(crate) endpoint: String,
    /// What each role and user calls with, by its ARN.
    pub(crate) access_key_ids: BTreeMap<String, String>,
    /// Where it is not as the account is.
    pub(crate) differences: BTreeSet<String>,
}

struct Builder<'a> {
    account: &'a Account,
    /// The Regions that have nodes; the first has the identities.
    regions: Vec<Region>,
    home: Region,
    built: RefCell<Built>,
}

pub(crate) async fn up(account: &Account, dir: &DataDir, shape: &Shape) -> Result<Built, Error> {
    let enabled = account
        .regions
        .iter()
        .filter(|(_, regional)| regional.is_usable());
    let mut regions: Vec<Region> = enabled.map(|(region, _)| region.clone()).collect();
    // As at AWS, identities are changed there.
    regions.sort_by_key(|region| region.as_str() != "us-east-1");
    let home = regions
        .first()
        .cloned()
        .ok_or_else(|| Error::NotStarted("no Region that was read is enabled".into()))?;
    let endpoint = cluster::start(account, &regions, dir, shape).await?;
    let built = Built {
        endpoint,
        access_key_ids: BTreeMap::new(),
        differences: account
            .regions
            .iter()
            .filter(|(_, regional)| regional.read_error.is_some())
            .map(|(region, _)| format!("{region} is omitted, because it could not be read"))
            .collect(),
    };
    let builder = Builder {
        account,
        regions,
        home,
        built: RefCell::new(built),
    };
    builder
        .build()
        .await
        .map_err(|error| Error::NotBuilt(Box::new(error)))?;
    Ok(builder.built.into_inner())
}

impl Builder<'_> {
    /// A policy or grant can name only who exists, in the Region where it is put.
    async fn build(&self) -> Result<(), Error> {
        self.identities().await?;
        self.stand_ins().await?;
        self.trust_policies().await?;
        self.identities_everywhere("meridian-twin-made").await?;
        self.keys().await?;
        self.delete_the_deleted().await?;
        self.identities_everywhere("meridian-twin-done").await
    }

    async fn kms(&self, region: &Region, action: &str, input: Value) -> Result<Value, Error> {
        self.call(&self.account.id.to_string(), (&KMS, region), action, input)
            .await
    }

    async fn iam(&self, account: &str, action: &str, input: Value) -> Result<Value, Error> {
        self.call(account, (&IAM, &self.home), action, input).await
    }

    /// As the root of `account`. Nothing of the user's environment gets in: these calls write, and
    /// must never reach AWS.
    async fn call(
        &self,
        account: &str,
        (service, region): (&'static Service, &Region),
        action: &str,
        input: Value,
    ) -> Result<Value, Error> {
        let client = Client::new(AwsEnvironment::of([
            ("AWS_ENDPOINT_URL", self.built.borrow().endpoint.as_str()),
            ("AWS_ACCESS_KEY_ID", account),
            ("AWS_SECRET_ACCESS_KEY", SECRET_ACCESS_KEY),
        ]));
        client
            .ask(
                &Question {
                    service,
                    region,
                    action,
                    input: &input,
                },
                async || {},
            )
            .await
    }

    /// Builds each item; a refusal becomes a difference.
    async fn each<T: Display>(
        &self,
        what: &str,
        items: Vec<T>,
        build: impl AsyncFn(&T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let builds = visit(what, &items, async |item| {
            self.or_difference(item, build(item).await)
        });
        builds.try_collect().await
    }

    fn or_difference<T>(&self, what: impl Display, done: Result<T, Error>) -> Result<(), Error> {
        if let Err(refusal) = or_refusal(done)? {
            self.differs(format!("{what}: {refusal}"));
        }
        Ok(())
    }

    fn differs(&self, how: String) {
        self.built.borrow_mut().differences.insert(how);
    }
}

/// Asks until the answer is yes.
async fn wait_for(what: impl Display, is_there: impl AsyncFn() -> bool) -> Result<(), Error> {
    let until = Instant::now() + PATIENCE;
    while !is_there().await {
        if Instant::now() > until {
            return Err(Error::Late(what.to_string()));
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(())
}
