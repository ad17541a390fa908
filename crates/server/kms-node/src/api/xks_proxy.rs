//! The port on which another KMS uses keys of this Region [XKS] (docs/adr/0052): path, signature,
//! rate, body, view, decision, audit record, answer, in this order.

mod tenant;

pub(crate) use tenant::Tenant;

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use kms_audit::{Event, UserIdentity};
use kms_crypto::KeyMaterial;
use kms_engine::entropy::{OsEntropy, id_bytes};
use kms_http::{
    ApiError, KmsService, Origin, Refused, RefusedCall, Reply, TransportError,
    server::{Answered, Protocol, Received},
};
use kms_ops::{AuditFacts, Call, CredentialRef, Env, KeyRing};
use kms_types::{Entropy, KeyId, KeyIdKind, KeySpec, Operation, RequestId};
use kms_xks::{
    ErrorName, XksError,
    proxy::{self, Api, Parsed, Route},
};
use serde_json::{Map, Value, json};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

use crate::api::service::{
    Service,
    record::{circumstances, with_facts},
};

/// How soon other credentials are noticed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(crate) struct XksProxy {
    pub(crate) service: Arc<Service>,
    pub(crate) tenants: Vec<Tenant>,
}

/// A request that a tenant has signed.
struct Verified<'a> {
    tenant: &'a Tenant,
    access_key_id: String,
    route: Route<'a>,
    body: &'a [u8],
    origin: &'a Origin,
}

type Outcome = Result<Response<Bytes>, XksError>;

impl Protocol for XksProxy {
    fn most_body_bytes(&self) -> usize {
        kms_xks::MOST_BODY_BYTES
    }

    fn request_id(&self) -> RequestId {
        self.service.request_id()
    }

    fn answer<'a>(&'a self, request: Received<'a>) -> Reply<'a, Answered> {
        Box::pin(async move {
            let (outcome, is_verified) = match self.unsigned(&request) {
                Some(status) => (Ok(proxy::empty(status)), false),
                None => match self.verify(&request) {
                    Ok(verified) => (self.serve(&verified).await, true),
                    Err(error) => (Err(self.refuse(&request.origin, error).await), false),
                },
            };
            let response = outcome.unwrap_or_else(|error| proxy::refusal(&error));
            Answered {
                response,
                is_verified,
            }
        })
    }
}

impl XksProxy {
    /// Takes up changed credentials, until it is dropped.
    pub(crate) async fn follow(self: Arc<Self>) {
        loop {
            sleep(LOOK_EVERY).await;
            self.tenants.iter().for_each(Tenant::reload);
        }
    }

    /// The probe of a load balancer, and methods that the protocol does not have.
    fn unsigned(&self, request: &Received<'_>) -> Option<StatusCode> {
        match (&request.head.method, request.head.uri.path()) {
            (&Method::POST, _) => None,
            (&Method::GET, "/ready") if self.service.ready() => Some(StatusCode::OK),
            (&Method::GET, "/ready") => Some(StatusCode::SERVICE_UNAVAILABLE),
            (_, path) => Route::of(path).map(|_| StatusCode::METHOD_NOT_ALLOWED),
        }
    }

