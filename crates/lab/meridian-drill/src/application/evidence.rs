//! Attributes each recorded request to the program that sent it. Pure.

use kms_failover::outage::{RegionLoss, RequestLog, RequestSource, UserRequest, loss_at};
use kms_types::{KeyId, Region};
use meridian_local::{
    key_use::may_write,
    recording::{RecordedRequest, RequestResult, RequestTarget},
};
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
};

use super::{
    contexts::{ContextLog, context_names},
    data::DataLedger,
    earlier::{DataHistory, Read},
    identity::Identities,
    log::CommandRun,
    refusals::{Refusal, Refusals},
};

/// AWS's SDKs add this variable's value to the `User-Agent` of each request.
pub const APP_ID_VARIABLE: &str = "AWS_SDK_UA_APP_ID";
pub(super) const CHECK_ID: &str = "meridian-check";
pub(super) const APPLICATION_ID: &str = "meridian-app";
/// Later writes count as another program's, which can only withhold a proof.
const MAX_WRITTEN: usize = 2_000_000;

/// What the gateway has shown of the user's programs.
#[derive(Debug, Clone, Default, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct GatewayEvidence {
    pub(super) requests: RequestLog,
    pub(super) data: DataLedger,
    pub(super) history: DataHistory,
    pub(super) identities: Identities,
    pub(super) contexts: ContextLog,
    pub(super) refusals: Refusals,
    /// Whether the application has sent an STS request whose Region cannot be told.
    pub(super) has_unplaced_sts: bool,
    /// Whether it has received a session that it must renew during the drill.
    #[serde(default)]
    pub(super) has_short_session: bool,
    /// Its writes during a loss that no lost Region gets a copy of, one for each bucket or table.
    #[serde(default)]
    pub(super) stranded_writes: Vec<RequestTarget>,
    /// S3's failures to replicate during the drill.
    #[serde(default)]
    pub(super) failed_replications: Vec<FailedReplication>,
    /// The cluster's counts of those, which may include failures from before the drill.
    #[serde(skip)]
    pub(super) replication_counts: BTreeMap<String, u64>,
    /// Whether its settings name the global STS endpoint.
    pub(super) has_global_sts: bool,
    /// Why its check may be independent of what it reads at its start.
    #[serde(default)]
    pub(super) check_doubt: Option<String>,
    /// A request's time may be this much too late, because the gateway has its own clock.
    pub(super) max_delay_ms: u64,
    pub(super) losses: Vec<RegionLoss>,
    /// Why some requests are missing.
    pub(super) gap: Option<String>,
    /// The end of the setup; absent without an application.
    pub(super) application_from_ms: Option<u64>,
    /// The application's first successful probe.
    #[serde(default)]
    pub(super) first_probe: Option<Range<u64>>,
    /// When each of its access keys, and so each session, was first used with success.
    #[serde(default)]
    pub(super) first_uses_ms: Vec<u64>,
    #[serde(skip)]
    used_access_keys: BTreeSet<String>,
    /// When it last wrote each object, value of an item, or ciphertext, by digest.
    #[serde(default)]
    pub(super) written: BTreeMap<u64, u64>,
    /// The digests of what it read until its first probe and check had succeeded.
    #[serde(skip)]
    first_reads: BTreeSet<u64>,
    /// The run of its check before any fault.
    #[serde(default)]
    pub(super) first_check: Option<CommandRun>,
    /// The end of each `run` step, by its app id.
    command_ends: BTreeMap<String, u64>,
    /// Whether other programs may use the cluster.
    pub(super) is_shared: bool,
    has_marked_requests: bool,
}

/// The evidence while it grows.
#[derive(Clone, Default)]
pub struct SharedEvidence(Arc<Mutex<GatewayEvidence>>);

/// One reason for which S3 could not replicate to one bucket.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub(super) struct FailedReplication {
    pub(super) bucket: String,
    pub(super) reason: String,
    pub(super) is_after_loss: bool,
}

impl GatewayEvidence {
    /// Notes until when the requests with this app id are a runbook's. A process that outlives its
    /// command is taken for the restarted application.
    pub fn set_command_end(&mut self, app_id: &str, end_ms: u64) {
        self.command_ends.insert(app_id.to_owned(), end_ms);
    }

    /// Notes which Regions are unavailable, each with the start of its outage.
    pub fn set_lost(&mut self, lost: &BTreeMap<Region, u64>, regions: Vec<Region>, now_ms: u64) {
        let mut from_ms = lost.values().copied().max().unwrap_or(now_ms);
        let lost = BTreeSet::from_iter(lost.keys().cloned());
        if let Some(open) = self.losses.last_mut().filter(|it| it.to_ms == u64::MAX) {
            if open.lost == lost {
                return;
            }
            open.to_ms = now_ms;
            from_ms = now_ms;
        }
        let survivors = Vec::from_iter(regions.into_iter().filter(|it| !lost.contains(it)));
        if !lost.is_empty() && !survivors.is_empty() {
            self.losses.push(RegionLoss {
                lost,
                survivors,
                from_ms,
                to_ms: u64::MAX,
            });
        }
    }

