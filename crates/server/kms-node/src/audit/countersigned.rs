//! G2: audit records cannot be taken back. Each node hands the hashes of its new records to a node
//! of every other Region, which remembers them and countersigns how far the log has come. Who
//! rewrites a log, its tree and its signatures has not been there.

use crate::telemetry::{metrics::Page, task_alarms};
use futures::future::join_all;
use kms_audit::{AuditLog, Growth, Memory, MemoryError};
use kms_engine::{
    group::{Group, rested_ms},
    rounds::next_round,
    signing_keys::SigningKeys,
};
use kms_raft::{Applied, blocking};
use kms_state::State;
use kms_tlog::{Checkpoint, Frontier, Note, Role};
use kms_transport::{
    TonicRegionLink,
    region_messages::{RememberRequest, remember_reply::Answer},
};
use kms_types::{NodeId, Region};
use parking_lot::{Mutex, MutexGuard};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::Instant;

/// How long the newest records are remembered by nobody.
const INTERVAL: Duration = Duration::from_secs(1);
/// Records at a time, which are 1 MiB of hashes.
const MOST: usize = 32_768;
/// The refusal of a node whose directory lacks the sender, as it does briefly when either is new.
const UNKNOWN_REGION: &str = "the Region is not known";

/// Since when other Regions remember all that this node has recorded.
#[derive(Debug, Default)]
pub(crate) struct Covered(Mutex<Option<Instant>>);

impl Covered {
    /// How old the oldest record may be that no other Region remembers; none where there is no
    /// other Region, and before one has answered.
    fn lag(&self) -> Option<Duration> {
        self.lock().map(|covered| covered.elapsed())
    }

