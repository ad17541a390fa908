//! `stop-key`: stops a new multi-Region key, checks that every Region refuses it, and resumes it.
//!
//! The drill's load does not use this key, so it shows that other keys are unaffected.

use kms_admin::key_stop::{KeyControl, KeyStopError, RegionContact, StopReport};
use kms_os::system::now;
use kms_types::Region;
use meridian_local::target::Selector;
use serde_json::json;
use std::time::{Duration, Instant};

use crate::{
    context::Context,
    definition::{Aim, StopKey},
    error::{Error, SetupError, StepError},
    keys,
};

const POLL: Duration = Duration::from_millis(100);

/// How long the operator waits when one Region is known to be unreachable.
const CUT_OFF_TIMEOUT: Duration = Duration::from_secs(4);

const SUCCESS: &str = "success";
const DISABLED: &str = "DisabledException";

impl Context<'_> {
    pub(super) async fn stop_key(&mut self, step: &StopKey) -> Result<(), Error> {
        let regions = self.remaining();
        let primary = regions.first().ok_or(SetupError::NoDataRegion)?;
        let key = keys::multi_region_key(&self.callers, &regions, primary)
            .await?
            .id;
        let within = step.within.duration();
        let control = self.key_control(&key, None, within).await?;
        if let Some(bound) = step.bound {
            confirmed(control.set_bound(Some(bound.duration())).await, None)?;
        }
        for region in &regions {
            self.await_response(&key, region, SUCCESS, within).await?;
        }

        self.stop_and_check(step, &key).await?;

        confirmed(control.resume().await, None)?;
        if step.bound.is_some() {
            confirmed(control.set_bound(None).await, None)?;
        }
        for region in &regions {
            self.await_response(&key, region, SUCCESS, within).await?;
        }
        self.observer
            .event(format!("`{key}` is resumed, and works in every Region"));
        Ok(())
    }

    async fn stop_and_check(&mut self, step: &StopKey, key: &str) -> Result<(), Error> {
        let within = step.within.duration();
        let mut cut_off = None;
        if let Some(place) = &step.cut_off {
            cut_off = Some(self.region(place)?);
            self.isolate(&Aim {
                place: place.clone(),
                nodes: Selector::All,
            })
            .await?;
        }
        let timeout = if cut_off.is_some() {
            CUT_OFF_TIMEOUT
        } else {
            within
        };
        let started = now();
        let control = self.key_control(key, cut_off.as_ref(), timeout).await?;
        let report = confirmed(control.stop().await, cut_off.as_ref())?;
        let mut serving = Vec::new();
        let mut took_ms = 0;
        for confirmation in report.regions.values().flatten() {
            took_ms = took_ms.max(confirmation.at.millis_since(started));
            let region = &confirmation.status.region;
            if !confirmation.status.has_key {
                continue;
            }
            match self.use_key(key, region).await == SUCCESS {
                true => serving.push(format!("{region} served `{key}`")),
                false => self.await_response(key, region, DISABLED, within).await?,
            }
        }
        let summary = format!("`{key}` was stopped in {took_ms} ms");
        self.observer.event(summary.clone());
        self.findings.checks.none(
            "every Region that confirmed the stop refuses the key",
            &serving,
            summary,
        );

        let Some(region) = cut_off else {
            return Ok(());
        };
        if step.bound.is_some() {
            let deadline = report.deadline.ok_or(StepError::NoStopDeadline)?;
            tokio::time::sleep(Duration::from_millis(deadline.millis_since(now()))).await;
            let response = self.use_key(key, &region).await;
            let name = format!("{region} refuses the key after its bound, while cut off");
            self.findings
                .checks
                .add(name, response != SUCCESS, response);
        }
        self.heal(step.cut_off.as_slice()).await?;
        let healed = Instant::now();
        self.await_response(key, &region, DISABLED, within).await?;
        let name = format!("{region} applies the stop when it is in contact again");
        self.findings.checks.add(
            name,
            true,
            format!("after {} ms", healed.elapsed().as_millis()),
        );
        Ok(())
    }

    /// A local cluster's partitions do not affect operators, so `cut_off` is given no addresses.
    async fn key_control(
        &self,
        key: &str,
        cut_off: Option<&Region>,
        timeout: Duration,
    ) -> Result<KeyControl, Error> {
        let mut contacts = Vec::new();
        for plan in &self.environment.cluster().regions {
            let nodes = plan.nodes.iter().filter(|_| Some(&plan.name) != cut_off);
            contacts.push(RegionContact {
                region: Some(plan.name.clone()),
                nodes: nodes.map(|node| node.cluster().to_string()).collect(),
            });
        }
        let operator = self.environment.operator()?;
        let control = KeyControl::find(&operator, &contacts, key, timeout).await;
        Ok(control.map_err(StepError::KeyStop)?)
    }

    /// Returns [`SUCCESS`] or the error code.
    async fn use_key(&self, key: &str, region: &Region) -> String {
        let body = json!({ "KeyId": key, "KeySpec": "AES_256" });
        match self
            .callers
            .uncounted()
            .once(region, "GenerateDataKey", body)
            .await
        {
            Ok(_) => SUCCESS.to_owned(),
            Err(error) => error.code,
        }
    }

    async fn await_response(
        &self,
        key: &str,
        region: &Region,
        expected: &'static str,
        within: Duration,
    ) -> Result<(), StepError> {
        let deadline = Instant::now() + within;
        loop {
            let found = self.use_key(key, region).await;
            if found == expected {
                return Ok(());
            }
            if Instant::now() > deadline {
                return Err(StepError::UnexpectedKeyResponse {
                    region: region.clone(),
                    expected,
                    found,
                });
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

/// Fails unless every Region other than `except` has confirmed.
fn confirmed(
    report: Result<StopReport, KeyStopError>,
    except: Option<&Region>,
) -> Result<StopReport, StepError> {
    let report = report.map_err(StepError::KeyStop)?;
    for (region, result) in &report.regions {
        if let Err(error) = result
            && Some(region) != except
        {
            return Err(StepError::OrderUnconfirmed(region.clone(), error.clone()));
        }
    }
    Ok(report)
}
