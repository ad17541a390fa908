//! The KMS API's service: every verified call is decided, recorded, then answered, in this order.
//!
//! Deliberately absent: how a call is decided (`decide.rs`), HTTP, and the verification of
//! signatures.

mod completion;

pub(crate) use completion::Completion;

use futures::TryFutureExt;
use kms_audit::{
    AuditError, AuditLog, Event, Record, RecordBuilder, SessionIssuer, Source, TlsDetails,
    UserIdentity,
};
use kms_http::{
    Admission, Answer, ApiCall, ApiError, AuditFailure, Authenticated, Caller, Credentials,
    IamAnswer, KmsService, Origin, QueryCall, Refused, RefusedCall, Reply, Throttled,
};
use kms_ops::{
    AuditFacts, Call, Circumstances, CredentialRef, Error, Transport,
    iam::{Action, IamCall, IamError, web_identity},
};
use kms_state::{AccessKeyUsage, LastUsage, State, UsedService};
use kms_types::{
    AliasArn, NodeId, Operation, Principal, Region, RequestId, ServicePrincipal, Timestamp,
    UsageOperation,
};
use serde_json::{Map, Value};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::completion::run_to_completion;
use crate::{
    audit_change::{Change, ChangeAudit, Effect},
    audit_outbox::AuditOutbox,
    calls::Calls,
    credentials::{ConfiguredCredentials, OpenedCredentials, StateCredentials},
    decide::Decider,
    entropy::id_bytes,
    events, iam_audit,
    metrics::Metrics,
    rates::Rates,
    readiness::Readiness,
    traces::{Course, Traces},
    unidentified::UnidentifiedRefusals,
    usage::UsageLog,
    web_identity::OidcIssuers,
};

/// What a caller hears from a node that takes no part in its Region; why is in the node's log and
/// status.
pub(crate) const NOT_ADMITTED: &str =
    "This node takes no part in its Region. Send the request to another node.";
/// What a caller hears while the last room on the disk is the log's.
const NO_ROOM: &str =
    "The disk of this node is nearly full. Send the request again, or to another node.";
/// What a caller hears in a Region that is excluded.
const EXCLUDED: &str = "This Region was removed from its deployment, or went back to an earlier \
                        state. Send the request to another Region.";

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
}

/// A call's view of the state, with the service behind it.
struct Admitted {
    service: Arc<Service>,
    course: Course,
    credentials: StateCredentials,
}

