//! Keeps the report of `meridian status --if-lost`, which can take longer than a page should.

use kms_failover::replicas::access::AccessEffect;
use kms_types::{Region, Timestamp};
use parking_lot::Mutex;
use serde::Deserialize;
use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{deployment::Refused, program::query, watch::Watch};

/// New requests change the report, but no revision.
const MAX_AGE: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
pub(crate) struct ForecastReport {
    pub(crate) if_lost: BTreeMap<Region, RegionLoss>,
    pub(crate) unchecked: Vec<String>,
}

#[derive(Deserialize)]
pub(crate) struct RegionLoss {
    pub(crate) findings: Vec<Finding>,
    pub(crate) callers: Option<CallerCheck>,
}

#[derive(Deserialize)]
pub(crate) struct CallerCheck {
    pub(crate) checked: bool,
}

#[derive(Deserialize)]
pub(crate) struct Finding {
    pub(crate) fails: bool,
    pub(crate) problem: String,
    /// `KEY` stands for each of `keys`.
    pub(crate) fix: String,
    /// Only a fix of the planner has one.
    pub(crate) fix_account: Option<String>,
    pub(crate) may_undo_revocation: bool,
    pub(crate) access: Option<AccessEffect>,
    pub(crate) keys: Vec<String>,
    pub(crate) callers: Vec<FailingCaller>,
}

#[derive(Deserialize)]
pub(crate) struct FailingCaller {
    pub(crate) caller: String,
    pub(crate) operation: String,
    pub(crate) requests: u64,
}

/// One run of the command.
pub(crate) struct ForecastRun {
    pub(crate) report: Result<ForecastReport, Refused>,
    pub(crate) started_at: Timestamp,
    /// Each Region's revision at the start, and whether it served.
    basis: Vec<(Option<u64>, bool)>,
    ended: Instant,
    took: Duration,
}

#[derive(Default)]
pub(crate) struct Forecasts {
    last: Mutex<Option<Arc<ForecastRun>>>,
    running: Arc<tokio::sync::Mutex<()>>,
}

impl Forecasts {
    /// Returns the last run, and whether the deployment has changed since. Starts one if it is due.
    pub(crate) fn last(self: &Arc<Self>, watch: &Arc<Watch>) -> Option<(Arc<ForecastRun>, bool)> {
        let view = watch.now().view;
        let basis = Vec::from_iter(view.regions.iter().map(|it| (it.revision, it.serves())));
        let last = self.last.lock().clone();
        let last = last.map(|run| (run.clone(), run.basis != basis));
        let is_due = last.as_ref().is_none_or(|(run, is_outdated)| {
            // The pause leaves the nodes most of their time.
            let age = run.ended.elapsed();
            age > 3 * run.took && (*is_outdated || age > MAX_AGE)
        });
        if is_due && let Ok(running) = self.running.clone().try_lock_owned() {
            let forecasts = self.clone();
            let watch = watch.clone();
            tokio::spawn(async move {
                let began = Instant::now();
                let started_at = watch.caller.now();
                let report =
                    query(&*watch.deployment, &["status".into(), "--if-lost".into()]).await;
                *forecasts.last.lock() = Some(Arc::new(ForecastRun {
                    report: report.map(|(report, _)| report),
                    started_at,
                    basis,
                    ended: Instant::now(),
                    took: began.elapsed(),
                }));
                drop(running);
                watch.tell();
            });
        }
        last
    }

    /// Waits briefly for a current report, for a page that is opened.
    pub(crate) async fn refresh(self: &Arc<Self>, watch: &Arc<Watch>) {
        self.last(watch);
        _ = tokio::time::timeout(Duration::from_millis(500), self.running.lock()).await;
    }
}
