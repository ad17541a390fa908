//! Builds and appends the audit record of a request.

use futures::TryFutureExt;
use kms_audit::{
    AuditError, Event, Record, RecordBuilder, SessionIssuer, Source, TlsDetails, UserIdentity,
};
use kms_engine::entropy::id_bytes;
use kms_http::{ApiError, AuditFailure, Caller, Origin, Refused, RefusedCall};
use kms_ops::{AuditFacts, Circumstances, CredentialRef, Transport};
use kms_types::{AliasArn, Principal, ServicePrincipal};
use serde_json::Value;
use std::sync::Arc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{REPORT_PERIOD, Service};
use crate::audit::change::{Change, Effect};

impl Service {
    /// Completes the record of a decided request with its result, and writes it.
    pub(super) fn conclude<'s>(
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
            // This request's own writes may have been the first to notice.
            match self.decider.group.has_lost_files() {
                true => Err(AuditFailure),
                false => Ok(()),
            }
        }
    }

    /// A node whose audit log fails takes no more calls (failure case 28).
    pub(crate) fn append<'s>(
        &'s self,
        record: Record<'_>,
    ) -> impl Future<Output = Result<(), AuditFailure>> + use<'s> {
        self.audit.append(record).map_err(|error| {
            tracing::error!(%error, "cannot write the audit record; the request fails");
            // A full disk has room again some time; any other failure is for good.
            if !matches!(error, AuditError::Full { .. }) {
                self.readiness.refuse();
            }
            AuditFailure
        })
    }

    pub(super) async fn record_refusal(&self, refused: Refused) -> Result<(), AuditFailure> {
        if self.is_audit_hung() {
            return Err(AuditFailure);
        }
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
pub(super) fn identity_of(caller: &Caller) -> UserIdentity<'_> {
    let identity = with_session(caller);
    match &caller.via {
        Some(service) => identity.invoked_by(&service.name),
        None => identity,
    }
}

/// With the session that the credential stands for.
pub(super) fn with_session(caller: &Caller) -> UserIdentity<'_> {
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

pub(super) fn tls_details(origin: &Origin) -> Option<TlsDetails<'_>> {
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
