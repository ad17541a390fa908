//! Carries out call faults, for the gateway and for the proxy of `meridian test`.

use http::StatusCode;
use kms_os::{span::whole_ms, staleness::Staleness, system::now};
use kms_types::{Entropy, Region};
use parking_lot::{Mutex, MutexGuard};
use std::{
    future::Future,
    mem,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use super::{Asked, CallFault, Moment, Outcome};
use crate::{
    fault_meter::{FaultId, FaultMeter},
    links::Share,
};

/// The faults in force.
#[derive(Default)]
pub struct CallFaults {
    /// Asked of every call, so that none waits for the lock while there is nothing to do.
    has_any: AtomicBool,
    entries: Mutex<Vec<Entry>>,
}

struct Entry {
    fault: CallFault,
    meter: FaultMeter,
}

/// A call that is closed without an answer.
#[derive(Debug, thiserror::Error)]
#[error("a fault closes the connection")]
pub struct Disconnected;

/// The error that a fault puts in the place of a response.
pub struct InjectedError<'a> {
    /// The HTTP status.
    pub status: StatusCode,
    /// The error code.
    pub code: &'a str,
    /// The message.
    pub message: &'static str,
}

impl From<InjectedError<'_>> for meridian_services::Error {
    fn from(error: InjectedError<'_>) -> Self {
        Self::api(error.status.as_u16(), error.code, error.message)
    }
}

impl Entry {
    fn is_active(&self) -> bool {
        let limit = self.fault.for_ms.map(Duration::from_millis);
        if let Some(limit) = limit.filter(|limit| self.meter.age() >= *limit) {
            self.meter.end_at(limit);
        }
        self.fault.times != Some(0) && self.meter.lasted().is_none()
    }

    /// Whether the fault fires on the next request that it selects, for as long as it is active.
    fn is_certain(&self) -> bool {
        let fault = &self.fault;
        fault.share_ppm == Share::ALL.ppm && fault.skip.is_none() && fault.flap_ms.is_none()
    }

    fn staleness(&self) -> Option<Staleness> {
        let Outcome::EventualConsistency {
            delay_us,
            requests,
            alternate,
        } = self.fault.outcome
        else {
            return None;
        };
        // Changes from before the fault are never hidden.
        let hidden_ms = whole_ms(Duration::from_micros(delay_us).min(self.meter.age()))?;
        Some(Staleness {
            since_ms: now().as_millis().saturating_sub(hidden_ms),
            requests,
            alternate,
        })
    }
}

