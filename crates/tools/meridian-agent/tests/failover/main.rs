//! Failover never overrides a remembered refusal, and otherwise serves what a fallback allows.
//!
//! `PROPTEST_RNG_SEED` repeats a run, and `PROPTEST_CASES` lengthens it.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test"
)]

mod judge;
mod kms;
mod steps;

use bytes::Bytes;
use kms_client::Response;
use kms_types::{Operation, Region};
use meridian_agent::{AliasArgs, Call, Regions, Transport};
use proptest::test_runner::{Config, TestRunner};
use serde_json::{Value, json};
use std::{cell::RefCell, collections::BTreeMap, io, time::Duration};
use tokio::{runtime, time::sleep};

use crate::{
    judge::{Expected, Judge},
    kms::{FALLBACK, HOME, Key, ModelRegion, REGIONS},
    steps::{Outage, Request, Scenario, Step},
};

/// The number of rules that [`Judge::expect`] names.
const RULES: usize = 13;
type RuleCounts = RefCell<BTreeMap<&'static str, usize>>;

#[test]
fn a_refusal_is_never_overridden_and_everything_else_is_served() {
    let counts = RuleCounts::default();
    let default = Config::default();
    let config = Config {
        cases: 2 * default.cases,
        failure_persistence: None,
        ..default
    };
    let result = TestRunner::new(config).run(&steps::scenario(), |scenario| {
        let mut builder = runtime::Builder::new_current_thread();
        builder
            .enable_time()
            .start_paused(true)
            .build()?
            .block_on(run(&scenario, &counts));
        Ok(())
    });
    result.unwrap();
    println!("{counts:?}");
    assert_eq!(counts.borrow().len(), RULES, "a rule was never exercised");
}

#[tokio::test(start_paused = true)]
async fn a_late_response_does_not_move_an_alias_back() {
    let agent = open(&AliasArgs {
        state_dir: None,
        pins: Vec::new(),
        trust_fallback_aliases: false,
    });
    let moved = Key {
        account: 1,
        number: 1,
    };
    let sign = async |number, home| {
        let mut network = Network::new();
        network.regions[HOME]
            .aliases
            .insert(1, Key { number, ..moved });
        network.outages[HOME] = home;
        network
            .call(&agent, Operation::Sign, json!({"KeyId": "alias/app"}))
            .await
    };
    sign(0, Outage::None).await;
    sign(0, Outage::Late).await;
    sign(1, Outage::None).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(sign(1, Outage::Down).await, Some((FALLBACK, vec![moved])));
}

#[tokio::test(start_paused = true)]
async fn the_denial_of_an_unknown_alias_blocks_the_key_that_it_names() {
    let agent = open(&AliasArgs {
        state_dir: None,
        pins: Vec::new(),
        trust_fallback_aliases: false,
    });
    let mut network = Network::new();
    let key = network.regions[HOME].aliases[&1];
    network.regions[HOME]
        .policies
        .insert(key, kms::Denied::Everything);
    for (name, outage) in [
        ("alias/app".to_owned(), Outage::None),
        (key.id(), Outage::Down),
    ] {
        network.outages[HOME] = outage;
        assert_eq!(
            network
                .call(&agent, Operation::Sign, json!({"KeyId": name}))
                .await,
            None
        );
    }
}

fn open(args: &AliasArgs) -> Regions {
    Regions::open(&REGIONS.map(|name| name.parse().unwrap()), args).unwrap()
}

async fn run(scenario: &Scenario, counts: &RuleCounts) {
    let directory = tempfile::tempdir().unwrap();
    let pin = |key: &Key| format!("alias/app={}", key.arn(HOME)).parse().unwrap();
    let args = AliasArgs {
        state_dir: scenario.has_directory.then(|| directory.path().to_owned()),
        pins: scenario.pin.iter().map(pin).collect(),
        trust_fallback_aliases: scenario.trusts_fallback,
    };
    let mut agent = open(&args);
    let mut judge = Judge::default();
    let mut network = Network::new();
    let mut generation = 0;
    for step in &scenario.steps {
        let access_key = |account: u8| format!("{account}-{generation}");
        match *step {
            Step::Send(index, outages) => {
                let request = &scenario.requests[index];
                (network.caller, network.outages) = (access_key(request.account()), outages);
                if let Some(rule) = check(&agent, &mut judge, &network, request, scenario).await {
                    *counts.borrow_mut().entry(rule).or_default() += 1;
                }
            }
            Step::SetState(at, key, state) => _ = network.regions[at].states.insert(key, state),
            Step::SetPolicy(at, key, policy) => {
                _ = network.regions[at].policies.insert(key, policy)
            }
            Step::MoveAlias(at, key) => network.move_alias(at, key),
            Step::MoveAliasThroughAgent(key) => {
                (network.caller, network.outages) = (access_key(key.account), [Outage::None; 2]);
                let operation = if key.is_in(HOME) {
                    Operation::UpdateAlias
                } else {
                    Operation::DeleteAlias
                };
                let body = json!({"AliasName": "alias/app", "TargetKeyId": key.arn(HOME)});
                if network.call(&agent, operation, body).await.is_some() {
                    network.move_alias(HOME, key);
                    judge.alias_changed(key, scenario);
                }
            }
            Step::DeleteAccessKey(account) => {
                network.regions[HOME]
                    .deleted_access_keys
                    .insert(access_key(account));
            }
            Step::RenewCredentials => generation += 1,
            Step::Restart => {
                agent.save().unwrap();
                agent = open(&args);
                judge.restart(scenario.has_directory);
            }
        }
    }
}