impl Service {
    /// The view that a call is verified and decided in, if this node serves.
    pub(crate) async fn serving_view(&self) -> Result<State, Error> {
        // Every call writes, if only its audit record.
        if self.readiness.lacks_room() {
            return Err(Error::Unavailable(NO_ROOM));
        }
        // Asked first: without being admitted there is no leader to confirm a view with.
        if !self.decider.group.takes_part().await {
            return Err(Error::Unavailable(NOT_ADMITTED));
        }
        // Credentials are looked up in this view as well: one that was taken away before the call
        // began is refused (B1).
        let view = self.decider.view().await?;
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

    async fn carry_out(
        &self,
        view: State,
        mut course: Course,
        call: Box<Authenticated<ApiCall>>,
        completion: Completion,
    ) -> Result<Answer, AuditFailure> {
        course.passed("authenticate");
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
        let answer = self
            .decider
            .decide(&call, view, &mut facts, &mut course, Some(&mut audit))
            .await;
        let change = audit.finish();
        course.passed("decide");
        let error = answer.as_ref().err().map(ApiError::from);
        let durable = {
            let record = with_facts(begin(parameters), &facts);
            let response = answer.as_ref().ok();
            let elements = response.and_then(|response| facts.response_elements(response));
            self.conclude(record, elements, error.as_ref(), change)
        };
        // The record is durable before the answer leaves, or there is no answer (invariant G1).
        durable.await?;
        course.passed("record");
        let error = error.map(|error| error.code);
        self.answered(("KMS", operation.name()), origin, error, course);
        // A call whose record failed was not answered, and is no use of the key.
        if answer.is_ok() {
            self.note_use(operation, &facts, origin.request_id, event_id);
        }
        Ok(answer)
    }

    async fn carry_out_query(
        &self,
        view: State,
        course: Course,
        call: Authenticated<QueryCall>,
        completion: Completion,
    ) -> Result<IamAnswer, AuditFailure> {
        let (caller, call) = call.into_parts();
        let used = match call.action.service() {
            "sts" => Some(UsedService::Sts),
            "iam" => Some(UsedService::Iam),
            // Stored records have no word for other services.
            _ => None,
        };
        if let Some(used) = used {
            self.note_access_key(&caller.credential, used);
        }
        self.answer_query(view, course, caller, call, completion)
            .await
    }

    /// A call that a token vouches for, and no signature.
    async fn carry_out_web_identity(
        &self,
        view: State,
        course: Course,
        call: QueryCall,
    ) -> Result<IamAnswer, AuditFailure> {
        let principal = match self.bearer(&view, &call) {
            Ok(principal) => principal,
            Err(error) => {
                let refused = Refused {
                    origin: call.origin,
                    call: RefusedCall::Action(call.action),
                    caller: None,
                    claimed_access_key_id: None,
                    error: ApiError::from(&error),
                    audit_parameters: iam_audit::parameters(&call.params),
                };
                self.record_refusal(refused).await?;
                return Ok(Err(error));
            }
        };
        let caller = Caller {
            credential: CredentialRef::Configured(principal.clone()),
            principal,
            via: None,
            access_key_id: String::new(),
        };
        // Sessions are signed, not stored: this request proposes nothing.
        self.answer_query(view, course, caller, call, Completion::default())
            .await
    }

    /// Whom the token of a call was made for.
    fn bearer(&self, view: &State, call: &QueryCall) -> Result<Principal, IamError> {
        let token = call.params.get("WebIdentityToken").unwrap_or_default();
        let claims = self.issuers.verify(token, view.outside_time())?;
        let bearer = web_identity(view, &call.params, claims)?;
        match self.rates.admit_query(bearer.account(), call.action) {
            true => Ok(bearer),
            false => Err(IamError::Throttled),
        }
    }

    async fn answer_query(
        &self,
        view: State,
        mut course: Course,
        caller: Caller,
        call: QueryCall,
        completion: Completion,
    ) -> Result<IamAnswer, AuditFailure> {
        let QueryCall {
            action,
            params,
            origin,
        } = call;
        let parameters = iam_audit::parameters(&params);
        let circumstances = circumstances(&origin, caller.via.clone(), &self.decider.settings);
        let request_id = origin.request_id;
        let node = self.node;
        let call = IamCall {
            action,
            params,
            caller: caller.principal.clone(),
            credential: caller.credential.clone(),
            request_id,
            node,
            circumstances,
        };
        let now = view.calendar_time();
        course.passed("authenticate");
        let event = Event::Query {
            service: action.service(),
            action: action.name(),
        };
        let event_id = id_bytes();
        let begin = |parameters| {
            let record = self.begin(event, identity_of(&caller), &origin, event_id);
            record.request_parameters(parameters)
        };
        let draft = |answer: &kms_ops::iam::Answer| {
            let elements = iam_audit::response(action, answer).unwrap_or_default();
            let record = begin(parameters.clone()).response_elements(elements);
            record.build().to_json()
        };
        let mut audit = ChangeAudit::new(&self.outbox, &completion, event_id, &draft);
        let mut answer = self.decider.decide_iam(&call, view, &mut audit).await;
        let change = audit.finish();
        // The records are in the nodes' logs, and not in the state that calls are decided on.
        if action == Action::LookupEvents && answer.is_ok() {
            let group = &self.decider.group;
            let account = call.caller.account();
            let found =
                events::look_up(group, &self.decider.keyring, &call.params, account, now).await;
            answer = found.map(Some);
        }
        course.passed("decide");
        let error = answer.as_ref().err().map(ApiError::from);
        let response = answer.as_ref().ok();
        let elements = response.and_then(|answer| iam_audit::response(action, answer));
        // No answer without a durable record, here as well (G1).
        self.conclude(begin(parameters), elements, error.as_ref(), change)
            .await?;
        course.passed("record");
        let error = error.map(|error| error.code);
        self.answered((action.service(), action.name()), &origin, error, course);
        Ok(answer)
    }

    /// Completes the record of a decided request with its result, and writes it.
    fn conclude<'s>(
        &'s self,
        mut record: RecordBuilder<'_>,
        response_elements: Option<Value>,
        error: Option<&ApiError>,
        change: Change,
    ) -> impl Future<Output = Result<(), AuditFailure>> + use<'s> {
        let Change { effect, mut claim } = change;
        if let Some(elements) = response_elements {
            record = record.response_elements(elements);
        }
        if let Some(error) = error {
            record = record.error(error.code, error.message.as_deref().unwrap_or_default());
        }
        let is_in_doubt = effect != Effect::None && error.is_some_and(|error| error.status >= 500);
        if is_in_doubt {
            record = record.outcome_unknown();
        }
        let record = record.build();
        // A change that took effect should not be on record as a failure, so the record waits for
        // the outcome. Other Regions may take arbitrarily long to decide theirs.
        let written = if is_in_doubt
            && effect != Effect::AwaitsRegions
            && let Ok(failure) = serde_json::to_value(&record)
            && let Some(claim) = claim.take()
        {
            claim.write_unless_committed(failure, self.decider.group.record_time());
            None
        } else {
            Some(self.append(record))
        };
        async move {
            if let Some(written) = written {
                written.await?;
            }
            if let Some(claim) = claim {
                claim.written();
            }
            Ok(())
        }
    }

    /// For the figures, and for whoever follows this one call.
    fn answered(
        &self,
        call: (&'static str, &'static str),
        origin: &Origin,
        error: Option<&'static str>,
        course: Course,
    ) {
        self.calls.answered(call.1, error, course.began.elapsed());
        if let Some(traces) = &self.traces {
            traces.note(call, origin.request_id, origin.trace, error, course);
        }
    }

    /// A node whose audit log fails takes no more calls (failure case 28).
    pub(crate) fn append<'s>(
        &'s self,
        record: Record<'_>,
    ) -> impl Future<Output = Result<(), AuditFailure>> + use<'s> {
        self.audit.append(record).map_err(|error| {
            tracing::error!(%error, "audit record not written; the call fails");
            // A full disk has room again some time; any other failure is for good.
            if !matches!(error, AuditError::Full { .. }) {
                self.readiness.refuse();
            }
            AuditFailure
        })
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

    async fn record_refusal(&self, refused: Refused) -> Result<(), AuditFailure> {
        // Who is identified is answerable for its calls, and has a record of each (G3).
        let left_out = match &refused.caller {
            Some(_) => 0,
            None => match self.unidentified.count(refused.error.code, Instant::now()) {
                Some(left_out) => left_out,
                None => return Ok(()),
            },
        };
        // Strangers must not fill what the log needs (G3); the node's metrics say that it refuses.
        if refused.caller.is_none() && self.readiness.lacks_room() {
            return Ok(());
        }
        if refused.caller.is_some() {
            let operation = match &refused.call {
                RefusedCall::Unknown => "",
                RefusedCall::Operation(operation) => operation.name(),
                RefusedCall::Action(action) => action.name(),
            };
            self.calls.refused(operation, refused.error.code);
        }
        let event = match refused.call {
            RefusedCall::Unknown => Event::Operator("UnidentifiedRequest"),
            RefusedCall::Operation(operation) => Event::Call(operation),
            RefusedCall::Action(action) => Event::Query {
                service: action.service(),
                action: action.name(),
            },
        };
        let identity = match &refused.caller {
            Some(caller) => identity_of(caller),
            None => UserIdentity::unknown(refused.claimed_access_key_id.as_deref()),
        };
        let record = self
            .begin(event, identity, &refused.origin, id_bytes())
            .request_parameters(refused.audit_parameters)
            .error(
                refused.error.code,
                refused.error.message.as_deref().unwrap_or_default(),
            );
        let record = match left_out {
            0 => record,
            count => record.refusals_left_out(count),
        };
        self.append(record.build()).await
    }

    /// Runs until `stop`: what was left out and is followed by no refusal of its kind is recorded
    /// as a number.
    pub(crate) async fn report_unidentified(&self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let _ = stop
                .run_until_cancelled(tokio::time::sleep(REPORT_PERIOD))
                .await;
            for (code, count) in self.unidentified.take_unreported() {
                let event = Event::Operator("UnidentifiedRequest");
                let time = self.decider.group.record_time();
                let record = Record::builder(
                    event,
                    UserIdentity::unknown(None),
                    time,
                    &self.region,
                    id_bytes(),
                );
                let record = record.error(code, "").refusals_left_out(count);
                // A log that fails has refused further calls: nobody waits for this one.
                let _ = self.append(record.build()).await;
            }
        }
    }

    pub(crate) fn begin<'a>(
        &self,
        event: Event,
        identity: UserIdentity<'a>,
        origin: &'a Origin,
        event_id: [u8; 16],
    ) -> RecordBuilder<'a> {
        let time = self.decider.group.record_time();
        let record = Record::builder(event, identity, time, &self.region, event_id)
            .client(
                Source::Address(origin.source_ip),
                origin.user_agent.as_deref().unwrap_or_default(),
            )
            .request_id(origin.request_id);
        match tls_details(origin) {
            Some(details) => record.tls(details),
            None => record,
        }
    }
}

