//! KMS clients for all Regions of a key.

use clap::Args;
use kms_client::{
    AwsEnvironment, CallError, Client, Credentials, read_endpoint,
    retry::{PAUSES, with_retries},
    service::KMS,
    sweep::ThrottleQueue,
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::{cell::RefCell, collections::BTreeMap, convert::Infallible, rc::Rc, time::Duration};

use crate::Error;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_PAGES: usize = 100_000;

#[derive(Debug, Args)]
pub(crate) struct ApiArgs {
    /// The KMS endpoint of one Region, or of all; may be repeated [default: from the AWS
    /// configuration].
    #[arg(long, value_name = "[REGION=]URL", value_parser = read_endpoint)]
    pub(crate) endpoint: Vec<(Option<String>, String)>,
    /// Use this profile of the AWS configuration.
    #[arg(long, value_name = "NAME")]
    pub(crate) profile: Option<String>,
}

/// The KMS endpoint of each data Region of a deployment, or why it has none.
pub type RegionEndpoints = BTreeMap<String, Result<String, String>>;

/// Where requests go unless `--endpoint` says otherwise.
pub struct ApiTarget {
    /// Supplies the credentials and, without `serving`, the endpoints.
    pub environment: AwsEnvironment,
    /// The endpoints of a named deployment, by Region. No request goes anywhere else.
    pub serving: Option<RegionEndpoints>,
    /// A variable that selects a deployment for other commands. Its user does not mean AWS.
    pub ignored_variable: Option<&'static str>,
}

impl From<AwsEnvironment> for ApiTarget {
    fn from(environment: AwsEnvironment) -> Self {
        Self {
            environment,
            serving: None,
            ignored_variable: None,
        }
    }
}

pub(crate) fn parse_region(text: &str) -> Result<String, Infallible> {
    Ok(text.to_lowercase())
}

pub(crate) struct KmsApi {
    environment: AwsEnvironment,
    credentials: Credentials,
    endpoints: BTreeMap<Option<String>, String>,
    serving: Option<RegionEndpoints>,
    ignored_variable: Option<&'static str>,
    clients: RefCell<BTreeMap<String, Client>>,
    queues: RefCell<BTreeMap<String, Rc<ThrottleQueue>>>,
}

impl KmsApi {
    pub(crate) fn new(args: &ApiArgs, target: ApiTarget) -> Self {
        let environment = match &args.profile {
            Some(profile) => target.environment.with_profile(profile),
            None => target.environment,
        };
        let endpoints = args.endpoint.iter();
        Self {
            credentials: Credentials::new(environment.clone()),
            environment,
            endpoints: endpoints
                .map(|(region, url)| (region.as_deref().map(str::to_lowercase), url.clone()))
                .collect(),
            serving: target.serving,
            ignored_variable: target.ignored_variable,
            clients: RefCell::default(),
            queues: RefCell::default(),
        }
    }

    pub(crate) fn region_or_default(&self, region: Option<&str>) -> Result<String, Error> {
        if let Some(region) = region {
            return Ok(region.to_owned());
        }
        let configured = self.environment.region()?;
        let default = match &self.serving {
            // The user's default Region may be down, or not one of the named deployment.
            Some(serving) => configured
                .filter(|it| serving.get(it).is_some_and(Result::is_ok))
                .or_else(|| {
                    let first = serving.iter().min_by_key(|(_, url)| url.is_err());
                    first.map(|(region, _)| region.clone())
                }),
            None => configured,
        };
        default.ok_or(Error::NoRegion)
    }

    pub(crate) fn regions_with_endpoint(&self) -> impl Iterator<Item = &String> {
        let serving = self.serving.iter().flat_map(BTreeMap::keys);
        self.endpoints.keys().flatten().chain(serving)
    }

    pub(crate) async fn read<T: DeserializeOwned>(
        &self,
        region: &str,
        operation: &str,
        input: &Value,
    ) -> Result<T, Error> {
        let client = self.client(region)?;
        let attempt = || client.call_once(operation, input, REQUEST_TIMEOUT);
        let queue = self
            .queues
            .borrow_mut()
            .entry(region.to_owned())
            .or_default()
            .clone();
        Ok(queue.retry(attempt).await?)
    }

    /// Returns the elements of the array `member` from all pages.
    pub(crate) async fn list<T: DeserializeOwned>(
        &self,
        region: &str,
        operation: &'static str,
        key: Option<&str>,
        member: &str,
    ) -> Result<Vec<T>, Error> {
        let mut input = Map::from_iter(key.map(|key| ("KeyId".to_owned(), key.into())));
        let mut items = Vec::new();
        for _ in 0..MAX_PAGES {
            let mut page: Map<_, _> = self.read(region, operation, &input.clone().into()).await?;
            items.extend(serde_json::from_value::<Vec<T>>(
                page.remove(member).unwrap_or_default(),
            )?);
            match page.remove("NextMarker").filter(Value::is_string) {
                Some(marker) => input.insert("Marker".to_owned(), marker),
                None => return Ok(items),
            };
        }
        Err(Error::TooManyPages(operation))
    }

    /// Retries only after throttling. After a timeout, a second CreateGrant could add a duplicate.
    pub(crate) async fn write(
        &self,
        region: &str,
        operation: &str,
        input: &Value,
    ) -> Result<(), Error> {
        let client = self.client(region)?;
        let attempt = || client.call_once::<Value>(operation, input, REQUEST_TIMEOUT);
        with_retries(&PAUSES, CallError::is_throttled, attempt).await?;
        Ok(())
    }

    pub(crate) fn endpoint(&self, region: &str) -> Result<String, Error> {
        if let Some(serving) = &self.serving {
            let url = serving.get(region).cloned();
            let url = url.unwrap_or_else(|| Err("it is no data Region of this deployment".into()));
            return url.map_err(|reason| Error::NoEndpoint {
                region: region.to_owned(),
                reason,
            });
        }
        let named = self.endpoints.get(&Some(region.to_owned()));
        match (named.or(self.endpoints.get(&None)), self.ignored_variable) {
            (Some(url), _) => Ok(url.clone()),
            (None, Some(name)) if self.environment.configured_endpoints(&KMS)?.is_empty() => {
                Err(Error::NoEndpoint {
                    region: region.to_owned(),
                    reason: format!(
                        "{name} is set, but this command would call AWS. Pass --operator or \
                         --data-dir, or unset it"
                    ),
                })
            }
            (None, _) => Ok(self.environment.endpoint(&KMS, region)?),
        }
    }

    fn client(&self, region: &str) -> Result<Client, Error> {
        let mut clients = self.clients.borrow_mut();
        if let Some(client) = clients.get(region) {
            return Ok(client.clone());
        }
        let endpoint = self.endpoint(region)?;
        let credentials = self.credentials.clone();
        let client = Client::open(
            &KMS,
            region,
            Some(&endpoint),
            &self.environment,
            credentials,
        )?;
        let client = client.with_user_agent("meridian-key");
        Ok(clients.entry(region.to_owned()).or_insert(client).clone())
    }
}