/// Sends a request, and returns the rule of failover that decided it.
async fn check(
    agent: &Regions,
    judge: &mut Judge,
    network: &Network,
    request: &Request,
    scenario: &Scenario,
) -> Option<&'static str> {
    let Network {
        caller,
        regions: [home, fallback],
        outages,
    } = network;
    let expected = judge.expect(caller, request, fallback, scenario);
    let served = network
        .call(agent, request.operation, request.body(HOME))
        .await;
    // Lets a late response arrive.
    sleep(Duration::from_secs(60)).await;
    if matches!(outages[HOME], Outage::None | Outage::Late) {
        judge.observe(caller, request, home, scenario);
    }
    if outages[HOME] == Outage::None {
        let decision = home.decide(caller, request.operation.name(), &request.body(HOME));
        assert_eq!(served, decision.ok().map(|keys| (HOME, keys)));
        return None;
    }
    match (expected, served.filter(|(region, _)| *region == FALLBACK)) {
        (Expected::Refused(rule), None) => Some(rule),
        (Expected::Served(rule, keys), Some((_, used))) if keys == used => Some(rule),
        (Expected::Served(..), None) if outages[FALLBACK] != Outage::None => None,
        (Expected::RefusedOr(keys), Some((_, used))) if keys == used => None,
        (Expected::RefusedOr(_), None) => None,
        (expected, served) => panic!("expected {expected:?}, got {served:?} for {request:?}"),
    }
}

#[derive(Clone)]
struct Network {
    caller: String,
    regions: [ModelRegion; 2],
    outages: [Outage; 2],
}

impl Network {
    fn new() -> Self {
        let region = |index| ModelRegion {
            index,
            aliases: [1, 2]
                .map(|account| (account, Key { account, number: 0 }))
                .into(),
            ..ModelRegion::default()
        };
        Self {
            caller: "1".to_owned(),
            regions: [HOME, FALLBACK].map(region),
            outages: [Outage::None; 2],
        }
    }

    fn move_alias(&mut self, region: usize, key: Key) {
        let aliases = &mut self.regions[region].aliases;
        aliases.insert(key.account, key);
        aliases.retain(|_, key| key.is_in(region));
    }

    /// Returns the Region that served the call, and the keys that it used.
    async fn call(
        &self,
        agent: &Regions,
        operation: Operation,
        body: Value,
    ) -> Option<(usize, Vec<Key>)> {
        let call = Call {
            operation: Some(operation),
            caller: self.caller.clone(),
            region: REGIONS[HOME].parse().unwrap(),
            body: body.to_string().into(),
        };
        let response = agent.answer(call, self.clone()).await.ok()?;
        let body: Value = serde_json::from_slice(&response.body).unwrap();
        let arns = [
            &body["SourceKeyId"],
            &body["KeyId"],
            &body["KeyMetadata"]["Arn"],
        ];
        let arns = arns.into_iter().filter_map(Value::as_str);
        let keys = arns
            .inspect(|arn| assert!(arn.contains(REGIONS[HOME])))
            .map(Key::parse);
        let region = usize::from(response.region != REGIONS[HOME]);
        response
            .status
            .is_success()
            .then(|| (region, keys.collect()))
    }
}

impl Transport for Network {
    async fn send(
        &self,
        region: &Region,
        operation: Option<Operation>,
        body: Bytes,
    ) -> io::Result<Response> {
        let index = usize::from(region.as_str() != REGIONS[HOME]);
        let request = serde_json::from_slice(&body)?;
        let mut reply =
            self.regions[index].respond(&self.caller, operation.unwrap().name(), &request);
        match self.outages[index] {
            Outage::None => {}
            Outage::Down => return Err(io::ErrorKind::ConnectionRefused.into()),
            Outage::Failing => reply = (500, json!({"__type": "KMSInternalException"})),
            Outage::Silent => std::future::pending().await,
            Outage::Late => sleep(Duration::from_secs(3)).await,
        }
        Ok(Response {
            region: region.to_string(),
            status: reply.0.try_into().unwrap(),
            headers: Default::default(),
            body: reply.1.to_string().into(),
        })
    }
}
