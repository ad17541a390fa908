//! The plugin never overrides a known refusal, and otherwise serves while a Region is up.
//!
//! `PROPTEST_RNG_SEED` repeats a run, and `PROPTEST_CASES` lengthens it.

use http_body_util::{BodyExt, Full};
use hyper::{
    body::{Bytes, Incoming},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use kms_client::AwsEnvironment;
use proptest::{collection::vec, prelude::*, sample::select};
use std::collections::BTreeSet;
use tokio::net::TcpListener;

use super::*;

const REGIONS: [&str; 2] = ["us-east-1", "eu-west-1"];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Condition {
    Enabled,
    Down,
    Disabled,
    /// Described as enabled.
    Stopped,
    Denies(&'static str),
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Call(&'static str),
    HealthCheck,
    Restart,
}

/// Both Regions, and what the first has refused, by the rules of docs/integrate/agent.md.
struct Model {
    conditions: [Condition; 2],
    /// For each refusal of the key's state, whether DescribeKey showed it.
    unusable: BTreeSet<bool>,
    denied: BTreeSet<String>,
}

impl Condition {
    fn allows(self, operation: &str) -> bool {
        match self {
            Self::Enabled => true,
            Self::Down | Self::Disabled => false,
            Self::Stopped => operation == "DescribeKey",
            Self::Denies(denied) => denied != operation,
        }
    }
}

impl Model {
    fn serves(&self, operation: &str) -> bool {
        let is_refused = !self.unusable.is_empty() || self.denied.contains(operation);
        match self.conditions {
            [Condition::Down, fallback] => !is_refused && fallback.allows(operation),
            [intended, _] => intended.allows(operation),
        }
    }

    fn respond(&mut self, operation: &str, arn: &str) -> (u16, Value) {
        let is_intended = arn.contains(REGIONS[0]);
        let condition = self.conditions[usize::from(!is_intended)];
        let describes = operation == "DescribeKey";
        let is_allowed = condition.allows(operation);
        let error = |code: &str| json!({"__type": code, "message": arn});
        match condition {
            Condition::Down => return (500, error("KMSInternalException")),
            Condition::Denies(_) if !is_allowed => {
                self.denied
                    .extend(is_intended.then(|| operation.to_owned()));
                return (400, error("AccessDeniedException"));
            }
            _ if !is_intended => {}
            _ if is_allowed => self
                .unusable
                .retain(|by_describe| describes && !by_describe),
            _ => _ = self.unusable.insert(describes),
        }
        if !is_allowed && !describes {
            return (400, error("DisabledException"));
        }
        self.denied
            .retain(|denied| !is_intended || denied != operation);
        let state = if is_allowed { "Enabled" } else { "Disabled" };
        let text = STANDARD.encode(PROBE);
        match describes {
            true => (
                200,
                json!({"KeyMetadata": {"KeyId": "mrk-1", "Arn": arn, "KeyState": state}}),
            ),
            false => (
                200,
                json!({"KeyId": arn, "Plaintext": text, "CiphertextBlob": text}),
            ),
        }
    }
}

async fn serve(listener: TcpListener, model: Arc<Mutex<Model>>) {
    while let Ok((stream, _)) = listener.accept().await {
        let model = model.clone();
        let service = service_fn(move |request: hyper::Request<Incoming>| {
            let model = model.clone();
            async move {
                let target = request.headers()["x-amz-target"].to_str().unwrap();
                let operation = target.replace("TrentService.", "");
                let body = request.collect().await.unwrap().to_bytes();
                let body: Value = serde_json::from_slice(&body).unwrap();
                let (status, body) = model
                    .lock()
                    .respond(&operation, body["KeyId"].as_str().unwrap());
                hyper::Response::builder()
                    .status(status)
                    .body(Full::<Bytes>::from(body.to_string()))
            }
        });
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn run(steps: Vec<(Step, [Condition; 2])>) {
    let fresh = || Model {
        conditions: [Condition::Enabled; 2],
        unusable: BTreeSet::new(),
        denied: BTreeSet::new(),
    };
    let model = Arc::new(Mutex::new(fresh()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoints = [(None, format!("http://{}", listener.local_addr().unwrap()))];
    tokio::spawn(serve(listener, model.clone()));
    let dir = tempfile::tempdir().unwrap();
    let start = || {
        let arns = REGIONS.map(|region| format!("arn:aws:kms:{region}:111122223333:key/mrk-1"));
        let environment =
            AwsEnvironment::of([("AWS_ACCESS_KEY_ID", "a"), ("AWS_SECRET_ACCESS_KEY", "b")]);
        let regions = Regions::open(&arns, &endpoints, &environment).unwrap();
        Plugin::new(
            regions,
            "cluster".into(),
            KeyIds::load(&dir.path().join("ids")).unwrap(),
        )
    };
    let mut plugin = start();
    for (step, conditions) in steps {
        model.lock().conditions = conditions;
        let serves = |operation| model.lock().serves(operation);
        let (expected, actual) = match step {
            Step::Call(it @ "Encrypt") => (serves(it), plugin.seal(PROBE).await.is_ok()),
            Step::Call(it @ "Decrypt") => (
                serves(it),
                plugin.open("mrk-1", PROBE, "cluster").await.is_ok(),
            ),
            Step::Call(it) => (serves(it), plugin.check_key().await.is_ok()),
            Step::HealthCheck => (
                OPERATIONS.iter().copied().all(serves),
                plugin.look().await.is_ok(),
            ),
            Step::Restart => {
                plugin = start();
                *model.lock() = fresh();
                continue;
            }
        };
        assert_eq!(actual, expected, "{step:?} with {conditions:?}");
    }
}

const OPERATIONS: &[&str] = &["Encrypt", "Decrypt", "DescribeKey"];

fn step() -> impl Strategy<Value = (Step, [Condition; 2])> {
    let condition = |down: u32| {
        prop_oneof![
            4 => Just(Condition::Enabled),
            down => Just(Condition::Down),
            2 => select(&[Condition::Disabled, Condition::Stopped]),
            1 => select(OPERATIONS).prop_map(Condition::Denies),
        ]
    };
    let step = prop_oneof![
        20 => select(OPERATIONS).prop_map(Step::Call),
        5 => Just(Step::HealthCheck),
        1 => Just(Step::Restart),
    ];
    (step, [condition(6), condition(1)])
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_refusal_is_never_overridden_and_everything_else_is_served(steps in vec(step(), 1..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(run(steps));
    }
}
