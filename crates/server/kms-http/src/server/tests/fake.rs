//! The service behind the tests, and a server around it.

use kms_client::KmsClient;
use kms_ops::{
    Error, Response, Secret, enable_key, generate_random,
    iam::{Action, IamError, Tree},
    list_keys,
};
use kms_os::slots::Slots;
use kms_pki::api_tls::ApiTls;
use kms_types::{Principal, Region, RequestId, Timestamp};
use std::sync::{
    Arc, Mutex,
    atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
};
use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};
use tokio::{net::TcpListener, sync::Notify, task::JoinHandle};
use zeroize::Zeroizing;

use crate::{
    Admission, Answer, ApiCall, AuditFailure, Authenticated, Authenticator, Credential,
    Credentials, IamAnswer, KmsService, QueryCall, QueryReply, Refused, Reply, ServerOptions,
    Throttled, TrustedProxies, serve,
    server::{
        ApiPort,
        budget::Budget,
        handler::{Calls, Client, Context},
    },
};

pub(super) const NOW: Timestamp = Timestamp::from_millis(1_770_106_449_000);
pub(super) const REGION: &str = "us-east-1";

/// Remembers calls and refusals; answers GenerateRandom, ListKeys and EnableKey, fails the rest.
#[derive(Default)]
pub(super) struct Fake {
    ids: AtomicU64,
    pub(super) calls: Mutex<Vec<Authenticated<ApiCall>>>,
    pub(super) refusals: Mutex<Vec<Refused>>,
    pub(super) audit_broken: AtomicBool,
    /// Calls of this operation are refused for their rate.
    pub(super) throttled: Mutex<Option<kms_types::Operation>>,
    /// Calls of this action are refused for their rate.
    pub(super) throttled_action: Mutex<Option<kms_ops::iam::Action>>,
    pub(super) no_leader: AtomicBool,
    pub(super) ready: AtomicBool,
    pub(super) jump_s: AtomicU64,
    /// When set, EnableKey waits for `go`.
    pub(super) hold: AtomicBool,
    pub(super) go: Notify,
}

impl KmsService for Fake {
    fn admit(self: Arc<Self>) -> Reply<'static, Result<Box<dyn Admission>, Error>> {
        Box::pin(async move {
            match self.no_leader.load(SeqCst) {
                true => Err(Error::Internal("no leader")),
                false => Ok(Box::new(Admitted {
                    fake: self,
                    credentials: credentials(),
                }) as Box<dyn Admission>),
            }
        })
    }

    fn request_id(&self) -> RequestId {
        let n = self.ids.fetch_add(1, SeqCst);
        RequestId::from_random(u128::from(n).to_be_bytes())
    }

    fn ready(&self) -> bool {
        self.ready.load(SeqCst)
    }

    fn unconfirmed_jump_s(&self) -> u64 {
        self.jump_s.load(SeqCst)
    }

    fn identity_epoch(&self) -> Option<u64> {
        None
    }

    fn metrics(&self) -> String {
        "fake_up 1\n".into()
    }

    fn throttle(
        &self,
        _: &Principal,
        operation: kms_types::Operation,
        _: &serde_json::Map<String, serde_json::Value>,
    ) -> Result<(), Throttled> {
        let full = *self.throttled.lock().unwrap() == Some(operation);
        if full { Err(Throttled) } else { Ok(()) }
    }

    fn throttle_query(&self, _: &Principal, action: kms_ops::iam::Action) -> Result<(), Throttled> {
        let full = *self.throttled_action.lock().unwrap() == Some(action);
        if full { Err(Throttled) } else { Ok(()) }
    }

    fn refused(&self, refused: Refused) -> Reply<'_, Result<(), AuditFailure>> {
        Box::pin(async move {
            self.refusals.lock().unwrap().push(refused);
            if self.audit_broken.load(SeqCst) {
                Err(AuditFailure)
            } else {
                Ok(())
            }
        })
    }
}

/// Every call is admitted in the same state.
struct Admitted {
    fake: Arc<Fake>,
    credentials: Vec<Credential>,
}

impl Admission for Admitted {
    fn now(&self) -> Timestamp {
        NOW
    }

    fn credentials(&self) -> &dyn Credentials {
        &self.credentials
    }

    fn identity_home(&self) -> Option<Region> {
        Some("eu-west-1".parse().unwrap())
    }

