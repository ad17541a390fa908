//! One check of whether the application works.

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Full};
use kms_client::Endpoint;
use kms_failover::outage::{RequestSource, UserRequest};
use kms_os::{error::explain, table::escape_text};
use meridian_runner::Environment;
use std::{
    io,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::time::{sleep, timeout};

use super::{
    SharedEvidence,
    process::{Launcher, run_to_end},
};
use crate::{
    definition::{ApplicationPlan, Time, probe_endpoint},
    error::{Error, SetupError},
    ground::Ground,
};

const PROBE_TIMEOUT: Duration = Duration::from_secs(10);
/// Without a probe, the application has this long to follow a failed request with a successful one.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Probe {
    kind: Kind,
    timeout: Duration,
}

enum Kind {
    Url(Box<Endpoint>),
    Command {
        command: String,
        environment: Environment,
        launcher: Arc<Launcher>,
    },
    /// Watches the KMS requests of other clients at the gateway.
    Calls {
        evidence: SharedEvidence,
        seen: CallCounts,
    },
}

#[derive(Clone, Copy)]
struct CallCounts {
    succeeded: u64,
    failed: u64,
}

impl Probe {
    pub(super) async fn new(
        plan: &ApplicationPlan,
        ground: &Ground,
        environment: &Environment,
        launcher: &Arc<Launcher>,
        evidence: Option<SharedEvidence>,
    ) -> Result<Self, Error> {
        let invalid = SetupError::Application;
        let (kind, default_timeout) = if let Some(url) = &plan.probe {
            (
                Kind::Url(Box::new(probe_endpoint(url).map_err(invalid)?)),
                PROBE_TIMEOUT,
            )
        } else if let Some(command) = &plan.probe_command {
            (
                Kind::Command {
                    command: command.clone(),
                    environment: environment.clone(),
                    launcher: launcher.clone(),
                },
                PROBE_TIMEOUT,
            )
        } else {
            // Only the gateway of a local cluster sees them.
            ground.dir()?;
            let unseen = "the cluster does not record its requests; pass --probe";
            let evidence = evidence.ok_or_else(|| invalid(unseen.to_owned()))?;
            let seen = count_calls(&evidence);
            (Kind::Calls { evidence, seen }, FAILOVER_TIMEOUT)
        };
        Ok(Self {
            kind,
            timeout: plan.probe_timeout.map_or(default_timeout, Time::duration),
        })
    }

    /// Returns `false` if it only watches requests, so that a long check means an idle application.
    pub(super) fn is_active(&self) -> bool {
        !matches!(self.kind, Kind::Calls { .. })
    }

    /// Returns when the application was asked, and what went wrong.
    pub(super) async fn check(&mut self) -> (Instant, Result<(), String>) {
        let mut started = Instant::now();
        let limit = self.timeout;
        let result = match &mut self.kind {
            Kind::Url(endpoint) => match timeout(limit, get(endpoint)).await {
                Ok(Ok(status)) if status.is_success() => Ok(()),
                Ok(Ok(status)) => Err(format!("HTTP {}", status.as_u16())),
                Ok(Err(error)) => Err(escape_text(&explain(&error))),
                Err(_) => Err(format!("no response within {limit:?}")),
            },
            Kind::Command {
                command,
                environment,
                launcher,
            } => match launcher.spawn(command, environment) {
                Ok(process) => run_to_end(process, environment, limit, 0)
                    .await
                    .map_err(|why| format!("the probe {why}")),
                Err(why) => Err(why),
            },
            Kind::Calls { evidence, seen } => next_call(evidence, seen, limit, &mut started).await,
        };
        (started, result)
    }
}

async fn get(endpoint: &Endpoint) -> io::Result<http::StatusCode> {
    // A new connection each time, so that the server's idle timeout cannot cause an error.
    let request = Request::get(endpoint.path())
        .header(header::CONNECTION, "close")
        .header(header::USER_AGENT, "meridian-drill");
    let request = request
        .body(Full::new(Bytes::new()))
        .map_err(io::Error::other)?;
    let (head, mut body) = endpoint.exchange(request).await?.into_parts();
    while let Some(frame) = body.frame().await {
        frame.map_err(io::Error::other)?;
    }
    Ok(head.status)
}

/// Waits until a request succeeds, or until `limit` after one has failed. `started` follows the
/// time for as long as the application is idle.
async fn next_call(
    evidence: &SharedEvidence,
    seen: &mut CallCounts,
    limit: Duration,
    started: &mut Instant,
) -> Result<(), String> {
    let mut before = *seen;
    loop {
        *seen = count_calls(evidence);
        // The counts drop when earlier requests turn out to be another program's.
        if seen.succeeded < before.succeeded || seen.failed < before.failed {
            before = CallCounts {
                succeeded: 0,
                failed: 0,
            };
        }
        if seen.succeeded > before.succeeded {
            return Ok(());
        }
        if seen.failed == before.failed {
            *started = Instant::now();
        } else if started.elapsed() > limit {
            return Err(format!(
                "a KMS request failed, and none succeeded within {limit:?}"
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn count_calls(evidence: &SharedEvidence) -> CallCounts {
    let requests = &evidence.lock().requests;
    CallCounts {
        succeeded: requests.count(RequestSource::Application, UserRequest::has_succeeded),
        failed: requests.count(RequestSource::Application, UserRequest::has_failed),
    }
}
