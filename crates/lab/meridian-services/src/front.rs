//! The state that all services share, and their connection to the cluster.

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, request::Builder};
use kms_os::error::FileError;
use kms_sigv4::{PathForm, SigningContext, sign_request};
use kms_sigv4_verify::delegated::{self, SignatureClaim, Verification};
use kms_types::{AccountId, Region, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

use crate::{
    EmulatorUrl,
    cache::Cache,
    context::parse_region,
    drop_in::DropIn,
    emulator::Emulator,
    error::{Error, Result},
    json::JsonExt,
    key_access,
    services::{lambda::role::FunctionToken, s3::replication},
    shared::adoption::Adoption,
    store::Store,
};

const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);
const REPLICATION_RETRY_INTERVAL: Duration = Duration::from_millis(500);
const REPLICATION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Longer than an attempt that a silent Region has left waiting.
const REPLICATION_WAIT: Duration = CLUSTER_TIMEOUT.saturating_add(Duration::from_secs(10));
/// Further names are counted as `other`.
const MAX_COUNTERS: usize = 200;
const MAX_COUNTER_CHARS: usize = 160;

/// The way to the nodes of a local cluster.
pub trait Cluster: Send + Sync {
    /// Sends a signed request to a Region.
    fn send<'a>(
        &'a self,
        region: &'a Region,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, io::Result<Response<Bytes>>>;

    /// Like [`Self::send`], for the front's own work. The request meets no fault and is not listed.
    fn send_own<'a>(
        &'a self,
        region: &'a Region,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, io::Result<Response<Bytes>>>;

    /// Returns `false` if a request to the Region would have to add it first.
    fn has_region(&self, region: &Region) -> bool;

    /// Returns `true` while a drill takes all services of the Region away.
    fn has_outage(&self, _: &Region) -> bool {
        false
    }

    /// Returns the cluster to its snapshot.
    fn reset(&self) -> BoxFuture<'_, io::Result<()>>;
}

/// How a [`Front`] behaves.
pub struct FrontSettings {
    /// The emulator's address.
    pub url: EmulatorUrl,
    /// The secret of services, of accounts' roots and of the administrator.
    pub secret: &'static str,
    /// The Region of unsigned requests.
    pub default_region: Region,
    /// The account of placeholder credentials, under `--drop-in`.
    pub drop_in: Option<AccountId>,
    /// Whether a read that cannot be checked is refused.
    pub is_strict: bool,
    /// Whether Meridian has started the emulator, and so has pointed its functions at the front.
    pub is_own_emulator: bool,
    /// Whether the emulator has nothing to adopt at the start. Asking for its stacks would load
    /// all its services, which takes seconds.
    pub starts_empty: bool,
    /// Whether CreateKey may be changed to take the emulator's id. Its retries then differ.
    pub shares_key_ids: bool,
}

/// The proxy in front of one emulator.
pub struct Front {
    pub(crate) cluster: Box<dyn Cluster>,
    pub(crate) settings: FrontSettings,
    pub(crate) drop_in: DropIn,
    pub(crate) adoption: tokio::sync::Mutex<Adoption>,
    pub(crate) emulator: Emulator,
    pub(crate) store: Store,
    pub(crate) cache: Cache,
    /// Held while objects are replicated, which keeps them in order.
    pub(crate) replicating: tokio::sync::Mutex<()>,
    /// Shared by SQS senders until they have stored the data keys of their messages.
    pub(crate) sending_messages: tokio::sync::RwLock<()>,
    /// Whether any function has sent a request, which shows that they do not bypass the front.
    pub(crate) has_seen_function: AtomicBool,
    /// Held while a repository gets or loses its grants.
    pub(crate) granting_repositories: tokio::sync::Mutex<()>,
    /// Held while the record of a hosted zone is read and replaced.
    pub(crate) signing_zones: tokio::sync::Mutex<()>,
    report: Mutex<ServicesReport>,
}

/// Counters since the start of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServicesReport {
    /// The emulator's address.
    pub emulator: EmulatorUrl,
    /// Requests that were forwarded without checking any key, by `service:Operation`.
    pub unchecked: BTreeMap<String, u64>,
    /// Objects that S3 could not replicate, by destination bucket and reason.
    pub replication_failures: BTreeMap<String, u64>,
}

