//! Carries out faults of single calls. Only calls of KMS meet them: those of IAM and STS pass.

use bytes::Bytes;
use http::StatusCode;
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::{Request, Response, body::Incoming};
use kms_os::system::OsEntropy;
use kms_types::{Entropy, Region, limits::MAX_REQUEST_BYTES};
use std::{
    future::Future,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use super::{
    refusal::{Body, Refusal, answer_with, refuse},
    route,
    upstream::Outgoing,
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
    fn meet(&self, asked: &Asked<'_>) -> Option<CallFault> {
        let mut entries = self.entries();
        let entry = entries.iter_mut().find(|entry| {
            let share = entry.fault.share_ppm;
            let drawn = u32::from_le_bytes((&mut OsEntropy as &mut dyn Entropy).array());
            entry.fault.calls.has(asked) && drawn % Share::ALL.ppm < share
        })?;
        let met = entry.fault.clone();
        entry.fault.times = met.times.map(|times| times.saturating_sub(1));
        Some(met)
    }

    /// Sends a call on, or lets it meet what somebody has ordered.
    pub(super) async fn pass<F: Future<Output = Response<Body>>>(
        &self,
        request: Request<Incoming>,
        region: &Region,
        send: impl FnOnce(Request<Outgoing>) -> F,
    ) -> Result<Response<Body>, Disconnected> {
        let operation = operation(request.headers()).map(str::to_owned);
        let Some(operation) = operation.filter(|_| self.has_any.load(Relaxed)) else {
            return Ok(send(request.map(Either::Left)).await);
        };
        let (head, body) = request.into_parts();
        let mut bytes = Bytes::new();
        let mut body: Outgoing = Either::Left(body);
        // Read only where a fault is about some key, which the body names.
        if self.selects_keys() {
            match Limited::new(body, MAX_REQUEST_BYTES).collect().await {
                Ok(read) => bytes = read.to_bytes(),
                Err(_) => return Ok(refuse(&Refusal::BodyTooLong)),
            }
            body = Either::Right(Full::new(bytes.clone()));
        }
        let met = self.meet(&Asked {
            operation: &operation,
            region: Some(region),
            caller: route::caller(&head.headers, &head.uri).as_deref(),
            body: &bytes,
        });
        let call = send(Request::from_parts(head, body));
        match met {
            Some(fault) => befall(&fault, call).await,
            None => Ok(call.await),
        }
    }

    fn selects_keys(&self) -> bool {
        let entries = self.entries();
        entries.iter().any(|entry| entry.fault.calls.needs_body())
    }
}

fn operation(headers: &http::HeaderMap) -> Option<&str> {
    let target = headers.get("x-amz-target")?.to_str().ok()?;
    target.strip_prefix("TrentService.")
}

/// The call and the fault, in the order that was asked for.
async fn befall(
    fault: &CallFault,
    call: impl Future<Output = Response<Body>>,
) -> Result<Response<Body>, Disconnected> {
    if let Outcome::Delay { delay_us } = fault.outcome {
        let delay = Duration::from_micros(delay_us);
        return Ok(match fault.moment {
            Moment::Before => {
                tokio::time::sleep(delay).await;
                call.await
            }
            Moment::After => {
                let answer = call.await;
                tokio::time::sleep(delay).await;
                answer
            }
        });
    }
    if fault.moment == Moment::After {
        // Its answer says that it has had its effect; nobody hears it.
        drop(call.await);
    }
    match &fault.outcome {
        Outcome::Error { code } => Ok(error(code)),
        Outcome::Disconnect => Err(Disconnected),
        // Ends when the client gives up and closes the connection.
        Outcome::Silence | Outcome::Delay { .. } => std::future::pending().await,
    }
}

/// Status and message as AWS KMS has them for the codes that pass, and 400 for all others.
fn error(code: &str) -> Response<Body> {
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
        "ServiceUnavailableException" => (503, "The service is unavailable."),
        _ => (400, "A fault of `meridian local fail-calls`."),
    };
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST);
    answer_with(status, code, message)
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
