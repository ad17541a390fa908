//! Checks that could not be made, and that cannot be expressed as a share of the calls.

use clap::ValueEnum;
use kms_failover::{
    judge::loss::Loss,
    traffic::{Pool, increase},
};
use serde::Serialize;
use std::collections::BTreeMap;

use crate::twin_file::Twin;

/// Makes the verdict inconclusive unless the user accepts it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Unchecked {
    Sample,
    Organization,
    Quotas,
}

impl Unchecked {
    pub(super) fn find(twin: &Twin, loss: &Loss) -> Vec<Self> {
        let checks = [
            (Self::Sample, twin.traffic.is_sample),
            (
                Self::Organization,
                twin.account.has_unread_control_policies(),
            ),
            (Self::Quotas, may_hide_throttling(twin, loss)),
        ];
        checks
            .into_iter()
            .filter_map(|(check, applies)| applies.then_some(check))
            .collect()
    }

    /// Returns the value for `--allow-unchecked`.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Sample => "sample",
            Self::Organization => "organization",
            Self::Quotas => "quotas",
        }
    }

    pub(super) fn problem(self) -> &'static str {
        match self {
            Self::Sample => "the records are only a sample",
            Self::Organization => "the organization's policies could not be read",
            Self::Quotas => "peak request rates are unknown",
        }
    }

    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::Sample => "Run `twin calls` with more --pages, a full export or trail files.",
            Self::Organization => {
                "They may deny the failover Region. Let this account read them, for example with \
                 a delegation policy, and run `twin read` again."
            }
            Self::Quotas => "To check request quotas, run `twin calls` on trail files.",
        }
    }
}

/// Without exact times, a quota is known to suffice only if all calls would fit into one second.
fn may_hide_throttling(twin: &Twin, loss: &Loss) -> bool {
    let traffic = &twin.traffic;
    if !traffic.peaks.is_empty() && traffic.undated == 0 && !traffic.has_grouped_calls {
        return false;
    }
    let regions = &twin.account.regions;
    let mut totals: BTreeMap<Pool, u64> = BTreeMap::new();
    for (call, count) in &traffic.calls {
        if [&loss.region, &loss.to].contains(&&call.key.region)
            && let Some(regional) = regions.get(&call.key.region)
            && let Some(key) = regional.keys.get(&call.key.key)
            && let Some(pool) = Pool::of(call.operation, &key.spec)
        {
            increase(totals.entry(pool).or_default(), *count);
        }
    }
    totals
        .into_iter()
        .any(|(pool, total)| total > u64::from(twin.account.quota(&loss.to, pool)))
}