impl Front {
    /// Opens the records in `directory`.
    pub fn open(
        settings: FrontSettings,
        directory: &Path,
        cluster: Box<dyn Cluster>,
    ) -> Result<Arc<Self>, FileError> {
        let url = settings.url.clone();
        let adoption = match settings.starts_empty {
            true => Adoption::of_empty_emulator(),
            false => Adoption::default(),
        };
        Ok(Arc::new(Self {
            cluster,
            settings,
            drop_in: DropIn::default(),
            adoption: adoption.into(),
            emulator: Emulator::new(url.clone()),
            store: Store::open(directory)?,
            cache: Cache::default(),
            replicating: Default::default(),
            sending_messages: Default::default(),
            has_seen_function: Default::default(),
            granting_repositories: Default::default(),
            signing_zones: Default::default(),
            report: Mutex::new(ServicesReport {
                emulator: url,
                unchecked: BTreeMap::new(),
                replication_failures: BTreeMap::new(),
            }),
        }))
    }

    /// Retries pending S3 replication until the future is dropped.
    pub fn run_background(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                sleep(REPLICATION_RETRY_INTERVAL).await;
                replication::run_pending(self.clone()).await;
            }
        })
    }

    /// Waits until S3 has replicated the objects that it has now, or has given up on them.
    pub fn finish_replication(self: Arc<Self>) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let pending = || replication::pending(&self).map_err(|error| error.to_string());
            let wanted = pending()?;
            let left = || Ok::<_, String>(pending()?.intersection(&wanted).count());
            let mut progress = (wanted.len(), Instant::now());
            while let count @ 1.. = left()? {
                if count < progress.0 {
                    progress = (count, Instant::now());
                } else if progress.1.elapsed() > REPLICATION_WAIT {
                    return Err(format!(
                        "S3 has replicated none of its {count} pending objects for {REPLICATION_WAIT:?}"
                    ));
                }
                sleep(REPLICATION_POLL_INTERVAL).await;
            }
            Ok(())
        })
    }

    /// Lets RDS and DynamoDB notice that a KMS request has changed one of their keys. Their delays
    /// then count from this moment, even if the clock is advanced next.
    pub fn observe_kms_request<'a>(
        self: &'a Arc<Self>,
        region: &'a Region,
        operation: &'a str,
        body: &'a [u8],
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            if let Err(error) = key_access::observe_kms_request(self, region, operation, body).await
            {
                tracing::warn!(%error, "cannot check the keys of tables and databases");
            }
        })
    }

    /// Lets RDS and DynamoDB notice changes that no KMS request has made, such as a stop.
    pub fn check_keys(
        self: Arc<Self>,
        regions: Vec<Region>,
    ) -> BoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            for region in &regions {
                let probed = key_access::probe_resources(&self, region, "").await;
                probed.map_err(|error| error.to_string())?;
            }
            Ok(())
        })
    }

    /// Makes every service call KMS again on its next request.
    pub fn clear_caches(&self) {
        self.cache.clear();
    }

    /// Returns the counters.
    pub fn report(&self) -> ServicesReport {
        self.report.lock().clone()
    }

    pub(crate) fn count_unchecked(&self, name: &str) {
        increment(&mut self.report.lock().unchecked, name);
    }

    /// Counts a read whose key cannot be checked, or refuses it in strict mode.
    pub(crate) fn unchecked_read(&self, name: &str) -> Result<()> {
        if self.settings.is_strict {
            let message = format!(
                "Meridian cannot check the KMS key of {name}, and --strict refuses such reads."
            );
            return Err(Error::api(403, "MeridianUncheckedRead", message));
        }
        self.count_unchecked(name);
        Ok(())
    }

    /// Returns `region` if the cluster has it, and otherwise the default one.
    pub(crate) fn present<'a>(&'a self, region: &'a Region) -> &'a Region {
        match self.cluster.has_region(region) {
            true => region,
            false => &self.settings.default_region,
        }
    }

    pub(crate) fn count_replication_failure(&self, name: &str) {
        increment(&mut self.report.lock().replication_failures, name);
    }

    /// Returns the signer's account and the Region's time.
    pub(crate) async fn verify(&self, claim: &SignatureClaim) -> Result<(AccountId, Timestamp)> {
        self.verify_in(&parse_region(&claim.region)?, claim).await
    }

    pub(crate) async fn verify_in(
        &self,
        region: &Region,
        claim: &SignatureClaim,
    ) -> Result<(AccountId, Timestamp)> {
        // A function signs with its account's key, which has no token.
        let mut claim = claim.clone();
        claim
            .session_token
            .take_if(|it| FunctionToken::of(&claim.access_key_id, Some(it)).is_some());
        let Verification { signer, time } = self.query_region(region, Some(&claim)).await?;
        let signer =
            signer.ok_or_else(|| Error::Internal("the node ignored the signature".into()))?;
        Ok((signer.map_err(Error::Rejected)?, time))
    }

    pub(crate) async fn time(&self, region: &Region) -> Result<Timestamp> {
        // Suites name many Regions, and need a key in few of them.
        let region = self
            .settings
            .drop_in
            .map_or(region, |_| self.present(region));
        Ok(self.query_region(region, None).await?.time)
    }

    pub(crate) async fn query_region(
        &self,
        region: &Region,
        claim: Option<&SignatureClaim>,
    ) -> Result<Verification> {
        let request = Request::post(delegated::PATH);
        let response = self
            .call_cluster(
                region,
                "kms",
                "iam.amazonaws.com",
                request,
                json!(claim).to_string(),
            )
            .await?;
        match response.status().is_success() {
            true => serde_json::from_slice(response.body()).map_err(Error::internal),
            false => Err(Error::client("InvalidRequest", error_message(&response))),
        }
    }

    /// Calls `api` as the service principal `signer`.
    pub(crate) async fn call_cluster(
        &self,
        region: &Region,
        api: &str,
        signer: &str,
        request: Builder,
        body: String,
    ) -> Result<Response<Bytes>> {
        let request = self.signed(region, api, signer, request, body)?;
        served(region, self.cluster.send(region, request)).await
    }

    pub(crate) fn signed(
        &self,
        region: &Region,
        api: &str,
        signer: &str,
        request: Builder,
        body: String,
    ) -> Result<Request<Bytes>> {
        // AWS's services always use TLS, so `aws:SecureTransport` must be true.
        let request = request
            .header("host", "localhost")
            .header("user-agent", signer)
            .header("x-forwarded-proto", "https");
        let mut request = request.body(body.into()).map_err(Error::internal)?;
        let scope = SigningContext {
            region: region.to_string(),
            service: api.to_owned(),
            time: kms_os::system::now(),
            path_form: PathForm::Normalized,
        };
        sign_request(&mut request, signer, self.settings.secret, &scope)
            .map_err(Error::internal)?;
        Ok(request)
    }
}

