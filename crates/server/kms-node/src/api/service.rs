//! The KMS API's service: every verified call is decided, recorded, then answered, in this order.
//!
//! Deliberately absent: how a call is decided (`decide.rs`), HTTP, and the verification of
//! signatures.

mod iam;
mod new_replica;
pub(crate) mod record;

use kms_audit::{AuditLog, Event};
use kms_engine::group::READ_DEADLINE;
use kms_engine::{
    decide::{Decider, NOT_ADMITTED},
    entropy::id_bytes,
    request_trace::RequestTrace,
    usage::UsageLog,
};
use kms_http::{
    Admission, Answer, ApiCall, ApiError, AuditFailure, Authenticated, Credentials, IamAnswer,
    KmsService, Origin, QueryCall, QueryReply, Refused, Reply, Throttled,
};
use kms_ops::{AuditFacts, Call, CredentialRef, Error, iam::Action};
use kms_state::{AccessKeyUsage, LastUsage, State, UsedService};
use kms_types::{NodeId, Operation, Principal, Region, RequestId, Timestamp, UsageOperation};
use record::circumstances;
use record::with_facts;
use serde_json::{Map, Value};
use std::{sync::Arc, time::Duration};

use crate::{
    api::{
        calls::Calls, metrics::Metrics, stale_reads::StaleReads,
        unidentified::UnidentifiedRefusals, web_identity::OidcIssuers,
    },
    audit::{
        change::ChangeAudit,
        completion::{Completion, run_to_completion},
        outbox::AuditOutbox,
    },
    keys::credentials::{ConfiguredCredentials, OpenedCredentials, StateCredentials},
    rates::Rates,
    region::readiness::Readiness,
    telemetry::traces::Traces,
};
use record::identity_of;

/// What a caller hears while the last room on the disk is the log's.
const NO_ROOM: &str =
    "The disk of this node is nearly full. Send the request again, or to another node.";
const NO_STORAGE: &str = "This node cannot write to its disk. Send the request to another node.";
const STARTING: &str = "This node is still starting. Send the request again, or to another node.";
const CATCHING_UP: &str = "This node is catching up after an outage. Send the request again.";
/// Requests stop queueing behind an audit write that has taken this long.
const HUNG_AFTER: Duration = Duration::from_secs(5);
/// What a caller hears in a Region that is excluded.
const EXCLUDED: &str = "This Region was removed from its deployment, or rolled back to an \
                        earlier state. Send the request to another Region.";

const BELOW_FLOOR: &str = "The feature level of this Region is too low for this node's release. \
    `meridian status` shows what its raise waits for.";

/// How long refusals without a record may be without a number in the audit log.
const REPORT_PERIOD: Duration = Duration::from_secs(60);

/// One node's API.
pub(crate) struct Service {
    pub(crate) node: NodeId,
    pub(crate) region: Region,
    pub(crate) decider: Arc<Decider>,
    pub(crate) configured: Arc<ConfiguredCredentials>,
    pub(crate) opened: Arc<OpenedCredentials>,
    pub(crate) audit: AuditLog,
    pub(crate) outbox: Arc<AuditOutbox>,
    pub(crate) readiness: Arc<Readiness>,
    pub(crate) rates: Arc<Rates>,
    pub(crate) usage: Arc<UsageLog>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) unidentified: Arc<UnidentifiedRefusals>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) traces: Option<Traces>,
    pub(crate) issuers: Arc<OidcIssuers>,
    pub(crate) stale_reads: Option<Arc<StaleReads>>,
}

/// A call's view of the state, with the service behind it.
struct Admitted {
    service: Arc<Service>,
    trace: RequestTrace,
    credentials: StateCredentials,
}

