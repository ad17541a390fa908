//! The runs of a test, and the fault that each request meets in them.

use kms_types::{Operation, Region};
use meridian_local::call_fault::{CallFault, Moment, Outcome, Selection};
use std::{fmt, time::Duration};

use crate::trace::{Call, keys_used, operations};

/// A round trip around the world.
const SLOW_DELAY: Duration = Duration::from_millis(300);
/// How many requests of each operation are delayed. More would only make the run longer.
const SLOW_CALLS: u64 = 3;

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
}

impl Scenario {
    /// Returns the runs that apply to a program with these requests.
    pub(crate) fn plan(baseline: &[Call]) -> Vec<Self> {
        let Some(first) = baseline
            .iter()
            .find(|call| call.uses_key())
            .or(baseline.first())
        else {
            return Vec::new();
        };
        let home = || first.region.clone();
        let mut all = vec![
            Self::RegionDown(home()),
            Self::RegionSilent(home()),
            Self::RegionSlow(home()),
            Self::ThrottleOnce,
        ];
        for operation in operations(baseline) {
            let calls = || baseline.iter().filter(|call| call.operation == operation);
            let throttle = |skip| Self::Throttle {
                operation: operation.to_owned(),
                skip,
            };
            all.push(throttle(0));
            // Finds a program that checks its first request and ignores later errors.
            all.extend((calls().count() > 1).then(|| throttle(calls().count() - 1)));
            if calls().any(|call| call.created.is_some()) {
                all.push(Self::LostResponse(operation.to_owned()));
            }
        }
        if !keys_used(baseline).is_empty() {
            all.extend([Self::KeyDisabled(home()), Self::KeyRotated]);
        }
        if baseline
            .iter()
            .any(|call| call.uses_key() && call.alias().is_some())
        {
            all.push(Self::AliasMoved);
        }
        all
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
            Self::KeyDisabled(_) | Self::KeyRotated | Self::AliasMoved => Vec::new(),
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
        }
    }
}
