//! The runs of a test, and the fault that each request meets in them.

use http::StatusCode;
use kms_types::Region;
use std::{fmt, time::Duration};

use crate::{
    proxy::Fault,
    trace::{Call, keys_used, operations},
};

const THROTTLED: Fault = Fault::Error(StatusCode::BAD_REQUEST, "ThrottlingException");
const UNAVAILABLE: Fault = Fault::Error(
    StatusCode::SERVICE_UNAVAILABLE,
    "ServiceUnavailableException",
);
/// A round trip around the world.
const SLOW_DELAY: Duration = Duration::from_millis(300);
/// How many requests of each operation are delayed. More would only make the run longer.
const SLOW_CALLS: usize = 3;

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

    /// Returns the fault of a request that `earlier` requests of its operation have preceded.
    pub(crate) fn fault(&self, call: &Call, earlier: usize) -> Option<Fault> {
        match self {
            Self::RegionDown(region) if call.region == *region => Some(UNAVAILABLE),
            Self::RegionSilent(region) if call.region == *region => Some(Fault::Silence),
            Self::RegionSlow(region) if call.region == *region && earlier < SLOW_CALLS => {
                Some(Fault::Delay(SLOW_DELAY))
            }
            Self::ThrottleOnce if earlier == 0 => Some(THROTTLED),
            Self::Throttle { operation, skip }
                if call.operation == *operation && earlier >= *skip =>
            {
                Some(THROTTLED)
            }
            Self::LostResponse(operation) if call.operation == *operation && earlier == 0 => {
                Some(Fault::LoseResponse)
            }
            _ => None,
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