    fn query(
        self: Box<Self>,
        call: Authenticated<QueryCall>,
    ) -> Reply<'static, Result<QueryReply, AuditFailure>> {
        Box::pin(async move {
            let (_, call) = call.into_parts();
            let answer = match call.action {
                Action::GetCallerIdentity => {
                    let account = Tree::Text("000000000000".into());
                    Ok(Some(Tree::Struct(vec![("Account", account)])))
                }
                Action::GetUser => Err(IamError::NoSuchEntity(
                    "The user with name a cannot be found.".into(),
                )),
                _ => Ok(None),
            };
            let is_replicated = (call.action == Action::DeleteUser).then_some(false);
            Ok(QueryReply {
                answer,
                is_replicated,
            })
        })
    }

    fn web_identity(
        self: Box<Self>,
        call: QueryCall,
    ) -> Reply<'static, Result<IamAnswer, AuditFailure>> {
        let token = call.params.get("WebIdentityToken").unwrap_or_default();
        let token = Tree::Text(token.to_owned());
        Box::pin(async move { Ok(Ok(Some(Tree::Struct(vec![("Token", token)])))) })
    }

    fn call(
        self: Box<Self>,
        call: Box<Authenticated<ApiCall>>,
    ) -> Reply<'static, Result<Answer, AuditFailure>> {
        Box::pin(async move {
            let fake = &self.fake;
            fake.calls.lock().unwrap().push((*call).clone());
            let (_, call) = call.into_parts();
            if fake.audit_broken.load(SeqCst) {
                return Err(AuditFailure);
            }
            Ok(match call.request {
                kms_ops::Request::GenerateRandom(r) => {
                    let bytes = usize::try_from(r.number_of_bytes.unwrap_or(0)).unwrap();
                    Ok(generate_random::Response {
                        plaintext: Secret::Plaintext(Zeroizing::new(vec![7; bytes])),
                    }
                    .into())
                }
                kms_ops::Request::ListKeys(_) => Ok(list_keys::Response {
                    keys: Vec::new(),
                    truncated: false,
                    next_marker: None,
                }
                .into()),
                kms_ops::Request::EnableKey(_) => {
                    if fake.hold.load(SeqCst) {
                        fake.go.notified().await;
                    }
                    Ok(Response::EnableKey(enable_key::Response))
                }
                _ => Err(Error::Internal("the fake does not do this")),
            })
        })
    }
}

fn credentials() -> Vec<Credential> {
    let root = Principal::Root {
        account: "000000000000".parse().unwrap(),
    };
    vec![Credential::configured(
        "test".into(),
        Zeroizing::new("secret".into()),
        root,
    )]
}

pub(super) fn authenticator() -> Authenticator {
    Authenticator::new(REGION.parse().unwrap())
}

/// What a request is handled with, without a server.
pub(super) async fn handled_by(fake: &Arc<Fake>) -> (Context, Client) {
    let options = ServerOptions::default();
    let calls = Calls {
        auth: Arc::new(authenticator()),
        bodies: Budget::new(options.body_budget),
        body_timeout: options.body_timeout,
        proxies: TrustedProxies::default(),
    };
    let context = Context {
        service: fake.clone(),
        calls: Some(calls),
    };
    let address = Ipv4Addr::LOCALHOST.into();
    let client = Client {
        address,
        tls: None,
        slot: Arc::new(Slots::new(1).take(address).await),
    };
    (context, client)
}

/// A running server; its task ends with the value.
pub(super) struct Running {
    pub(super) fake: Arc<Fake>,
    pub(super) address: SocketAddr,
    pub(super) stop: Arc<Notify>,
    pub(super) task: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Short limits, so that tests of time-outs are short.
pub(super) fn quick() -> ServerOptions {
    ServerOptions {
        stranger_timeout: Duration::from_millis(300),
        body_timeout: Duration::from_millis(300),
        idle_timeout: Duration::from_millis(800),
        drain_timeout: Duration::from_secs(3),
        ..ServerOptions::default()
    }
}

pub(super) async fn start() -> Running {
    start_with(ServerOptions::default()).await
}

pub(super) async fn start_with(options: ServerOptions) -> Running {
    start_port(options, None).await
}

pub(super) async fn start_port(options: ServerOptions, tls: Option<Arc<ApiTls>>) -> Running {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let fake = Arc::new(Fake::default());
    let stop = Arc::new(Notify::new());
    fake.ready.store(true, SeqCst);
    let service = fake.clone();
    let stopped = stop.clone();
    let task = tokio::spawn(async move {
        let port = ApiPort {
            ready: tokio::sync::watch::channel(true).1,
            listener,
            tls,
            options,
            proxies: TrustedProxies::new(vec!["127.0.0.2".parse().unwrap()]),
        };
        let auth = Arc::new(authenticator());
        serve(port, service, auth, async move { stopped.notified().await }).await;
    });
    Running {
        fake,
        address,
        stop,
        task,
    }
}

impl Running {
    pub(super) fn client(&self) -> KmsClient {
        self.client_with(REGION, "secret", NOW)
    }

    pub(super) fn client_with(&self, region: &str, secret: &str, time: Timestamp) -> KmsClient {
        let endpoint = format!("http://{}", self.address);
        KmsClient::new(
            &endpoint,
            &region.parse().unwrap(),
            ("test", secret),
            Arc::new(move || time),
        )
    }

    pub(super) fn calls(&self) -> Vec<Authenticated<ApiCall>> {
        self.fake.calls.lock().unwrap().clone()
    }

    pub(super) fn refusals(&self) -> Vec<Refused> {
        self.fake.refusals.lock().unwrap().clone()
    }
}