impl CallFaults {
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        let mut entries = self.entries.lock();
        entries.retain(Entry::is_active);
        self.has_any.store(!entries.is_empty(), Relaxed);
        entries
    }

    /// Activates a fault.
    pub fn add(&self, fault: CallFault, meter: FaultMeter) {
        let mut entries = self.entries();
        entries.push(Entry { fault, meter });
        self.has_any.store(true, Relaxed);
    }

    pub(crate) fn heal(&self, is_healed: impl Fn(FaultId) -> bool) {
        self.entries().retain(|entry| !is_healed(entry.meter.id()));
    }

    pub(crate) fn active(&self) -> Vec<FaultId> {
        self.entries()
            .iter()
            .map(|entry| entry.meter.id())
            .collect()
    }

    /// Whether a fault selects KMS requests to `region`, but not those to `other`. With
    /// `is_outage`, it must select them all.
    pub(crate) fn tells_apart(&self, region: &Region, other: &Region, is_outage: bool) -> bool {
        let whole = |region| Asked {
            region: Some(region),
            ..Asked::default()
        };
        self.has_any.load(Relaxed)
            && self.entries().iter().any(|Entry { fault, .. }| {
                let selects_all = fault.calls.has(&whole(region))
                    && fault.share_ppm == Share::ALL.ppm
                    && fault.times.or(fault.skip).is_none()
                    && !matches!(
                        fault.outcome,
                        Outcome::Delay { .. } | Outcome::EventualConsistency { .. }
                    );
                let regions = &fault.calls.regions;
                regions.contains(region) && !regions.contains(other) && (selects_all || !is_outage)
            })
    }

    pub(crate) fn hides_changes(&self) -> bool {
        self.has_any.load(Relaxed)
            && self
                .entries()
                .iter()
                .any(|entry| entry.staleness().is_some())
    }

    /// Returns the changes that a request must not see, by the newest fault that selects it.
    pub(crate) fn staleness(&self, asked: &Asked<'_>) -> Option<(Staleness, FaultMeter)> {
        let entries = self.entries();
        let mut matching = entries
            .iter()
            .rev()
            .filter(|entry| entry.fault.calls.has(asked));
        matching.find_map(|entry| Some((entry.staleness()?, entry.meter.clone())))
    }

    /// Lets the faults follow a successful request that has changed an alias.
    pub(crate) fn change_alias(&self, region: &Region, body: &[u8]) {
        let input = serde_json::from_slice(body).unwrap_or_default();
        for entry in self.entries().iter_mut() {
            entry.fault.calls.change_alias(region, &input);
        }
    }

    /// What is in force, with what is left of it.
    pub fn report(&self) -> Vec<CallFault> {
        let left = |entry: &Entry| CallFault {
            for_ms: entry.fault.for_ms.map(|ms| {
                let past = u64::try_from(entry.meter.age().as_millis()).unwrap_or(u64::MAX);
                ms.saturating_sub(past)
            }),
            ..entry.fault.clone()
        };
        let mut faults: Vec<CallFault> = self.entries().iter().map(left).collect();
        faults
            .iter_mut()
            .for_each(|it| it.calls.drop_other_aliases());
        faults
    }

    /// The first fault that meets this call; it counts as met.
    pub fn meet(&self, asked: &Asked<'_>) -> Option<CallFault> {
        if !self.has_any.load(Relaxed) {
            return None;
        }
        let mut entries = self.entries();
        // Collected, so that the count of matches does not depend on which fault happens to fire.
        // A fault behind one that is certain to fire has no chance, and so no match.
        let mut is_hidden = false;
        let matching: Vec<&mut Entry> = entries
            .iter_mut()
            .filter(|entry| entry.staleness().is_none() && entry.fault.calls.has(asked))
            .take_while(|entry| !mem::replace(&mut is_hidden, entry.is_certain()))
            .inspect(|entry| entry.meter.count_match())
            .filter(|entry| entry.fault.is_on(entry.meter.age()))
            .collect();
        let entry = matching.into_iter().find_map(|entry| {
            if let Some(skip) = entry.fault.skip {
                entry.fault.skip = skip.checked_sub(1).filter(|left| *left > 0);
                return None;
            }
            let drawn = u32::from_le_bytes((&mut entry.meter as &mut dyn Entropy).array());
            (drawn % Share::ALL.ppm < entry.fault.share_ppm).then_some(entry)
        })?;
        let met = entry.fault.clone();
        entry.fault.times = met.times.map(|times| times.saturating_sub(1));
        entry.meter.hit();
        if entry.fault.times == Some(0) {
            entry.meter.end_at(entry.meter.age());
        }
        Some(met)
    }
}

/// The call and the fault, in the order that was asked for.
pub async fn befall<R>(
    fault: &CallFault,
    call: impl Future<Output = R>,
) -> Result<Result<R, InjectedError<'_>>, Disconnected> {
    let effect = async {
        match &fault.outcome {
            Outcome::Error { code } => return Ok(Err(error(code))),
            Outcome::Disconnect => return Err(Disconnected),
            // Ends when the client gives up and closes the connection.
            Outcome::Silence => std::future::pending().await,
            Outcome::Delay { delay_us } => {
                tokio::time::sleep(Duration::from_micros(*delay_us)).await
            }
            // The node carries this one out.
            Outcome::EventualConsistency { .. } => {}
        }
        Ok(Ok(()))
    };
    Ok(match fault.moment {
        Moment::Before => match effect.await? {
            Ok(()) => Ok(call.await),
            Err(error) => Err(error),
        },
        Moment::After => {
            let response = call.await;
            effect.await?.map(|()| response)
        }
    })
}

