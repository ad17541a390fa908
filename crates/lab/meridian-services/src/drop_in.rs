//! `--drop-in`: placeholder credentials, and a reset of both the cluster and the emulator.

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Method, Request, request::Parts};
use kms_os::system::now;
use kms_sigv4_verify::delegated::{Rejection, SignatureClaim};
use kms_types::{AccountId, Region};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    time::Duration,
};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};

use crate::{
    Call, EmulatorUrl, Front,
    call::{Reply, reply},
    context::{Context, own_request},
    emulator::{Emulator, read_success},
    error::{Error, Result, ResultExt},
    full,
    headers::HeadersExt,
    placeholders::{KeyKind, credential_words, is_from_web_page, sign_again},
    protocol::{Credential, FORM_TYPE, new_uuid},
    services::lambda::role::FunctionToken,
    shared::{access_keys, adoption::Adoption},
    xml::Element,
};

/// The prefix of the records of issued access keys that have no mark. A reset keeps them.
pub(crate) const ISSUED: &str = "issued/";
const RESET_PATHS: [&str; 2] = ["/_ministack/reset", "/moto-api/reset"];
/// The IAM user that stands for placeholder credentials where the root cannot.
pub const ADMINISTRATOR: &str = "meridian";
/// Followed by the account, this is the administrator's unique id, which nodes take as its key.
pub const ADMINISTRATOR_ID: &str = "AIDAADMIN";
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);
const REPLICATION_WAIT: Duration = Duration::from_secs(2);

/// The other end of a client's socket.
#[derive(Clone, Copy)]
pub struct Peer {
    /// It is on this machine or trusted, and may send anonymous requests.
    pub is_near: bool,
    /// It may use placeholders and reset the cluster: on loopback, or with `--drop-in-remote`.
    pub is_trusted: bool,
}

#[derive(Default)]
pub(crate) struct DropIn {
    /// The cluster equals its snapshot. Most tests use no key, and their resets need no restart.
    is_unchanged: AtomicBool,
    administrators: Mutex<BTreeSet<AccountId>>,
    /// The Regions that have received the latest IAM change.
    pub(crate) current_regions: Mutex<BTreeSet<Region>>,
}

/// Asks an emulator for the account of unknown access keys. It also makes it load its KMS, while
/// the nodes still start.
pub fn default_account(url: &EmulatorUrl) -> BoxFuture<'_, Result<AccountId>> {
    Box::pin(async move {
        let request = Request::post("/")
            .header("content-type", FORM_TYPE)
            .header("host", "localhost");
        let request = request.body(Bytes::from("Action=GetCallerIdentity&Version=2011-06-15"));
        let mut request = request.map_err(Error::internal)?;
        sign_again(&mut request, ("test", "test", None), "us-east-1", "sts")?;
        let emulator = Emulator::new(url.clone());
        let response = read_success(emulator.send(request.map(full)).await?).await?;
        let listing = Request::post("/")
            .header("host", "localhost")
            .header("x-amz-target", "TrentService.ListKeys")
            .header("content-type", "application/x-amz-json-1.1");
        let mut listing = listing.body(Bytes::from("{}")).map_err(Error::internal)?;
        sign_again(&mut listing, ("test", "test", None), "us-east-1", "kms")?;
        emulator.send(listing.map(full)).await?;
        Element::parse(response.body())?
            .find_text("Account")
            .parse()
            .map_err(Error::internal)
    })
}

impl Front {
    /// Returns `true` under `--drop-in`.
    pub fn is_drop_in(&self) -> bool {
        self.settings.drop_in.is_some()
    }

