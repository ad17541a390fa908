//! The runs of a test, and the fault that each request meets in them.

use kms_types::{Operation, Region};
use meridian_local::call_fault::{CallFault, Moment, Outcome, Selection};
use std::{fmt, time::Duration};

use crate::{
    proxy::{pages::list_member, rare::RareResponse},
    trace::{Call, keys_used, operations},
};

/// A round trip around the world.
pub(crate) const SLOW_DELAY: Duration = Duration::from_millis(300);
/// How many requests of each operation are delayed. More would only make the run longer.
const SLOW_CALLS: u64 = 3;
/// More than most SDKs make by default.
const MAX_OUTAGE_ATTEMPTS: u64 = 6;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Scenario {
    RegionDown(Region),
    RegionSilent(Region),
    RegionSlow(Region),
    ThrottleOnce,
    /// Throttles an operation in all Regions, after `skip` requests have passed.
    Throttle {
        operation: String,
        skip: usize,
    },
    LostResponse(String),
    KeyDisabled(Region),
    KeyRotated,
    AliasMoved,
    ServerError(Region),
    AccessDenied(String),
    /// Fails every attempt of one request, after `skip` others have passed.
    OutageEnds {
        skip: usize,
    },
    StaleRead,
    ShortPages,
    EmptyPage,
    Rare(RareResponse),
}

/// The runs for one program.
#[derive(Default)]
pub(crate) struct Plan {
    pub(crate) runs: Vec<Scenario>,
    /// The names of the runs that do not apply, with the reason.
    pub(crate) skipped: Vec<(String, &'static str)>,
}

impl Plan {
    /// `has_written` also covers changes in IAM.
    pub(crate) fn new(baseline: &[Call], has_written: bool) -> Self {
        let mut plan = Self::default();
        let Some(first) = baseline
            .iter()
            .find(|call| call.uses_key())
            .or(baseline.first())
        else {
            return plan;
        };
        let home = || first.region.clone();
        plan.runs = vec![
            Scenario::RegionDown(home()),
            Scenario::RegionSilent(home()),
            Scenario::RegionSlow(home()),
            Scenario::ThrottleOnce,
            Scenario::ServerError(home()),
            Scenario::OutageEnds { skip: 0 },
        ];
        let later = Scenario::OutageEnds {
            skip: (baseline.len() / 2).max(1),
        };
        plan.add(
            [later],
            baseline.len() > 2,
            "it makes fewer than three requests",
        );
        for operation in operations(baseline) {
            let calls = || baseline.iter().filter(|call| call.operation == operation);
            let throttle = |skip| Scenario::Throttle {
                operation: operation.to_owned(),
                skip,
            };
            plan.runs.push(throttle(0));
            // Finds a program that checks its first request and ignores later errors.
            plan.runs
                .extend((calls().count() > 1).then(|| throttle(calls().count() - 1)));
            plan.runs.push(Scenario::AccessDenied(operation.to_owned()));
            if calls().any(Call::has_written) {
                plan.runs.push(Scenario::LostResponse(operation.to_owned()));
            }
        }
        let any = |holds: &dyn Fn(&Call) -> bool| baseline.iter().any(holds);
        if !any(&Call::has_written) {
            plan.skipped
                .push(("lost-response".into(), "it changes nothing in KMS"));
        }
        plan.add(
            [Scenario::StaleRead],
            has_written,
            "it changes nothing in KMS",
        );
        let uses_key = !keys_used(baseline).is_empty();
        plan.add(
            [Scenario::KeyDisabled(home()), Scenario::KeyRotated],
            uses_key,
            "it uses no key",
        );
        plan.add(
            [Scenario::AliasMoved],
            uses_key && any(&|call| call.alias().is_some()),
            "it uses no key by an alias",
        );
        let lists = any(&|call| list_member(call).is_some());
        plan.add(
            [Scenario::ShortPages, Scenario::EmptyPage],
            lists,
            "it reads no list",
        );
        let signatures = [
            RareResponse::HighS,
            RareResponse::ShortR,
            RareResponse::ShortS,
        ];
        let signs = any(&|call| RareResponse::HighS.applies_to(call));
        plan.add(
            signatures.map(Scenario::Rare),
            signs,
            "it makes no ECDSA signature",
        );
        let data_key = RareResponse::BinaryDataKey;
        plan.add(
            [Scenario::Rare(data_key)],
            any(&|call| data_key.applies_to(call)),
            "it generates no data key",
        );
        plan
    }

    fn add(
        &mut self,
        runs: impl IntoIterator<Item = Scenario>,
        applies: bool,
        otherwise: &'static str,
    ) {
        match applies {
            true => self.runs.extend(runs),
            false => self
                .skipped
                .extend(runs.into_iter().map(|run| (run.name(), otherwise))),
        }
    }
}

impl Scenario {
    pub(crate) fn loses_region(&self) -> bool {
        matches!(self, Self::RegionDown(_) | Self::RegionSilent(_))
    }

    /// Returns `true` if the keys are changed before the run, instead of its requests.
    pub(crate) fn changes_keys(&self) -> bool {
        matches!(
            self,
            Self::KeyDisabled(_) | Self::KeyRotated | Self::AliasMoved
        )
    }

