//! The drill's API clients, one per data Region. Counts every failed call and every repetition.

use kms_client::{CallFailure, Client, KeyMetadata, KmsClient};
use kms_types::Region;
use meridian_local::client::{client, is_transient};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{guard, interrupt, observer::Observer};

const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(800);

/// How a Region is called.
enum Caller {
    /// On this machine, with the credentials of every local cluster.
    Near(Box<KmsClient>),
    /// As applications do.
    Far(Arc<Client>),
}

impl Caller {
    async fn call(&self, operation: &'static str, body: Value) -> Result<Value, CallFailure> {
        match self {
            Self::Near(client) => client.call(operation, body).await,
            Self::Far(client) => {
                let called = client.call_once(operation, &body, CALL_TIMEOUT).await;
                called.map_err(CallFailure::from)
            }
        }
    }
}

/// Callers of every data Region.
#[derive(Clone)]
pub struct Callers {
    by_region: Arc<BTreeMap<Region, Caller>>,
    /// Who counts.
    pub observer: Arc<Observer>,
    /// False for those who ask again and again until something is so.
    counted: bool,
    /// Their account, if the keys that they create are closed to other clients.
    guarded_account: Option<String>,
}

impl Callers {
    /// Callers of `regions` through `endpoint`, which routes by the Region that a call is signed
    /// for.
    pub fn new(endpoint: &str, regions: &[Region], observer: Arc<Observer>) -> Self {
        let caller = |region: &Region| {
            let client = client(endpoint, region, CALL_TIMEOUT);
            (region.clone(), Caller::Near(Box::new(client)))
        };
        Self::with(regions.iter().map(caller).collect(), observer)
    }

    /// Callers of a deployment's Regions.
    pub fn of_site(clients: &BTreeMap<Region, Arc<Client>>, observer: Arc<Observer>) -> Self {
        let clients = clients.iter();
        let callers = clients.map(|(region, client)| (region.clone(), Caller::Far(client.clone())));
        Self::with(callers.collect(), observer)
    }

    fn with(by_region: BTreeMap<Region, Caller>, observer: Arc<Observer>) -> Self {
        Self {
            by_region: Arc::new(by_region),
            observer,
            counted: true,
            guarded_account: None,
        }
    }

    /// The same, whose keys in `account` are closed to other clients.
    pub fn guarded(self, account: String) -> Self {
        Self {
            guarded_account: Some(account),
            ..self
        }
    }

    /// The same, whose failures are expected and not counted.
    pub fn uncounted(&self) -> Self {
        Self {
            counted: false,
            ..self.clone()
        }
    }

    /// Calls once.
    pub async fn once(
        &self,
        region: &Region,
        operation: &'static str,
        mut body: Value,
    ) -> Result<Value, CallFailure> {
        let Some(client) = self.by_region.get(region) else {
            let message = format!("the drill has no client for `{region}`");
            return Err(CallFailure {
                status: 0,
                code: "InvalidRequest".into(),
                message,
            });
        };
        if let Some(account) = &self.guarded_account {
            guard::add(account, operation, &mut body);
        }
        // A signal between the request and its response would leave a key that nobody knows.
        let deferral = match operation {
            "CreateKey" | "ReplicateKey" => Some(interrupt::defer().await),
            _ => None,
        };
        let result = client.call(operation, body).await;
        if let (Some(_), Ok(response)) = (deferral, &result)
            && let Some(id) = text(response, "/KeyMetadata/KeyId")
        {
            self.observer.created_key(id);
        }
        if operation == "CreateKey"
            && result
                .as_ref()
                .is_err_and(|error| !(400..500).contains(&error.status))
        {
            self.observer.unconfirmed_key(region);
        }
        if let (Err(error), true) = (&result, self.counted) {
            self.observer
                .failed_call(region, &format!("{operation} {}", error.code));
        }
        result
    }

    /// Calls DescribeKey once.
    pub async fn describe_key(
        &self,
        region: &Region,
        key: &str,
    ) -> Result<KeyMetadata, CallFailure> {
        let response = self.once(region, "DescribeKey", json!({ "KeyId": key }));
        Ok(KeyMetadata::parse(&response.await?)?)
    }

    /// Calls until an answer that is not transient, for as long as `patience`.
    pub async fn persist(
        &self,
        region: &Region,
        operation: &'static str,
        body: Value,
        patience: Duration,
    ) -> Result<Value, CallFailure> {
        let until = Instant::now() + patience;
        let mut pause = PAUSE;
        loop {
            match self.once(region, operation, body.clone()).await {
                Err(error) if is_transient(&error) && Instant::now() < until => {
                    self.observer.count(|counts| counts.retries += 1);
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(LONGEST_PAUSE);
                }
                done => return done,
            }
        }
    }
}

/// A member of an answer, as text.
pub fn text<'a>(answer: &'a Value, pointer: &str) -> Option<&'a str> {
    answer.pointer(pointer).and_then(Value::as_str)
}