    pub(crate) fn write_metrics(&self, page: &mut Page) {
        if let Some(lag) = self.lag() {
            page.gauge(
                "meridian_audit_lag_seconds",
                "Upper bound on the age of the oldest audit record that no other Region has \
                 countersigned.",
                lag.as_secs_f64(),
            );
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Instant>> {
        self.0.lock()
    }
}

/// What a Region remembers of this log.
#[derive(Debug, Clone, Copy, Default)]
struct Remembered {
    records: u64,
    /// It has countersigned that they are those that are here.
    is_agreed: bool,
}

/// Has the log of this node remembered.
pub(crate) struct Countersigning {
    pub(crate) node: NodeId,
    pub(crate) audit: AuditLog,
    pub(crate) group: Group,
    pub(crate) link: Arc<TonicRegionLink>,
    pub(crate) signing: Arc<SigningKeys>,
    pub(crate) covered: Arc<Covered>,
}

/// What this node remembers of others.
pub(crate) struct RememberedLogs {
    pub(crate) memory: Memory,
    pub(crate) signing: Arc<SigningKeys>,
}

/// The name of a log, under which it signs. No other has it.
fn origin(state: &State, region: &Region, node: NodeId, log: &str) -> Option<String> {
    let deployment = state.deployment()?;
    Some(format!("meridian/{deployment}/{region}/{node}/{log}"))
}

impl Countersigning {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        let mut remembered: BTreeMap<Region, Remembered> = BTreeMap::new();
        loop {
            next_round(INTERVAL).await;
            let state = self.group.applied().state.clone();
            let Some((own, directory)) = state.region().zip(state.directory()) else {
                continue;
            };
            let others = directory.voters.keys().filter(|region| *region != own);
            let now = Instant::now();
            let size = self.audit.tree().size();
            let told = others.map(async |region| {
                let known = remembered.get(region).copied().unwrap_or_default();
                Some((region.clone(), self.tell(&state, region, known).await?))
            });
            let told = join_all(told).await;
            remembered.extend(told.into_iter().flatten());
            let covers = |known: &Remembered| known.is_agreed && known.records >= size;
            if remembered.values().any(covers) {
                *self.covered.lock() = Some(now);
            }
        }
    }

    /// Hands a Region the records that it lacks; what it remembers then.
    async fn tell(&self, state: &State, to: &Region, known: Remembered) -> Option<Remembered> {
        // Once without new records, too: as many as are remembered may be others.
        let has_all = known.is_agreed && known.records == self.audit.tree().size();
        if has_all || self.link.is_down(to) {
            return None;
        }
        let audit = self.audit.clone();
        let growth = blocking(move || audit.growth(known.records, MOST))
            .await
            .ok()?;
        let Some(growth) = growth.ok()? else {
            let size = self.audit.tree().size();
            let known = known.records;
            tracing::error!(
                %to,
                size,
                known,
                "this audit log lacks records that the Region has countersigned"
            );
            return None;
        };
        let mut tree = growth.before.clone();
        tree.extend(growth.leaves.iter().copied());
        let log = self.audit.id().to_owned();
        let origin = origin(state, state.region()?, self.node, &log)?;
        let mut checkpoint = Checkpoint::of(&origin, &tree).note();
        checkpoint.sign(&origin, &self.signing.of(state));
        let request = RememberRequest {
            log,
            size: growth.before.size(),
            peaks: growth.before.peaks().concat().into(),
            leaves: growth.leaves.concat().into(),
            checkpoint: checkpoint.to_string(),
        };
        let task = format!("have {to} countersign the audit log");
        match self.link.remember(to, self.node, request).await {
            Ok(reply) => match reply.answer? {
                Answer::Countersigned(_) => {
                    task_alarms::clear(&task);
                    Some(Remembered {
                        records: tree.size(),
                        is_agreed: true,
                    })
                }
                Answer::Remembered(records) => Some(Remembered {
                    records,
                    is_agreed: false,
                }),
                Answer::Refused(why) if why == UNKNOWN_REGION => {
                    tracing::info!(%to, "countersigning waits until the peer knows this Region");
                    None
                }
                Answer::Refused(why) => {
                    tracing::error!(%to, why, "the Region refused to countersign this audit log");
                    task_alarms::observe::<()>(&task, &Err(why));
                    None
                }
            },
            Err(error) => {
                tracing::debug!(%to, %error, "audit records are not countersigned yet");
                None
            }
        }
    }
}

impl RememberedLogs {
    /// Blocks for the disk.
    pub(crate) fn remember(
        &self,
        applied: &Applied,
        region: &Region,
        node: NodeId,
        request: &RememberRequest,
    ) -> Answer {
        let state = &applied.state;
        let refused = |why: &str| Answer::Refused(why.to_owned());
        let voter = state.directory().and_then(|known| known.voters.get(region));
        let (Some(voter), Some(own)) = (voter, state.region()) else {
            return refused(UNKNOWN_REGION);
        };
        // It becomes the name of a directory.
        let is_name = request.log.len() == 16 && request.log.bytes().all(|b| b.is_ascii_hexdigit());
        let origin = origin(state, region, node, &request.log).filter(|_| is_name);
        let Some((origin, growth)) = origin.zip(growth(request)) else {
            return refused("malformed");
        };
        let Ok(mut note) = request.checkpoint.parse::<Note>() else {
            return refused("not a signed checkpoint");
        };
        let is_its = Checkpoint::read(&note).is_ok_and(|signed| signed.origin == origin);
        let signed = note.signed_at(Role::Log, &origin, &voter.verifying_key);
        if !is_its || !matches!(signed, Ok(Some(_))) {
            return refused("the checkpoint is not signed by the log");
        }
        // A Region at rest would sign that it saw records before they were written.
        let now = state.outside_time().plus_millis(rested_ms(applied));
        let seconds = now.as_millis() / 1000;
        let name = format!("meridian/{own}");
        note.cosign(&name, &self.signing.of(state), seconds);
        let log = format!("{region}-{node}-{}", request.log);
        match self.memory.remember(&log, &growth, &note) {
            Ok(()) => Answer::Countersigned(note.to_string()),
            Err(MemoryError::Behind { size }) => Answer::Remembered(size),
            Err(error) => {
                tracing::error!(
                    %region,
                    node,
                    %error,
                    "cannot countersign the audit log of another Region's node"
                );
                Answer::Refused(error.to_string())
            }
        }
    }
}

fn growth(request: &RememberRequest) -> Option<Growth> {
    let (peaks, []) = request.peaks.as_chunks() else {
        return None;
    };
    let (leaves, []) = request.leaves.as_chunks() else {
        return None;
    };
    Some(Growth {
        before: Frontier::new(request.size, peaks.to_vec())?,
        leaves: leaves.to_vec(),
    })
}