    /// Notes the cluster's counts of failed replications, once none is pending.
    pub fn note_replication(&mut self, counts: BTreeMap<String, u64>) {
        for (name, count) in counts {
            // The cluster counts them as `BUCKET: REASON`.
            let (bucket, reason) = name.split_once(": ").unwrap_or((&name, ""));
            let mut known = self.failed_replications.iter();
            if self.replication_counts.get(&name) != Some(&count)
                && !known.any(|it| it.bucket == bucket && it.reason == reason)
            {
                self.failed_replications.push(FailedReplication {
                    bucket: bucket.to_owned(),
                    reason: reason.to_owned(),
                    is_after_loss: !self.losses.is_empty(),
                });
            }
            self.replication_counts.insert(name, count);
        }
    }

    /// Whether a Region is lost now, while another survives.
    pub fn is_in_loss(&self) -> bool {
        self.losses.last().is_some_and(|it| it.to_ms == u64::MAX)
    }

    /// Returns zero if no Region has been lost.
    pub(super) fn first_loss_ms(&self) -> u64 {
        self.losses.first().map_or(0, |it| it.from_ms)
    }

    /// Returns the Regions that have been lost at any time.
    pub fn lost_regions(&self) -> BTreeSet<Region> {
        BTreeSet::from_iter(self.losses.iter().flat_map(|it| it.lost.clone()))
    }

    /// Whether a `run` step has changed something through the API.
    pub fn has_runbook_write(&self) -> bool {
        self.requests
            .of(RequestSource::Runbook)
            .any(|it| it.has_succeeded() && may_write(&it.target.operation))
    }

    /// Whether a request arrived while the command ran.
    pub(super) fn is_during(&self, command: &CommandRun, at_ms: u64) -> bool {
        (command.from_ms..=command.to_ms + self.max_delay_ms).contains(&at_ms)
    }

    /// Returns the keys under which a lost Region wrote the data of these reads.
    pub(super) fn keys_of(&self, reads: &[&Read], loss: &RegionLoss) -> BTreeSet<KeyId> {
        let items = Vec::from_iter(reads.iter().filter_map(|it| it.item));
        let mut keys = self.data.originals(&items, loss, self.first_loss_ms());
        keys.extend(
            reads
                .iter()
                .filter(|it| it.is_of_lost_data(loss))
                .map(|it| it.key.key),
        );
        keys
    }

    /// Whether the application has written the item since it began to serve.
    pub(super) fn is_own_data(&self, item: u64) -> bool {
        let from_ms = self.first_probe.as_ref().map_or(0, |it| it.start);
        self.written.get(&item).is_some_and(|ms| ms + 1 >= from_ms)
    }

    /// Notes what a request of the application has written, and returns what else it has read.
    fn note_items(&mut self, request: &RecordedRequest) -> Vec<u64> {
        let mut read = request.items.read.clone();
        let mut written = request.items.written.clone();
        // Anyone can encrypt under a public key, unseen.
        let is_symmetric = |name: &str| name == "SYMMETRIC_DEFAULT";
        for used in &request.uses {
            if !used.is_presented {
                written.extend(used.fingerprint.filter(|_| used.ciphertext.is_some()));
            } else if !used.caller.is_service()
                && used.algorithm.as_deref().is_none_or(is_symmetric)
            {
                read.extend(used.fingerprint);
            }
        }
        let room = MAX_WRITTEN.saturating_sub(self.written.len());
        self.written
            .extend(written.into_iter().take(room).map(|it| (it, request.at_ms)));
        let first_probe = self.first_probe.as_ref();
        if first_probe.is_none_or(|it| request.at_ms <= it.end) {
            self.first_reads.extend(&read);
        }
        // Requests without items share their entries in the log.
        read.retain(|it| self.first_reads.contains(it) || !self.is_own_data(*it));
        read
    }