    /// Returns the call faults of the run.
    pub(crate) fn faults(&self) -> Vec<CallFault> {
        let error = |code: &str| Outcome::Error {
            code: code.to_owned(),
        };
        let fault = |outcome, region: Option<&Region>, operation: Option<&str>| {
            let calls = Selection {
                regions: Vec::from_iter(region.cloned()),
                operations: Vec::from_iter(operation.map(str::to_owned)),
                ..Selection::default()
            };
            CallFault::new(outcome, calls)
        };
        let first_of_each = |times, outcome: Outcome, region| {
            let limited = |operation: &Operation| CallFault {
                times: Some(times),
                ..fault(outcome.clone(), region, Some(operation.name()))
            };
            Operation::ALL.iter().map(limited).collect()
        };
        let throttled = error("ThrottlingException");
        match self {
            Self::RegionDown(region) => vec![fault(
                error("ServiceUnavailableException"),
                Some(region),
                None,
            )],
            Self::RegionSilent(region) => vec![fault(Outcome::Silence, Some(region), None)],
            Self::RegionSlow(region) => {
                let delay_us = SLOW_DELAY.as_micros() as u64;
                first_of_each(SLOW_CALLS, Outcome::Delay { delay_us }, Some(region))
            }
            Self::ThrottleOnce => first_of_each(1, throttled, None),
            Self::Throttle { operation, skip } => vec![CallFault {
                skip: (*skip > 0).then_some(*skip as u64),
                ..fault(throttled, None, Some(operation))
            }],
            Self::LostResponse(operation) => vec![CallFault {
                moment: Moment::After,
                times: Some(1),
                ..fault(Outcome::Disconnect, None, Some(operation))
            }],
            Self::ServerError(region) => {
                first_of_each(1, error("KMSInternalException"), Some(region))
            }
            Self::AccessDenied(operation) => {
                vec![fault(error("AccessDeniedException"), None, Some(operation))]
            }
            // The recording lets only the attempts of one request meet it.
            Self::OutageEnds { .. } => vec![CallFault {
                times: Some(MAX_OUTAGE_ATTEMPTS),
                ..fault(error("ServiceUnavailableException"), None, None)
            }],
            Self::KeyDisabled(_)
            | Self::KeyRotated
            | Self::AliasMoved
            | Self::StaleRead
            | Self::ShortPages
            | Self::EmptyPage
            | Self::Rare(_) => Vec::new(),
        }
    }

    /// Returns the name for `--only`.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::RegionDown(_) => "region-down".into(),
            Self::RegionSilent(_) => "region-silent".into(),
            Self::RegionSlow(_) => "region-slow".into(),
            Self::ThrottleOnce => "throttle-once".into(),
            Self::Throttle { operation, skip: 0 } => format!("throttle:{operation}"),
            Self::Throttle { operation, .. } => format!("throttle-last:{operation}"),
            Self::LostResponse(operation) => format!("lost-response:{operation}"),
            Self::KeyDisabled(_) => "key-disabled".into(),
            Self::KeyRotated => "key-rotated".into(),
            Self::AliasMoved => "alias-moved".into(),
            Self::ServerError(_) => "server-error".into(),
            Self::AccessDenied(operation) => format!("access-denied:{operation}"),
            Self::OutageEnds { skip: 0 } => "outage-ends".into(),
            Self::OutageEnds { .. } => "outage-ends-later".into(),
            Self::StaleRead => "stale-read".into(),
            Self::ShortPages => "short-pages".into(),
            Self::EmptyPage => "empty-page".into(),
            Self::Rare(RareResponse::HighS) => "signature-high-s".into(),
            Self::Rare(RareResponse::ShortR) => "signature-short-r".into(),
            Self::Rare(RareResponse::ShortS) => "signature-short-s".into(),
            Self::Rare(RareResponse::BinaryDataKey) => "binary-data-key".into(),
        }
    }
}

/// Describes the fault.
impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RegionDown(region) => write!(f, "{region} responds with 503"),
            Self::RegionSilent(region) => write!(f, "{region} does not respond"),
            Self::RegionSlow(region) => write!(f, "{region} responds {SLOW_DELAY:?} later"),
            Self::ThrottleOnce => write!(f, "each operation is throttled once"),
            Self::Throttle { operation, skip: 0 } => write!(f, "{operation} is always throttled"),
            Self::Throttle { operation, skip } => {
                write!(f, "{operation} is throttled from request {} on", skip + 1)
            }
            Self::LostResponse(operation) => write!(f, "the first response to {operation} is lost"),
            Self::KeyDisabled(region) => write!(f, "the keys are disabled in {region}"),
            Self::KeyRotated => write!(f, "the keys are rotated"),
            Self::AliasMoved => write!(f, "the aliases point to new keys"),
            Self::ServerError(region) => {
                write!(f, "each operation fails once with 500 in {region}")
            }
            Self::AccessDenied(operation) => write!(f, "{operation} is denied"),
            Self::OutageEnds { skip } => write!(
                f,
                "an outage lasts for all attempts of request {}",
                skip + 1
            ),
            Self::StaleRead => write!(f, "the first request that depends on a change misses it"),
            Self::ShortPages => write!(f, "the first pages of a list have one item each"),
            Self::EmptyPage => write!(f, "the first page of a list is empty"),
            Self::Rare(RareResponse::HighS) => write!(f, "signatures have a high r and s"),
            Self::Rare(RareResponse::ShortR) => write!(f, "a signature's r is a byte shorter"),
            Self::Rare(RareResponse::ShortS) => write!(f, "a signature's s is a byte shorter"),
            Self::Rare(RareResponse::BinaryDataKey) => {
                write!(f, "a data key has a zero byte, and white space at one end")
            }
        }
    }
}