    /// Returns whether the emulator responds now.
    pub fn reaches_emulator(&self) -> BoxFuture<'_, bool> {
        Box::pin(async {
            // This loads none of moto's services. Another emulator's 404 is a response too.
            let probe = async {
                self.emulator
                    .transmit(own_request(Request::get("/moto-api/config"), full(""))?)
                    .await
            };
            let response = timeout(HEALTH_TIMEOUT, probe).await;
            matches!(response, Ok(Ok(it)) if !it.status().is_server_error())
        })
    }

    /// Returns whether a request names an access key that has no mark, but is known to have been
    /// issued. It may have been deleted since.
    pub fn names_issued_key(&self, head: &Parts) -> bool {
        credential_words(head)
            .any(|word| !matches!(self.store.get::<bool>(&format!("{ISSUED}{word}")), Ok(None)))
    }

    /// Makes the next reset restore the cluster.
    pub fn note_change(&self) {
        self.drop_in.is_unchanged.store(false, SeqCst);
    }

    /// Creates the administrator in all `regions`, so that it outlasts the loss of any of them.
    pub fn prepare(self: Arc<Self>, regions: Vec<Region>) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            for (region, account) in regions
                .iter()
                .zip(self.settings.drop_in.into_iter().cycle())
            {
                Context::new(&self, "iam", region, account)
                    .as_administrator()
                    .await_identities()
                    .await?;
            }
            Ok(())
        })
    }

    /// Empties the emulator, after the cluster has returned to its snapshot.
    pub fn reset_emulator(self: Arc<Self>) -> BoxFuture<'static, Result<()>> {
        Box::pin(async move {
            // One emulator takes the other's path for that of a bucket.
            let [ministack, moto] = RESET_PATHS;
            let is_ministack = self.is_ministack().await?;
            let request = own_request(
                Request::post(if is_ministack { ministack } else { moto }),
                full(""),
            )?;
            read_success(self.emulator.send(request).await?).await?;
            self.forget_resources().await
        })
    }

    pub(crate) async fn is_ministack(&self) -> Result<bool> {
        let probe = own_request(Request::get("/_ministack/health"), full(""))?;
        Ok(self.emulator.transmit(probe).await?.status().is_success())
    }

    async fn forget_resources(&self) -> Result<()> {
        *self.adoption.lock().await = Adoption::of_empty_emulator();
        for (name, _) in self.store.list::<Value>("")? {
            if !name.starts_with(ISSUED) {
                self.store.remove(&name).await?;
            }
        }
        self.cache.clear();
        self.emulator.replay.lock().note_reset();
        self.drop_in.administrators.lock().await.clear();
        self.drop_in.is_unchanged.store(true, SeqCst);
        Ok(())
    }

    /// Returns the caller of a request whose credential is a placeholder.
    pub(crate) async fn placeholder_of(
        self: &Arc<Self>,
        head: &Parts,
        credential: Option<&Credential>,
        peer: Peer,
    ) -> Result<Option<Context>> {
        let account = head
            .headers
            .text("x-moto-account-id")
            .and_then(|it| it.parse().ok());
        match credential {
            Some(credential) => self.placeholder(credential, account, peer).await,
            None => Ok(None),
        }
    }

    pub(crate) async fn placeholder(
        self: &Arc<Self>,
        credential: &Credential,
        account: Option<AccountId>,
        peer: Peer,
    ) -> Result<Option<Context>> {
        let Credential { id, service, .. } = credential;
        let region = credential
            .region
            .parse()
            .unwrap_or(self.settings.default_region.clone());
        let Some(default) = self.settings.drop_in.filter(|_| peer.is_trusted) else {
            return Ok(None);
        };
        if let Some(function) = FunctionToken::of(id, credential.token.as_deref()) {
            return function.context(self, service, &region).await.map(Some);
        }
        let context = Context::new(self, service, &region, account.unwrap_or(default));
        let kind = KeyKind::of(id);
        if matches!(kind, KeyKind::Named | KeyKind::Issued)
            || self.is_issued(credential, &region).await?
        {
            return access_keys::holder(&context, id).await;
        }
        Ok(Some(match kind {
            KeyKind::Account(account) => context.in_account(account).as_root(),
            _ => context.as_administrator(),
        }))
    }

    async fn is_issued(
        &self,
        Credential { id, token, .. }: &Credential,
        region: &Region,
    ) -> Result<bool> {
        let record = format!("{ISSUED}{id}");
        let is_recorded = self.store.get(&record)? == Some(true);
        if is_recorded || KeyKind::of(id) != KeyKind::Unmarked {
            return Ok(is_recorded);
        }
        // It may have been issued past the front. A node then complains of the signature instead.
        let scope = format!("{id}//{}", self.present(region));
        let date = now().to_iso_basic();
        let claim = SignatureClaim::of_upload_form(|name| match name {
            "x-amz-credential" => Some(&scope),
            "x-amz-date" => Some(&date),
            "x-amz-security-token" => token.as_deref(),
            _ => None,
        });
        match self
            .verify(&claim.ok_or(Error::Rejected(Rejection::UnknownCredential))?)
            .await
        {
            Err(Error::Rejected(Rejection::UnknownCredential)) => Ok(false),
            Ok(_) | Err(Error::Rejected(_)) => self.store.put(&record, &true).await.map(|()| true),
            Err(error) => Err(error),
        }
    }
}

impl Context {
    fn as_administrator(&self) -> Self {
        self.as_caller(&format!("{ADMINISTRATOR_ID}{}", self.account))
    }

