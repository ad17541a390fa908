//! Request-rate quotas [KMS:requests-per-second]: token buckets per account and request class. A
//! call that finds its bucket empty gets ThrottlingException.
//!
//! Each node counts for itself, so that a Region of three nodes lets through up to three times a
//! quota when calls are spread. Nothing is replicated: a bucket is full again after a second, and
//! after a restart.

mod bucket;
mod class;

use kms_ops::iam::Action;
use kms_state::State;
use kms_types::{AccountId, Operation};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, HashMap};
use tokio::time::Instant;

pub(crate) use bucket::Bucket;
pub(crate) use class::Class;

/// The rates of one node.
pub(crate) struct Rates {
    /// Calls per second by class; `None` lets everything through.
    limits: Option<BTreeMap<String, f64>>,
    buckets: Mutex<HashMap<(Owner, Class), Bucket>>,
}

/// Whose calls count together.
#[derive(PartialEq, Eq, Hash)]
enum Owner {
    Account(AccountId),
    KeyStore(String),
}

/// How rates are limited, from the configuration.
#[derive(Debug, Clone, Default, PartialEq, serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RequestRates {
    /// Whether request rates are limited.
    #[serde(default)]
    pub mode: RateMode,
    /// Requests per second for each account on one node, by class. Overrides AWS's defaults.
    #[serde(default)]
    pub per_second: BTreeMap<String, f64>,
}

/// Whether requests are counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RateMode {
    /// Nothing is refused for its rate.
    #[default]
    Off,
    /// AWS's default quotas, unless `per_second` says otherwise.
    Aws,
}

impl RequestRates {
    /// The first entry that names no class, or is no rate.
    pub(crate) fn wrong_entry(&self) -> Option<&str> {
        let wrong = |(name, rate): &(&String, &f64)| {
            !Class::exists(name) || !rate.is_finite() || **rate < 0.0
        };
        self.per_second
            .iter()
            .find(wrong)
            .map(|(name, _)| name.as_str())
    }
}

impl Rates {
    /// From the configuration.
    pub(crate) fn new(config: &RequestRates) -> Self {
        let limits = match config.mode {
            RateMode::Off => None,
            RateMode::Aws => Some(config.per_second.clone()),
        };
        Self {
            limits,
            buckets: Mutex::default(),
        }
    }

    /// Takes the share of one call of IAM or STS; false when the account has used up its class.
    pub(crate) fn admit_query(&self, account: AccountId, action: Action) -> bool {
        let Some(limits) = &self.limits else {
            return true;
        };
        self.take(limits, Owner::Account(account), Class::of_query(action))
    }

    /// Takes one call's share; false when the account has used up its class.
    ///
    /// `object` is the request's body: the class of some operations depends on the key it names. An
    /// old view of the state serves for that, since a key never changes its spec.
    pub(crate) fn admit(
        &self,
        state: &State,
        account: AccountId,
        operation: Operation,
        object: &Map<String, Value>,
    ) -> bool {
        let Some(limits) = &self.limits else {
            return true;
        };
        self.take(
            limits,
            Owner::Account(account),
            Class::of(state, account, operation, object),
        )
    }

    /// Takes the share of one call that reaches a custom key store, whoever makes it.
    pub(crate) fn admit_key_store(&self, id: &str) -> bool {
        let limits = self.limits.as_ref();
        limits.is_none_or(|limits| self.take(limits, Owner::KeyStore(id.into()), Class::KeyStore))
    }

    fn take(&self, limits: &BTreeMap<String, f64>, owner: Owner, class: Class) -> bool {
        let rate = limits
            .get(class.name())
            .copied()
            .unwrap_or_else(|| class.aws_default());
        let now = Instant::now();
        // Only verified callers get here (section 1.8), so that strangers cannot fill the map (H1).
        let mut buckets = self.buckets.lock();
        buckets
            .entry((owner, class))
            .or_insert_with(|| Bucket::full(rate, now))
            .take(rate, now)
    }
}

#[cfg(test)]
mod tests;