impl Service {
    /// The view that a call is verified and decided in, if this node serves.
    pub(crate) async fn serving_view(&self) -> Result<State, Error> {
        // Every call writes, if only its audit record.
        if self.readiness.lacks_room() {
            return Err(Error::Unavailable(NO_ROOM));
        }
        if self.is_audit_hung() || self.decider.group.has_lost_files() {
            return Err(Error::Unavailable(NO_STORAGE));
        }
        // Asked first: without being admitted there is no leader to confirm a view with.
        if !self.decider.group.takes_part().await {
            return Err(Error::Unavailable(NOT_ADMITTED));
        }
        // Boxed: every request would carry room for it.
        let group = &self.decider.group;
        if group.check_floor().is_err()
            && Box::pin(group.floor_within(READ_DEADLINE)).await.is_err()
        {
            return Err(Error::Unavailable(BELOW_FLOOR));
        }
        if !self.readiness.is_checked() && !Box::pin(self.readiness.until_checked()).await {
            return Err(Error::Unavailable(STARTING));
        }
        let catch_up = &self.readiness.catch_up;
        let covered = catch_up.covered();
        // Credentials are looked up in this view as well: one that was taken away before the call
        // began is refused (B1).
        let mut view = self.decider.view().await?;
        // After the view, because the request may have waited there for the quorum to return.
        if catch_up.start_if_due() || catch_up.covered() != covered {
            if !Box::pin(self.readiness.until_checked()).await {
                return Err(Error::Unavailable(CATCHING_UP));
            }
            view = self.decider.view().await?;
        }
        // The state may have been empty until the view was taken.
        if group.check_floor().is_err() {
            return Err(Error::Unavailable(BELOW_FLOOR));
        }
        if view.is_excluded() {
            return Err(Error::Unavailable(EXCLUDED));
        }
        // A Region that has just started, or was off, would take every signature for one of another
        // time.
        if !self.readiness.has_moved(&view) {
            self.readiness.until_moved().await;
            return self.decider.view().await;
        }
        Ok(view)
    }

    fn is_audit_hung(&self) -> bool {
        self.audit.writes().busy_for > Some(HUNG_AFTER)
    }

    async fn carry_out(
        &self,
        view: State,
        mut trace: RequestTrace,
        call: Box<Authenticated<ApiCall>>,
        completion: Completion,
    ) -> Result<Answer, AuditFailure> {
        trace.end_span("authenticate");
        let (caller, asked) = call.into_parts();
        self.note_access_key(&caller.credential, UsedService::Kms);
        let origin = &asked.origin;
        let operation = asked.request.operation();
        let call = Call {
            request: asked.request,
            caller: caller.principal.clone(),
            credential: caller.credential.clone(),
            request_id: origin.request_id,
            node: self.node,
            circumstances: circumstances(origin, caller.via.clone(), &self.decider.settings),
        };
        let mut facts = AuditFacts::default();
        // Drawn here, because GetKeyLastUsage names the record of the last use.
        let event_id = id_bytes();
        let begin = |parameters| {
            let identity = identity_of(&caller);
            let record = self.begin(Event::Call(operation), identity, origin, event_id);
            record.request_parameters(parameters)
        };
        let parameters = asked.audit_parameters;
        let draft = |facts: &AuditFacts| {
            let record = with_facts(begin(parameters.clone()), facts);
            record.build().to_json()
        };
        let mut audit = ChangeAudit::new(&self.outbox, &completion, event_id, &draft);
        let stale = match origin.stale.as_ref().zip(self.stale_reads.as_ref()) {
            Some((mark, reads)) => {
                Box::pin(
                    reads
                        .clone()
                        .decide(mark.clone(), call.clone(), view.clone()),
                )
                .await
            }
            None => None,
        };
        let answer = match stale {
            Some((answer, stale_facts)) => {
                facts = stale_facts;
                answer
            }
            None => {
                self.decider
                    .decide(&call, view, &mut facts, &mut trace, Some(&mut audit))
                    .await
            }
        };
        let change = audit.finish();
        trace.end_span("decide");
        let error = answer.as_ref().err().map(ApiError::from);
        let durable = {
            let record = with_facts(begin(parameters), &facts);
            let response = answer.as_ref().ok();
            let elements = response.and_then(|response| facts.response_elements(response));
            self.conclude(record, elements, error.as_ref(), change)
        };
        // The record is durable before the answer leaves, or there is no answer (invariant G1).
        durable.await?;
        trace.end_span("record");
        new_replica::await_delivery(&self.decider, answer.as_ref().ok()).await;
        let error = error.map(|error| error.code);
        self.answered(("KMS", operation.name()), origin, error, trace);
        // A call whose record failed was not answered, and is no use of the key.
        if answer.is_ok() {
            self.note_use(operation, &facts, origin.request_id, event_id);
        }
        Ok(answer)
    }

    /// For the figures, and for whoever follows this one call.
    fn answered(
        &self,
        call: (&'static str, &'static str),
        origin: &Origin,
        error: Option<&'static str>,
        trace: RequestTrace,
    ) {
        self.calls.answered(call.1, error, trace.began.elapsed());
        if let Some(traces) = &self.traces {
            traces.note(call, origin.request_id, origin.trace, error, trace);
        }
    }