    fn verify<'a>(&'a self, request: &'a Received<'a>) -> Result<Verified<'a>, XksError> {
        let unknown = || ErrorName::InvalidUriPath.because("no such path");
        let route = Route::of(request.head.uri.path()).ok_or_else(unknown)?;
        let tenant = self
            .tenants
            .iter()
            .find(|tenant| tenant.prefix == route.prefix);
        let tenant = tenant.ok_or_else(unknown)?;
        let body = request.body.map_err(|error| match error {
            TransportError::TooLarge { .. } => ErrorName::UnsupportedOperation.because(error),
            _ => ErrorName::DependencyTimeout.because(error),
        })?;
        // Before a view, so that a stranger costs no round trip to the leader.
        let now = self.service.decider.group.applied().state.outside_time();
        let access_key_id = tenant.verify(request.head, body, now).map_err(|error| {
            // On a node that is cut off the time stands still: its caller is to try another.
            match self.service.ready() {
                true => ErrorName::AuthenticationFailed.because(error),
                false => ErrorName::DependencyTimeout.because("this node is not serving requests"),
            }
        })?;
        Ok(Verified {
            tenant,
            access_key_id,
            route,
            body,
            origin: &request.origin,
        })
    }

    /// Strangers are counted and sampled, as on the port of the API (G3).
    async fn refuse(&self, origin: &Origin, error: XksError) -> XksError {
        let refused = Refused {
            origin: origin.clone(),
            call: RefusedCall::Unknown,
            caller: None,
            claimed_access_key_id: None,
            error: ApiError {
                status: 400,
                code: error.name.as_str(),
                message: Some(error.message.as_str().into()),
            },
            audit_parameters: Value::Null,
        };
        // It is refused with a record or without.
        let _ = self.service.refused(refused).await;
        error
    }

    async fn serve(&self, request: &Verified<'_>) -> Outcome {
        let began = Instant::now();
        let parsed = request
            .tenant
            .admit()
            .and_then(|()| request.route.parse(request.body));
        let mut facts = AuditFacts::default();
        let outcome = match &parsed {
            Ok(parsed) => self.decide(request, parsed, &mut facts).await,
            Err(error) => Err(error.clone()),
        };
        // Durable before the answer leaves, or there is no answer (G1).
        self.record(request, parsed.as_ref().ok(), &facts, &outcome)
            .await?;
        let error = outcome.as_ref().err().map(|error| error.name.as_str());
        self.service
            .calls
            .answered(names(request.route.api).0, error, began.elapsed());
        outcome
    }

    async fn decide(
        &self,
        verified: &Verified<'_>,
        parsed: &Parsed,
        facts: &mut AuditFacts,
    ) -> Outcome {
        let Service {
            decider,
            region,
            node,
            ..
        } = &*self.service;
        let view = self.service.serving_view().await;
        let Some(request) = &parsed.request else {
            let serves = view.is_ok() && self.wraps_a_test_key().is_some();
            return Ok(proxy::health(
                format!("{region}/{node}"),
                decider.group.member_ids().len(),
                serves,
            ));
        };
        let view = view.map_err(|error| ErrorName::DependencyTimeout.because(error))?;
        let usage = verified.tenant.usage_of(&request.key_id);
        usage.check(verified.route.api)?;
        let caller = &verified.tenant.principal;
        let call = Call {
            request: request.like(),
            caller: caller.clone(),
            credential: CredentialRef::Configured(caller.clone()),
            request_id: verified.origin.request_id,
            node: *node,
            circumstances: circumstances(verified.origin, None, &decider.settings),
        };
        let mut env = Env {
            entropy: &mut OsEntropy,
            keyring: &*decider.keyring,
            settings: &decider.settings,
        };
        Ok(parsed.response(request.decide(&call, &view, &mut env, facts)?, usage))
    }

    /// Health is a real operation, on a key that is no customer's [XKS].
    fn wraps_a_test_key(&self) -> Option<KeyMaterial> {
        let domain = self.service.decider.keyring.current_domain_key()?;
        let key = KeyId::from_random(
            KeyIdKind::SingleRegion,
            (&mut OsEntropy as &mut dyn Entropy).array(),
        );
        let material = KeyMaterial::generate(KeySpec::SymmetricDefault, &mut OsEntropy).ok()?;
        let id = kms_crypto::material_id(&key, &material);
        let wrapped = domain.wrap(&key, &id, &material, &mut OsEntropy);
        domain.unwrap_key(&key, material.spec(), &id, &wrapped).ok()
    }

    /// As the call of our own API that it is like, so that whoever asks who used a key finds it.
    async fn record(
        &self,
        request: &Verified<'_>,
        parsed: Option<&Parsed>,
        facts: &AuditFacts,
        outcome: &Outcome,
    ) -> Result<(), XksError> {
        let (name, operation) = names(request.route.api);
        let principal = &request.tenant.principal;
        let metadata = parsed.map(|parsed| &parsed.metadata);
        let identity = UserIdentity::verified(principal, &request.access_key_id)
            .on_behalf_of(metadata.and_then(|metadata| metadata.aws_principal_arn.as_deref()));
        let about_key = parsed.and_then(|parsed| parsed.request.as_ref());
        let parameters = about_key
            .map(|it| json!({ "keyId": it.key_id, "encryptionContext": it.metadata.pairs() }));
        let proxied = json!({
            "prefix": request.tenant.prefix,
            "accessKeyId": request.access_key_id,
            "kmsRequestId": metadata.map(|metadata| &metadata.kms_request_id),
        });
        let event_id = id_bytes();
        let event = operation.map_or(Event::Operator(name), Event::Call);
        let mut record = self
            .service
            .begin(event, identity, request.origin, event_id)
            .recipient(principal.account())
            .request_parameters(parameters.unwrap_or_default())
            .additional_event_data(Map::from_iter([("xksProxy".to_owned(), proxied)]));
        if let Err(error) = outcome {
            record = record.error(error.name.as_str(), &error.message);
        }
        let written = self.service.append(with_facts(record, facts).build()).await;
        written.map_err(|error| ErrorName::Internal.because(error))?;
        if let (Ok(_), Some(operation)) = (outcome, operation) {
            self.service
                .note_use(operation, facts, request.origin.request_id, event_id);
        }
        Ok(())
    }
}

/// In metrics, and in the audit log.
fn names(api: Api) -> (&'static str, Option<Operation>) {
    match api {
        Api::GetHealthStatus => ("XksGetHealthStatus", None),
        Api::GetKeyMetadata => ("XksGetKeyMetadata", Some(Operation::DescribeKey)),
        Api::Encrypt => ("XksEncrypt", Some(Operation::Encrypt)),
        Api::Decrypt => ("XksDecrypt", Some(Operation::Decrypt)),
    }
}
