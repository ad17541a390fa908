//! Carries out faults of single calls. Calls of IAM and STS never meet them.

use http::StatusCode;
use kms_os::system::OsEntropy;
use kms_types::Entropy;
use std::{
    future::Future,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use crate::{
    call_fault::{Asked, CallFault, Moment, Outcome},
    links::Share,
};

/// The faults in force.
#[derive(Default)]
pub(super) struct CallFaults {
    /// Asked of every call, so that none waits for the lock while there is nothing to do.
    has_any: AtomicBool,
    entries: Mutex<Vec<Entry>>,
}

struct Entry {
    fault: CallFault,
    ordered: Instant,
}

/// A call that is closed without an answer.
#[derive(Debug, thiserror::Error)]
#[error("a fault closes the connection")]
pub(super) struct Disconnected;

/// The error that a fault puts in the place of a response.
pub(super) struct InjectedError<'a> {
    pub(super) status: StatusCode,
    pub(super) code: &'a str,
    pub(super) message: &'static str,
}

impl Entry {
    fn is_over(&self) -> bool {
        let for_ms = self.fault.for_ms.map(Duration::from_millis);
        self.fault.times == Some(0) || for_ms.is_some_and(|time| self.ordered.elapsed() >= time)
    }
}

impl CallFaults {
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        let mut entries = self.entries.lock().unwrap_or_else(PoisonError::into_inner);
        entries.retain(|entry| !entry.is_over());
        self.has_any.store(!entries.is_empty(), Relaxed);
        entries
    }

    pub(super) fn add(&self, fault: CallFault) {
        let ordered = Instant::now();
        self.entries().push(Entry { fault, ordered });
        self.has_any.store(true, Relaxed);
    }

    pub(super) fn clear(&self) {
        self.entries().clear();
        self.has_any.store(false, Relaxed);
    }

    /// What is in force, with what is left of it.
    pub(super) fn report(&self) -> Vec<CallFault> {
        let left = |entry: &Entry| CallFault {
            for_ms: entry.fault.for_ms.map(|ms| {
                let past = u64::try_from(entry.ordered.elapsed().as_millis()).unwrap_or(u64::MAX);
                ms.saturating_sub(past)
            }),
            ..entry.fault.clone()
        };
        self.entries().iter().map(left).collect()
    }

    /// The first fault that meets this call; it counts as met.
    pub(super) fn meet(&self, asked: &Asked<'_>) -> Option<CallFault> {
        if !self.has_any.load(Relaxed) {
            return None;
        }
        let mut entries = self.entries();
        let mut matching = entries
            .iter_mut()
            .filter(|entry| entry.fault.calls.has(asked));
        let entry = matching.find_map(|entry| {
            if let Some(skip) = entry.fault.skip {
                entry.fault.skip = skip.checked_sub(1).filter(|left| *left > 0);
                return None;
            }
            let drawn = u32::from_le_bytes((&mut OsEntropy as &mut dyn Entropy).array());
            (drawn % Share::ALL.ppm < entry.fault.share_ppm).then_some(entry)
        })?;
        let met = entry.fault.clone();
        entry.fault.times = met.times.map(|times| times.saturating_sub(1));
        Some(met)
    }
}

/// The call and the fault, in the order that was asked for.
pub(super) async fn befall<R>(
    fault: &CallFault,
    call: impl Future<Output = R>,
) -> Result<Result<R, InjectedError<'_>>, Disconnected> {
    if let Outcome::Delay { delay_us } = fault.outcome {
        let delay = Duration::from_micros(delay_us);
        return Ok(Ok(match fault.moment {
            Moment::Before => {
                tokio::time::sleep(delay).await;
                call.await
            }
            Moment::After => {
                let answer = call.await;
                tokio::time::sleep(delay).await;
                answer
            }
        }));
    }
    if fault.moment == Moment::After {
        // Its answer says that it has had its effect; nobody hears it.
        drop(call.await);
    }
    match &fault.outcome {
        Outcome::Error { code } => Ok(Err(error(code))),
        Outcome::Disconnect => Err(Disconnected),
        // Ends when the client gives up and closes the connection.
        Outcome::Silence | Outcome::Delay { .. } => std::future::pending().await,
    }
}

/// Status and message as AWS has them for the codes that pass, and 400 for all others.
fn error(code: &str) -> InjectedError<'_> {
    let (status, message) = match code {
        "ThrottlingException" => (400, "Rate exceeded"),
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
        "InternalError" | "InternalFailure" | "InternalServerError" | "InternalServiceError" => {
            (500, "An internal error occurred.")
        }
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
        faults.add(fault(Outcome::Disconnect, Some(2), None));
        assert!(!meets(&faults, "Decrypt"));
        assert!(meets(&faults, "Encrypt") && meets(&faults, "Encrypt"));
        assert!(!meets(&faults, "Encrypt"));
        assert!(faults.report().is_empty() && !faults.has_any.load(Relaxed));
        faults.add(fault(Outcome::Silence, None, Some(0)));
        assert!(!meets(&faults, "Encrypt"));
        faults.add(fault(Outcome::Silence, None, Some(60_000)));
        assert!(meets(&faults, "Encrypt"));
        faults.clear();
        assert!(!meets(&faults, "Encrypt"));
    }

    #[test]
    fn a_fault_can_meet_only_the_nth_call() {
        let faults = CallFaults::default();
        faults.add(CallFault {
            skip: Some(2),
            ..fault(Outcome::Disconnect, Some(1), None)
        });
        let met = ["Encrypt", "Decrypt", "Encrypt", "Encrypt", "Encrypt"]
            .map(|name| meets(&faults, name));
        assert_eq!(met, [false, false, false, true, false]);
    }

    #[test]
    fn a_share_meets_some_calls() {
        let faults = CallFaults::default();
        faults.add(CallFault {
            share_ppm: 500_000,
            ..fault(Outcome::Disconnect, None, None)
        });
        let met = (0..1000).filter(|_| meets(&faults, "Encrypt")).count();
        assert!((300..700).contains(&met), "{met}");
    }
}
