//! `jump-clocks`: all clocks of a Region are wrong for a while. It refuses callers, whose
//! signatures are of another time, and must end nothing that falls due by such clocks (K5,
//! docs/adr/0037).

use base64::{Engine, prelude::BASE64_STANDARD};
use kms_admin::admin_messages::{ClockReply, ClockRequest};
use kms_client::{CallFailure, KeyMetadata};
use kms_types::Region;
use meridian_local::{fault::Fault, node_fault::NodeFault, operator::LocalOperator};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

use crate::{
    callers::text,
    context::Context,
    definition::{JumpClocks, Time},
    error::{Error, StepError},
    wording::counted,
};

const POLL: Duration = Duration::from_millis(200);
/// What falls due is looked for every second. Whatever follows the clocks has done so by then.
const LONG_ENOUGH: Duration = Duration::from_secs(4);
/// Followers know the time a moment after their leader.
const FOLLOWERS: Duration = Duration::from_secs(1);
const PLAINTEXT: &[u8] = b"still here";

/// A key that would be destroyed if the clocks were believed.
struct Scheduled {
    id: String,
    ciphertext: String,
}

impl Context<'_> {
    pub(super) async fn jump_clocks(&mut self, wanted: &JumpClocks) -> Result<(), Error> {
        let region = self.region(&wanted.of)?;
        let nodes = self.nodes_of(&region);
        let changes = self.changes.keep_back().await;
        let key = self.schedule_deletion(&region).await?;
        let before = self.region_clock(&region).await?;
        self.disturbance_begins();
        // While its clocks are wrong it refuses callers, and that is no wrong answer.
        self.observer.went_back(&region);
        self.update_changes();
        drop(changes);
        let by = wanted.by.0;
        let what = format!("{region}: every clock {by}");
        let skew = |skew_ms| Fault::Node {
            fault: NodeFault::Skew { skew_ms },
            nodes: nodes.clone(),
        };
        self.inject(what, skew(by.ms), None).await?;
        let jumped = self.falls_due(&region, wanted.within).await?;
        self.observer.event(format!(
            "{region} reports the skewed time; {} would become due",
            counted(jumped.falls_due_count, "key")
        ));
        tokio::time::sleep(LONG_ENOUGH).await;
        let after = self.region_clock(&region).await?;
        self.judge_deadlines(&region, &before, &after);
        self.inject(format!("{region}: every clock corrected"), skew(0), None)
            .await?;
        self.call_back(&region, &key, wanted.within).await?;
        tokio::time::sleep(FOLLOWERS).await;
        self.observer.came_back(&region);
        self.update_changes();
        Ok(())
    }

    /// Makes a key that only this Region holds, and gives it the shortest waiting period.
    async fn schedule_deletion(&self, region: &Region) -> Result<Scheduled, Error> {
        let answer = self.called_once(region, "CreateKey", json!({})).await?;
        let key = KeyMetadata::parse(&answer).map_err(CallFailure::from);
        let id = key.map_err(StepError::CallFailed)?.key_id;
        let plaintext = BASE64_STANDARD.encode(PLAINTEXT);
        let body = json!({ "KeyId": id, "Plaintext": plaintext });
        let sealed = self.called_once(region, "Encrypt", body).await?;
        let body = json!({ "KeyId": id, "PendingWindowInDays": 7 });
        self.called_once(region, "ScheduleKeyDeletion", body)
            .await?;
        let ciphertext = text(&sealed, "/CiphertextBlob").unwrap_or_default();
        Ok(Scheduled {
            id,
            ciphertext: ciphertext.to_owned(),
        })
    }

    /// Waits until the Region shows the time of its clocks.
    async fn falls_due(&self, region: &Region, within: Time) -> Result<ClockReply, Error> {
        let until = Instant::now() + within.duration();
        loop {
            let clock = self.region_clock(region).await;
            match clock {
                Ok(clock) if clock.falls_due_count > 0 => return Ok(clock),
                _ if Instant::now() < until => tokio::time::sleep(POLL).await,
                Ok(_) => {
                    let region = region.clone();
                    return Err(StepError::ClocksNotFollowed { region, within }.into());
                }
                Err(error) => return Err(error),
            }
        }
    }

    fn judge_deadlines(&mut self, region: &Region, before: &ClockReply, after: &ClockReply) {
        let passed_ms = after.region_time_ms.saturating_sub(before.region_time_ms);
        let clocks_ms = after.calendar_ms.saturating_sub(before.calendar_ms);
        self.findings.checks.add(
            format!("no deadline in {region} follows clocks that jump"),
            passed_ms < clocks_ms / 2 && after.due == 0,
            format!(
                "Region time advanced by {} s, the clocks by {} days",
                passed_ms / 1_000,
                clocks_ms / 86_400_000
            ),
        );
    }

    /// The key is there, and usable once its deletion is cancelled. The first call is answered when
    /// the Region has seen that its clocks are right.
    async fn call_back(
        &mut self,
        region: &Region,
        key: &Scheduled,
        within: Time,
    ) -> Result<(), Error> {
        let until = Instant::now() + within.duration();
        let body = json!({ "KeyId": key.id });
        loop {
            let cancelled = self.callers.once(region, "CancelKeyDeletion", body.clone());
            match cancelled.await {
                Ok(_) => break,
                Err(_) if Instant::now() < until => tokio::time::sleep(POLL).await,
                Err(error) => return Err(StepError::CallFailed(error).into()),
            }
        }
        tokio::time::sleep(FOLLOWERS).await;
        self.called_once(region, "EnableKey", body).await?;
        let body = json!({ "CiphertextBlob": key.ciphertext });
        let opened = self.callers.once(region, "Decrypt", body).await;
        let (held, detail) = match &opened {
            Ok(answer) => {
                let plaintext = BASE64_STANDARD.encode(PLAINTEXT);
                let is_same = text(answer, "/Plaintext") == Some(&plaintext);
                (is_same, format!("`{}` decrypts its ciphertext", key.id))
            }
            Err(error) => (false, error.to_string()),
        };
        let name = format!("a key of {region} that waited for its deletion is there");
        self.findings.checks.add(name, held, detail);
        Ok(())
    }

    async fn called_once(
        &self,
        region: &Region,
        operation: &'static str,
        body: Value,
    ) -> Result<Value, Error> {
        let answer: Result<Value, CallFailure> = self.callers.once(region, operation, body).await;
        Ok(answer.map_err(StepError::CallFailed)?)
    }

    async fn region_clock(&self, region: &Region) -> Result<ClockReply, Error> {
        let plan = self.plan_of(region)?;
        let operator = self.environment.operator()?;
        let mut leader = operator.connect_leader(&plan).await?;
        let clock = leader.clock(ClockRequest {}).await;
        Ok(clock.map_err(StepError::CommandRefused)?)
    }
}