    pub(super) fn add(&mut self, request: RecordedRequest) {
        let source = self.attribute(&request);
        let is_own = matches!(source, RequestSource::Application | RequestSource::Check);
        if request.has_unknown_region {
            self.has_unplaced_sts |= is_own;
            return;
        }
        let mut new = UserRequest {
            source,
            items: Vec::new(),
            at_ms: request.at_ms,
            took_ms: request.took_ms,
            target: request.target.clone(),
            context: context_names(&request).map(str::to_owned).collect(),
            is_by_service: request.uses.iter().any(|it| it.caller.is_service()),
            result: request.result.clone(),
            count: 1,
        };
        if is_own && (new.has_succeeded() || new.is_miss()) {
            new.items = self.note_items(&request);
        }
        if !self.requests.add(request.id, new) {
            self.gap = Some("there were more requests than a drill records".to_owned());
        }
        if let Some(loss) =
            loss_at(&self.losses, request.at_ms).filter(|_| source == RequestSource::Application)
        {
            self.contexts.add(&request, loss);
            let target = &request.target;
            let mut known = self.stranded_writes.iter();
            if request
                .copied_to
                .is_some_and(|it| it.is_disjoint(&loss.lost))
                && !loss.lost.contains(&target.region)
                && !known.any(|it| it.has_same_resource(target))
            {
                self.stranded_writes.push(target.clone());
            }
        }
        if let (RequestResult::Refused(code), Some((caller, refused))) =
            (&request.result, request.refused)
            && is_own
        {
            let refusal = Refusal {
                target: request.target.clone(),
                code: code.clone(),
                at_ms: request.at_ms,
                caller,
                request: refused,
                obstacles: None,
            };
            self.refusals.add(refusal);
        }
        let has_succeeded = request.result == RequestResult::Succeeded;
        self.has_short_session |=
            has_succeeded && request.is_short_session && source == RequestSource::Application;
        if let Some(caller) = &request.service_caller
            && is_own
            && has_succeeded
            && self.data.services.contains(&request.target.service)
        {
            self.identities.add(caller);
        }
        if has_succeeded && source == RequestSource::Application {
            let callers = request.uses.iter().map(|it| &it.caller);
            for caller in callers
                .chain(&request.service_caller)
                .filter(|it| !it.is_service())
            {
                if self.used_access_keys.insert(caller.access_key_id.clone()) {
                    self.first_uses_ms.push(request.at_ms);
                }
            }
        }
        let own_ms = is_own.then_some(request.at_ms);
        let setup_ms = (source == RequestSource::Setup).then_some(0);
        for used in request.uses {
            if has_succeeded {
                self.history
                    .add_origin(&used, setup_ms.unwrap_or(request.at_ms));
            }
            if source == RequestSource::Other || self.history.is_self_test(&used, request.at_ms) {
                continue;
            }
            self.data.add(used.clone(), own_ms);
            let item = used
                .ciphertext
                .as_ref()
                .and_then(|it| self.data.position(it));
            if let Some(item) =
                item.filter(|_| used.is_presented && request.target.operation == "ReEncrypt")
            {
                self.data.note_reencrypted(item);
            }
            if let Some(at_ms) = own_ms
                .or(setup_ms)
                .filter(|_| has_succeeded && !used.caller.is_service())
            {
                self.history.add_use(&used, at_ms, item);
            }
            if own_ms.is_some() && has_succeeded {
                self.identities.add(&used.caller);
            }
        }
    }

    fn attribute(&mut self, request: &RecordedRequest) -> RequestSource {
        let app_id = request.app_id.as_deref().unwrap_or_default();
        match (self.command_ends.get(app_id), self.application_from_ms) {
            (Some(end_ms), _) if request.at_ms <= *end_ms => RequestSource::Runbook,
            // Without an application, only the runbook knows the drill's own cluster.
            (_, None) if !self.is_shared => RequestSource::Runbook,
            (_, None) => RequestSource::Other,
            (Some(_), _) => RequestSource::Application,
            _ if app_id == CHECK_ID => RequestSource::Check,
            _ if app_id == APPLICATION_ID => {
                // Until now, the application might have been one that sends no app id.
                if !std::mem::replace(&mut self.has_marked_requests, true) && self.is_shared {
                    self.requests.disown();
                    self.data.disown();
                    self.history.disown();
                    self.contexts = ContextLog::default();
                    self.identities = Identities::default();
                    self.has_unplaced_sts = false;
                    self.has_short_session = false;
                    self.stranded_writes.clear();
                }
                RequestSource::Application
            }
            (_, Some(from_ms)) if request.at_ms < from_ms => RequestSource::Setup,
            _ if self.is_shared && self.has_marked_requests => RequestSource::Other,
            _ => RequestSource::Application,
        }
    }
}

impl SharedEvidence {
    /// Gives access to it.
    pub fn lock(&self) -> MutexGuard<'_, GatewayEvidence> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::{RequestSource::*, *};

    #[test]
    fn on_a_shared_cluster_an_application_that_marks_its_requests_owns_only_those() {
        for (is_shared, unmarked) in [(true, Other), (false, Application)] {
            let mut evidence = GatewayEvidence {
                is_shared,
                application_from_ms: Some(10),
                ..Default::default()
            };
            evidence.set_command_end("step", 50);
            let sent = [
                (5, None, Setup),
                (20, None, unmarked),
                (30, Some(APPLICATION_ID), Application),
                (40, Some("step"), Runbook),
                (45, None, unmarked),
                (60, Some("step"), Application),
            ];
            for (at_ms, app_id, _) in sent {
                let request = serde_json::json!({
                    "id": at_ms, "at_ms": at_ms, "app_id": app_id, "result": "no-response", "uses": [],
                    "target": { "service": "kms", "operation": "Sign", "region": "us-east-1" },
                });
                evidence.add(serde_json::from_value(request).unwrap());
            }
            for (at_ms, _, source) in sent {
                assert!(
                    evidence.requests.of(source).any(|it| it.at_ms == at_ms),
                    "{at_ms}"
                );
            }
        }
    }
}