/// The caller as the record shows it.
fn identity_of(caller: &Caller) -> UserIdentity<'_> {
    let identity = with_session(caller);
    match &caller.via {
        Some(service) => identity.invoked_by(&service.name),
        None => identity,
    }
}

/// With the session that the credential stands for.
fn with_session(caller: &Caller) -> UserIdentity<'_> {
    let principal = &caller.principal;
    let verified = UserIdentity::verified(principal, &caller.access_key_id);
    let CredentialRef::Session(session) = &caller.credential else {
        return verified;
    };
    let issuer = match principal {
        Principal::AssumedRole(role) => Some(SessionIssuer::Role(role)),
        Principal::FederatedUser { .. } => Some(SessionIssuer::Caller(&session.issuer)),
        Principal::Root { .. }
        | Principal::User(_)
        | Principal::Service(_)
        | Principal::WebIdentity(_) => None,
    };
    let identity = verified.session(session.issued_at, issuer.as_ref());
    match &session.issuer {
        Principal::WebIdentity(bearer) => identity.federated_by(bearer),
        _ => identity,
    }
}

fn tls_details(origin: &Origin) -> Option<TlsDetails<'_>> {
    let session = origin.tls?;
    Some(TlsDetails {
        tls_version: session.version,
        cipher_suite: session.cipher_suite,
        key_exchange: session.key_exchange,
        client_provided_host_header: origin.host.as_deref().unwrap_or_default(),
    })
}