/// Takes silence or a server error to mean that the Region is down.
pub(crate) async fn served(
    region: &Region,
    sent: BoxFuture<'_, io::Result<Response<Bytes>>>,
) -> Result<Response<Bytes>> {
    let reason = match timeout(CLUSTER_TIMEOUT, sent).await {
        Ok(Ok(response)) if !response.status().is_server_error() => return Ok(response),
        Ok(Ok(response)) => error_message(&response),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "KMS does not respond".to_owned(),
    };
    Err(Error::RegionDown {
        region: region.clone(),
        reason,
    })
}

/// Returns whether a request to the [`Cluster`] is made for a client that is not yet authenticated.
pub fn is_signature_check(request: &Request<Bytes>) -> bool {
    request.uri().path() == delegated::PATH && request.body() != "null"
}

pub(crate) fn error_message(response: &Response<Bytes>) -> String {
    let error: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    let message = error.non_empty("message").or(error.non_empty("Message"));
    message.map_or_else(|| response.status().to_string(), str::to_owned)
}

fn increment(counters: &mut BTreeMap<String, u64>, name: &str) {
    let name: String = name.escape_debug().take(MAX_COUNTER_CHARS).collect();
    let has_room = counters.len() < MAX_COUNTERS || counters.contains_key(&name);
    *counters
        .entry(if has_room { name } else { "other".into() })
        .or_default() += 1;
}