    /// Returns `true` also for an account's root.
    pub(crate) fn is_administrator(&self) -> bool {
        let id = self.caller.as_ref().map_or("", |it| &it.access_key_id);
        id.trim_start_matches(ADMINISTRATOR_ID) == self.account.to_string()
    }

    /// Returns when the Region knows the caller and all IAM changes, as an emulator does at once.
    pub(crate) async fn await_identities(&self) -> Result<()> {
        let waited = async {
            self.create_administrator().await?;
            self.await_replication().await
        };
        if !self.front.is_drop_in() {
            return Ok(());
        }
        match waited.await {
            // The Region may well serve without the identity home.
            Err(Error::RegionDown { .. }) => Ok(()),
            result => result,
        }
    }

    async fn create_administrator(&self) -> Result<()> {
        let id = self.caller.as_ref().map_or("", |it| &it.access_key_id);
        let Some(Ok(account)) = id.strip_prefix(ADMINISTRATOR_ID).map(str::parse) else {
            return Ok(());
        };
        let mut known = self.front.drop_in.administrators.lock().await;
        if !known.contains(&account) {
            let iam = self.in_account(account).for_service("iam");
            let user = json!({ "UserName": ADMINISTRATOR, "UniqueId": id });
            if iam
                .call_as_root("CreateUser", &user)
                .await
                .split_kms()?
                .is_ok()
            {
                let policy = "arn:aws:iam::aws:policy/AdministratorAccess";
                iam.change_iam(
                    "AttachUserPolicy",
                    json!({ "UserName": ADMINISTRATOR, "PolicyArn": policy }),
                )
                .await?;
            }
            known.insert(account);
        }
        Ok(())
    }

    /// IAM changes arrive in order, so this makes one more and waits for that.
    async fn await_replication(&self) -> Result<()> {
        if *self.front.present(&self.region) == self.front.settings.default_region {
            return Ok(());
        }
        let mut current = self.front.drop_in.current_regions.lock().await;
        if !current.insert(self.region.clone()) {
            return Ok(());
        }
        let iam = self.for_service("iam");
        let sts = self.for_service("sts");
        let id = format!("AIDA{}", new_uuid().replace('-', ""));
        iam.call_as_root("CreateUser", &json!({ "UserName": id, "UniqueId": id }))
            .await?;
        let deadline = Instant::now() + REPLICATION_WAIT;
        while Instant::now() < deadline
            && matches!(
                sts.call_as(&id, "GetCallerIdentity", &json!({})).await,
                Err(Error::Kms(_))
            )
        {
            sleep(Duration::from_millis(5)).await;
        }
        iam.call_as_root("DeleteUser", &json!({ "UserName": id }))
            .await
            .map(drop)
    }
}

/// Returns whether a request is for an emulator's reset route, under any host name.
pub fn is_reset(head: &Parts) -> bool {
    head.method == Method::POST && RESET_PATHS.contains(&head.uri.path())
}

pub(crate) async fn reset(call: &Call) -> Reply {
    let front = &call.context.front;
    if !front.is_drop_in() {
        front.cache.clear();
        return call.forward().await;
    }
    // A reset destroys keys, and any web page can send a POST to a loopback port.
    if !call.peer.is_trusted || is_from_web_page(&call.head.headers) {
        return Err(Error::api(
            403,
            "AccessDenied",
            "Only programs on loopback may reset the cluster.",
        ));
    }
    let mut head = call.head.clone();
    head.uri = head.uri.path().parse().map_err(Error::internal)?;
    let response = call.exchange_edited(head, String::new()).await?;
    if !front.drop_in.is_unchanged.load(SeqCst) {
        front.cluster.reset().await.map_err(Error::internal)?;
    }
    front.forget_resources().await?;
    if call.head.uri.query().is_none() {
        return Ok(response.map(full));
    }
    // MiniStack's `?init=1` runs scripts, whose work must not be reset again.
    *front.adoption.lock().await = Adoption::default();
    call.forward().await
}

/// Points the URLs in a response to the front. MiniStack puts its own port in them.
pub(crate) fn with_own_address(call: &Call, response: http::Response<Bytes>) -> Reply {
    let front = &call.context.front;
    let port = front
        .settings
        .url
        .local_port()
        .filter(|_| front.is_drop_in());
    let own = call
        .head
        .headers
        .text("host")
        .and_then(|host| host.rsplit(':').next()?.parse::<u16>().ok());
    let Some((port, own)) = port.zip(own) else {
        return Ok(response.map(full));
    };
    reply(response.map(|body| {
        String::from_utf8_lossy(&body)
            .replace(&format!("localhost:{port}/"), &format!("localhost:{own}/"))
    }))
}