/// Status and message as AWS has them for the codes that pass, and 400 for all others.
fn error(code: &str) -> InjectedError<'_> {
    let (status, message) = match code {
        "ThrottlingException" | "Throttling" => (400, "Rate exceeded"),
        "KMSInternalException" => (
            500,
            "The request was rejected because an internal exception occurred.",
        ),
        "DependencyTimeoutException" => (
            503,
            "The system timed out while trying to fulfill the request.",
        ),
        "KeyUnavailableException" => (500, "The key is not available. Retry the request."),
        "SlowDown" => (503, "Please reduce your request rate."),
        "InternalError"
        | "ServiceFailure"
        | "InternalFailure"
        | "InternalServerError"
        | "InternalServiceError" => (500, "An internal error occurred."),
        "ServiceUnavailableException" | "ServiceUnavailable" => {
            (503, "The service is unavailable.")
        }
        _ => (400, "Injected by `meridian local fail-calls`."),
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    InjectedError {
        status,
        code,
        message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call_fault::Selection;

    fn fault(outcome: Outcome, times: Option<u64>, for_ms: Option<u64>) -> CallFault {
        CallFault {
            outcome,
            moment: Moment::Before,
            calls: Selection {
                operations: vec!["Encrypt".into()],
                ..Selection::default()
            },
            share_ppm: Share::ALL.ppm,
            skip: None,
            times,
            for_ms,
            flap_ms: None,
        }
    }

    fn meets(faults: &CallFaults, operation: &str) -> bool {
        let asked = Asked {
            operation,
            ..Asked::default()
        };
        faults.meet(&asked).is_some()
    }

    #[test]
    fn a_fault_ends_by_number_and_by_time() {
        let faults = CallFaults::default();
        faults.add(
            fault(Outcome::Disconnect, Some(2), None),
            FaultMeter::new(1, 0),
        );
        assert!(!meets(&faults, "Decrypt"));
        assert!(meets(&faults, "Encrypt") && meets(&faults, "Encrypt"));
        assert!(!meets(&faults, "Encrypt"));
        assert!(faults.report().is_empty() && !faults.has_any.load(Relaxed));
        faults.add(
            fault(Outcome::Silence, None, Some(0)),
            FaultMeter::new(1, 0),
        );
        assert!(!meets(&faults, "Encrypt"));
        faults.add(
            fault(Outcome::Silence, None, Some(60_000)),
            FaultMeter::new(1, 0),
        );
        assert!(meets(&faults, "Encrypt"));
        faults.heal(|_| true);
        assert!(!meets(&faults, "Encrypt"));
    }

    #[test]
    fn a_fault_can_meet_only_the_nth_call() {
        let faults = CallFaults::default();
        faults.add(
            CallFault {
                skip: Some(2),
                ..fault(Outcome::Disconnect, Some(1), None)
            },
            FaultMeter::new(1, 0),
        );
        let met = ["Encrypt", "Decrypt", "Encrypt", "Encrypt", "Encrypt"]
            .map(|name| meets(&faults, name));
        assert_eq!(met, [false, false, false, true, false]);
    }

    #[test]
    fn a_request_matches_a_fault_that_lets_it_pass_but_not_one_that_is_hidden() {
        let faults = CallFaults::default();
        let plain = fault(Outcome::Disconnect, None, None);
        let meters = [(0, None), (Share::ALL.ppm, Some(5))]
            .into_iter()
            .chain([(Share::ALL.ppm, None); 2])
            .map(|(share_ppm, skip)| {
                let meter = FaultMeter::new(1, 0);
                let fault = CallFault {
                    share_ppm,
                    skip,
                    ..plain.clone()
                };
                faults.add(fault, meter.clone());
                meter
            });
        let meters = Vec::from_iter(meters);
        assert!(meets(&faults, "Encrypt") && !meets(&faults, "Decrypt"));
        let counts = Vec::from_iter(meters.iter().map(|meter| (meter.matches(), meter.hits())));
        assert_eq!(counts, [(1, 0), (1, 0), (1, 1), (0, 0)]);
    }

    #[test]
    fn a_flapping_fault_begins_on_and_then_alternates() {
        let flapping = CallFault {
            flap_ms: Some(2_000),
            ..fault(Outcome::Silence, None, None)
        };
        let on =
            [0, 1_999, 2_000, 3_999, 4_000].map(|ms| flapping.is_on(Duration::from_millis(ms)));
        assert_eq!(on, [true, true, false, false, true]);
    }

    #[test]
    fn a_share_meets_some_calls() {
        let faults = CallFaults::default();
        faults.add(
            CallFault {
                share_ppm: 500_000,
                ..fault(Outcome::Disconnect, None, None)
            },
            FaultMeter::new(1, 0),
        );
        let met = (0..1000).filter(|_| meets(&faults, "Encrypt")).count();
        assert!((300..700).contains(&met), "{met}");
    }
}
