//! The requests of one run, and what they would cost at AWS's list prices.

use kms_types::KeyArn;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

use crate::{keys::Key, trace::Call};

/// From so many equal requests on, caching is worth mentioning.
const MANY_CALLS: usize = 20;
/// For each key and each replica.
const KEY_USD_PER_MONTH: f64 = 1.0;

#[derive(Debug, Default, Serialize)]
pub(crate) struct Cost {
    /// The number of requests in one run, by operation.
    pub(crate) calls: BTreeMap<String, usize>,
    pub(crate) usd_per_million_runs: f64,
    /// The keys that the program used or created, with their replicas.
    pub(crate) keys: usize,
    pub(crate) keys_usd_per_month: f64,
    pub(crate) advice: Vec<String>,
}

impl Cost {
    pub(crate) fn of(calls: &[Call], keys: &[Key]) -> Self {
        let mut cost = Self::default();
        let mut cents_per_10k_runs = 0;
        for call in calls {
            *cost.calls.entry(call.operation.clone()).or_default() += 1;
            let key = keys.iter().find(|key| Some(&key.arn) == call.key.as_ref());
            let spec = key.and_then(|key| key.metadata.key_spec.as_deref());
            cents_per_10k_runs += cents_per_10k(call, spec.unwrap_or("SYMMETRIC_DEFAULT"));
        }
        // A hundred times the runs, and a hundred cents to the dollar.
        cost.usd_per_million_runs = cents_per_10k_runs as f64;
        let copies = keys.iter().flat_map(Key::copies);
        let mut all: Vec<_> = copies
            .chain(billed_keys(calls).into_iter().cloned())
            .collect();
        all.sort();
        all.dedup();
        cost.keys = all.len();
        cost.keys_usd_per_month = all.len() as f64 * KEY_USD_PER_MONTH;
        let many = cost.calls.iter().filter(|(_, count)| **count >= MANY_CALLS);
        let advice = many.map(|(operation, count)| {
            format!(
                "{operation} is called {count} times in one run. Unless that is \
                 deliberate, cache or reuse its result."
            )
        });
        cost.advice = advice.collect();
        if calls
            .iter()
            .any(|call| call.operation == "CreateKey" && call.took_effect)
        {
            cost.advice.push(
                "Each key that a run creates is billed until its deletion is scheduled.".into(),
            );
        }
        cost
    }
}

/// Returns the keys that a program has used or created, and not only looked at.
pub(crate) fn billed_keys(calls: &[Call]) -> BTreeSet<&KeyArn> {
    let needs_key = |call: &&Call| {
        call.uses_key() || matches!(call.operation.as_str(), "CreateKey" | "GetPublicKey")
    };
    calls
        .iter()
        .filter(needs_key)
        .filter_map(|call| call.key.as_ref())
        .collect()
}

fn cents_per_10k(call: &Call, key_spec: &str) -> u64 {
    let is_asymmetric = ["RSA", "ECC", "SM2", "ML_"]
        .iter()
        .any(|start| key_spec.starts_with(start));
    match call.key_pair_spec.as_deref() {
        Some(spec) if spec.starts_with("RSA") => 1_200,
        Some(_) => 10,
        None if call.uses_key() && is_asymmetric && key_spec != "RSA_2048" => 15,
        None => 3,
    }
}