    /// Successful cryptography counts as use of every key it took; a dry run never succeeds.
    pub(crate) fn note_use(
        &self,
        operation: Operation,
        facts: &AuditFacts,
        request: RequestId,
        event_id: [u8; 16],
    ) {
        let Some(operation) = UsageOperation::of(operation) else {
            return;
        };
        let at = self.decider.group.applied().state.calendar_time();
        let last = LastUsage {
            at,
            operation,
            request,
            event: RequestId::from_random(event_id),
        };
        facts
            .resources
            .iter()
            .for_each(|arn| self.usage.note(arn.key, last));
    }

    /// Every verified request counts as use of the access key, whatever becomes of it.
    fn note_access_key(&self, credential: &CredentialRef, service: UsedService) {
        if let CredentialRef::AccessKey(id) = credential {
            let at = self.decider.group.applied().state.calendar_time();
            self.usage
                .note_access_key(id, AccessKeyUsage { at, service });
        }
    }
}

impl KmsService for Service {
    fn admit(self: Arc<Self>) -> Reply<'static, Result<Box<dyn Admission>, Error>> {
        let mut trace = RequestTrace::begin(self.traces.is_some());
        Box::pin(async move {
            let view = self.serving_view().await?;
            let configured = self.configured.clone();
            let keyring = self.decider.keyring.clone();
            let settings = self.decider.settings.clone();
            let opened = self.opened.clone();
            let credentials = StateCredentials {
                configured,
                keyring,
                settings,
                opened,
                view,
            };
            trace.end_span("confirm");
            Ok(Box::new(Admitted {
                service: self,
                trace,
                credentials,
            }) as Box<dyn Admission>)
        })
    }

    fn request_id(&self) -> RequestId {
        RequestId::from_random(id_bytes())
    }

    fn ready(&self) -> bool {
        self.readiness.is_ready()
    }

    fn unconfirmed_jump_s(&self) -> u64 {
        self.readiness.unconfirmed_jump_s()
    }

    fn identity_epoch(&self) -> Option<u64> {
        self.readiness.identity_epoch()
    }

    fn metrics(&self) -> String {
        self.metrics.page(self)
    }

    fn throttle(
        &self,
        caller: &Principal,
        operation: Operation,
        object: &Map<String, Value>,
    ) -> Result<(), Throttled> {
        let state = &self.decider.group.applied().state;
        match self.rates.admit(state, caller.account(), operation, object) {
            true => Ok(()),
            false => Err(Throttled),
        }
    }

    fn throttle_query(&self, caller: &Principal, action: Action) -> Result<(), Throttled> {
        match self.rates.admit_query(caller.account(), action) {
            true => Ok(()),
            false => Err(Throttled),
        }
    }

    fn refused(&self, refused: Refused) -> Reply<'_, Result<(), AuditFailure>> {
        self.calls.note_received();
        Box::pin(self.record_refusal(refused))
    }
}

impl Admission for Admitted {
    fn now(&self) -> Timestamp {
        // Clients sign by real clocks, also where Region time is virtual (B5, docs/adr/0008).
        self.credentials.view.outside_time()
    }

    fn calendar_time(&self) -> Timestamp {
        self.credentials.view.calendar_time()
    }

    fn credentials(&self) -> &dyn Credentials {
        &self.credentials
    }

    fn identity_home(&self) -> Option<Region> {
        self.credentials
            .view
            .identity_home()
            .map(|(home, _)| home.clone())
    }

    fn call(
        self: Box<Self>,
        call: Box<Authenticated<ApiCall>>,
    ) -> Reply<'static, Result<Answer, AuditFailure>> {
        self.service.calls.note_received();
        run_to_completion(|completion| {
            Box::pin(async move {
                let view = self.credentials.view.clone();
                self.service
                    .carry_out(view, self.trace, call, completion)
                    .await
            })
        })
    }

    fn web_identity(
        self: Box<Self>,
        call: QueryCall,
    ) -> Reply<'static, Result<IamAnswer, AuditFailure>> {
        self.service.calls.note_received();
        Box::pin(async move {
            self.service
                .carry_out_web_identity(self.credentials.view.clone(), self.trace, call)
                .await
        })
    }

    fn query(
        self: Box<Self>,
        call: Authenticated<QueryCall>,
    ) -> Reply<'static, Result<QueryReply, AuditFailure>> {
        self.service.calls.note_received();
        run_to_completion(|completion| {
            Box::pin(async move {
                let view = self.credentials.view.clone();
                self.service
                    .carry_out_query(view, self.trace, call, completion)
                    .await
            })
        })
    }
}
