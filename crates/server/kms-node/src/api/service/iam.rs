//! Serves the requests of IAM and STS.

use kms_audit::Event;
use kms_engine::{entropy::id_bytes, request_trace::RequestTrace};
use kms_http::{
    ApiError, AuditFailure, Authenticated, Caller, IamAnswer, QueryCall, QueryReply, Refused,
    RefusedCall,
};
use kms_ops::{
    CredentialRef,
    iam::{Action, IamCall, IamError, web_identity},
};
use kms_state::{IdentitySafety, State, UsedService};
use kms_types::Principal;

use super::{
    Service,
    record::{circumstances, identity_of},
};
use crate::{
    api::events,
    audit::{change::ChangeAudit, completion::Completion, iam as iam_audit},
};

impl Service {
    pub(super) async fn carry_out_query(
        &self,
        view: State,
        trace: RequestTrace,
        call: Authenticated<QueryCall>,
        completion: Completion,
    ) -> Result<QueryReply, AuditFailure> {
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
        self.answer_query(view, trace, caller, call, completion)
            .await
    }

    /// A call that a token vouches for, and no signature.
    pub(super) async fn carry_out_web_identity(
        &self,
        view: State,
        trace: RequestTrace,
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
        self.answer_query(view, trace, caller, call, Completion::default())
            .await
            .map(|reply| reply.answer)
    }

    /// Whom the token of a call was made for.
    pub(super) fn bearer(&self, view: &State, call: &QueryCall) -> Result<Principal, IamError> {
        let token = call.params.get("WebIdentityToken").unwrap_or_default();
        let claims = self.issuers.verify(token, view.outside_time())?;
        let bearer = web_identity(view, &call.params, claims)?;
        match self.rates.admit_query(bearer.account(), call.action) {
            true => Ok(bearer),
            false => Err(IamError::Throttled),
        }
    }

    pub(super) async fn answer_query(
        &self,
        view: State,
        mut trace: RequestTrace,
        caller: Caller,
        call: QueryCall,
        completion: Completion,
    ) -> Result<QueryReply, AuditFailure> {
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
        trace.end_span("authenticate");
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
        let stale = origin.stale.as_ref().zip(self.stale_reads.as_ref());
        let decided = match stale.and_then(|(mark, reads)| reads.decide_iam(mark, &call, &view)) {
            Some(answer) => answer.map(|answer| (answer, None)),
            None => self.decider.decide_iam(&call, view, &mut audit).await,
        };
        let changed_in = decided.as_ref().ok().and_then(|(_, epoch)| epoch.clone());
        let mut answer = decided.map(|(answer, _)| answer);
        let change = audit.finish();
        // The records are in the nodes' logs, and not in the state that calls are decided on.
        if action == Action::LookupEvents && answer.is_ok() {
            let group = &self.decider.group;
            let account = call.caller.account();
            let found =
                events::look_up(group, &self.decider.keyring, &call.params, account, now).await;
            answer = found.map(Some);
        }
        trace.end_span("decide");
        let error = answer.as_ref().err().map(ApiError::from);
        let response = answer.as_ref().ok();
        let elements = response.and_then(|answer| iam_audit::response(action, answer));
        // No answer without a durable record, here as well (G1).
        self.conclude(begin(parameters), elements, error.as_ref(), change)
            .await?;
        trace.end_span("record");
        let mut is_replicated = None;
        if let Some(epoch) = changed_in {
            let safety = self.decider.group.confirm_identity_change(&epoch).await;
            is_replicated = Some(safety == IdentitySafety::Safe);
        }
        let error = error.map(|error| error.code);
        self.answered((action.service(), action.name()), &origin, error, trace);
        Ok(QueryReply {
            answer,
            is_replicated,
        })
    }
}