pub(crate) fn circumstances(
    origin: &Origin,
    via: Option<Arc<ServicePrincipal>>,
    settings: &kms_ops::Settings,
) -> Circumstances {
    Circumstances {
        source_ip: Some(origin.source_ip),
        user_agent: origin.user_agent.clone(),
        referer: origin.referer.clone(),
        // AWS takes no call without TLS, and policies there rely on it.
        transport: match origin.is_encrypted || settings.twin.is_some() {
            true => Transport::Tls,
            false => Transport::Plain,
        },
        via,
        supplied: settings.supplied(origin.twin_conditions.as_deref()),
    }
}

/// Adds what the decision has found out.
pub(crate) fn with_facts<'a>(
    mut record: RecordBuilder<'a>,
    facts: &AuditFacts,
) -> RecordBuilder<'a> {
    for arn in &facts.resources {
        record = record.key(arn);
    }
    for alias in facts
        .aliases
        .iter()
        .filter_map(|text| text.parse::<AliasArn>().ok())
    {
        record = record.alias(&alias);
    }
    if let Some(id) = &facts.key_material_id {
        record = record.key_material_id(id);
    }
    if let Some(id) = &facts.grant_id {
        record = record.grant_id(id);
    }
    if let Some(recipient) = &facts.recipient {
        record = record.attested_recipient(&recipient.module_id, recipient.image_digest.as_deref());
    }
    if let Some(store) = &facts.key_store {
        let members = [
            ("customKeyStoreId", Some(&store.id)),
            ("customKeyStoreName", Some(&store.name)),
            ("clusterId", store.cluster_id.as_ref()),
            ("xksKeyId", store.xks_key_id.as_ref()),
        ];
        let known = members
            .into_iter()
            .filter_map(|(name, value)| Some((name.into(), value?.as_str().into())));
        record = record.additional_event_data(known.collect());
    }
    record
}

impl KmsService for Service {
    fn admit(self: Arc<Self>) -> Reply<'static, Result<Box<dyn Admission>, Error>> {
        let mut course = Course::begin(self.traces.is_some());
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
            course.passed("confirm");
            Ok(Box::new(Admitted {
                service: self,
                course,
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

    fn metrics(&self) -> String {
        self.metrics.page()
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
        Box::pin(self.record_refusal(refused))
    }
}

impl Admission for Admitted {
    fn now(&self) -> Timestamp {
        // Clients sign by real clocks, also where Region time is virtual (B5, docs/adr/0008).
        self.credentials.view.outside_time()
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
        run_to_completion(|completion| {
            Box::pin(async move {
                let view = self.credentials.view.clone();
                self.service
                    .carry_out(view, self.course, call, completion)
                    .await
            })
        })
    }

    fn web_identity(
        self: Box<Self>,
        call: QueryCall,
    ) -> Reply<'static, Result<IamAnswer, AuditFailure>> {
        Box::pin(async move {
            self.service
                .carry_out_web_identity(self.credentials.view.clone(), self.course, call)
                .await
        })
    }

    fn query(
        self: Box<Self>,
        call: Authenticated<QueryCall>,
    ) -> Reply<'static, Result<IamAnswer, AuditFailure>> {
        run_to_completion(|completion| {
            Box::pin(async move {
                let view = self.credentials.view.clone();
                self.service
                    .carry_out_query(view, self.course, call, completion)
                    .await
            })
        })
    }
}
