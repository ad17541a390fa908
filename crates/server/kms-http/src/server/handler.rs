//! One request from its head to its answer: body, view, signature, request rate, shapes, and then
//! the service that decides it. The order is that of docs/spec/semantics.md, section 1.8.

mod delegated;
mod parse;
mod responses;
mod stale;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header, request::Parts};
use http_body_util::Full;
use hyper::body::Body;
use kms_ops::{
    Error,
    iam::{Action, IamError},
};
use kms_os::slots::Slot;
use kms_pki::api_tls::TlsSession;
use kms_types::RequestId;
use parse::parse_action;
use parse::parse_lookup;
use parse::parse_operation;
use responses::XML;
use responses::failure;
use responses::finish;
use responses::metrics_page;
use responses::query_failure;
use responses::ready_page;
use responses::response;
use responses::status_page;
use responses::success;
use responses::told;
use serde_json::Value;
use std::{net::IpAddr, sync::Arc, time::Duration};

use super::{Handled, body, budget::Budget, proxies::TrustedProxies};
use crate::{
    ApiError, Authenticated, Authenticator, TraceContext, TransportError, lookup, query,
    service::{
        Admission, ApiCall, AuditFailure, IamAnswer, KmsService, Origin, QueryCall, Refused,
        RefusedCall,
    },
    shapes,
    sigv4::{self, Api},
    target, trace_context,
};

/// What every request of a port is handled with.
pub(super) struct Context {
    pub(super) service: Arc<dyn KmsService>,
    /// Absent on the port of health.
    pub(super) calls: Option<Calls>,
}

/// What calls of the API are read and verified with.
pub(super) struct Calls {
    pub(super) auth: Arc<Authenticator>,
    pub(super) bodies: Budget,
    pub(super) body_timeout: Duration,
    pub(super) proxies: TrustedProxies,
}

/// Who is connected.
pub(super) struct Client {
    pub(super) address: IpAddr,
    pub(super) tls: Option<TlsSession>,
    pub(super) slot: Arc<Slot>,
}

/// A refusal on its way to the audit log and the client.
struct Refusal {
    error: ApiError,
    api: Api,
    call: RefusedCall,
    caller: Option<Authenticated<()>>,
    audit_parameters: Value,
}

impl Refusal {
    fn unauthenticated(api: Api, error: impl Into<ApiError>) -> Box<Self> {
        let error = error.into();
        let call = RefusedCall::Unknown;
        Box::new(Self {
            error,
            api,
            call,
            caller: None,
            audit_parameters: Value::Null,
        })
    }

    fn of(caller: &Authenticated<()>, call: RefusedCall, error: impl Into<ApiError>) -> Box<Self> {
        let api = caller.api();
        let caller = Some(caller.clone());
        Box::new(Self {
            error: error.into(),
            api,
            call,
            caller,
            audit_parameters: Value::Null,
        })
    }
}

/// A verified, typed call of one of the APIs.
enum Admitted {
    Kms(Box<dyn Admission>, Box<Authenticated<ApiCall>>),
    Query(Box<dyn Admission>, Box<Authenticated<QueryCall>>),
    /// Not signed; a token in it is still to be checked.
    WebIdentity(Box<dyn Admission>, Box<QueryCall>),
}

/// Answers one request.
pub(super) async fn handle<B: Body<Data = Bytes> + Unpin>(
    context: &Context,
    client: &Client,
    request: Request<B>,
) -> Handled<Response<Full<Bytes>>> {
    let _under_way = client.slot.begin();
    let id = context.service.request_id();
    let version = request.version();
    // One framing only: a length. It closes every disagreement about where a request ends [RFC9112
    // §11.2].
    if request.headers().contains_key(header::TRANSFER_ENCODING) {
        let refusal = failure(&ApiError::from(&TransportError::TransferEncoding));
        return Ok(closing(finish(refusal, id), version));
    }
    // Probes and scrapers do not sign, so the three GET resources tell nothing of callers and keys.
    let route = (request.method(), request.uri().path(), &context.calls);
    let response = match route {
        (&Method::GET, "/health", _) => status_page(StatusCode::OK, "ok"),
        (&Method::GET, "/ready", _) if context.service.ready() => {
            let mut page = ready_page(context.service.unconfirmed_jump_s());
            if let Some(epoch) = context.service.identity_epoch() {
                page.headers_mut()
                    .insert("x-meridian-identity-epoch", epoch.into());
            }
            page
        }
        (&Method::GET, "/ready", _) => status_page(StatusCode::SERVICE_UNAVAILABLE, "not ready"),
        (&Method::GET, "/metrics", _) => metrics_page(context.service.metrics()),
        (&Method::POST, "/", Some(calls)) => {
            let mut origin = origin(&request, client, &calls.proxies, id);
            if calls.auth.is_local() {
                origin.stale = stale::mark(request.headers());
            }
            let mark = origin.stale.clone();
            stale::report(
                mark,
                api(context, calls, &client.slot, origin, request).await?,
            )
        }
        (&Method::POST, sigv4::delegated::PATH, Some(calls)) if calls.auth.is_local() => {
            Box::pin(delegated::handle(context, calls, &client.slot, request)).await?
        }
        _ => failure(&ApiError::from(&TransportError::NoSuchResource)),
    };
    Ok(finish(response, id))
}

/// One call of the API. Every way out has its audit record before it answers.
///
/// Every request carries room for all that this may wait for, so that what is rare is boxed.
async fn api<B: Body<Data = Bytes> + Unpin>(
    context: &Context,
    calls: &Calls,
    slot: &Slot,
    origin: Origin,
    request: Request<B>,
) -> Handled<Response<Full<Bytes>>> {
    let (head, body) = request.into_parts();
    // The whole body comes first: the signature covers its hash.
    let most = body::most_bytes(&head, &body, claimed_api);
    let body = body::read(&calls.bodies, slot, most, body, calls.body_timeout).await?;
    let body = match body {
        Ok(body) => body,
        Err(error) => {
            let refusal = Refusal::unauthenticated(claimed_api(&head), &error);
            let answer = Box::pin(refuse(context, origin, &head, *refusal)).await;
            // Bytes of the body are unread, so no other request can follow on this connection.
            return Ok(closing(answer, head.version));
        }
    };
    let admitted = admit(context, &calls.auth, &origin, &head, &body).await;
    // Others may need its room while this call is carried out.
    drop(body);
    let is_verified = match &admitted {
        Ok(Admitted::WebIdentity(..)) => false,
        Ok(_) => true,
        Err(refusal) => refusal.caller.is_some(),
    };
    if is_verified {
        slot.verified();
    }
    Ok(match admitted {
        Ok(Admitted::Kms(admission, call)) => answer(admission, call).await,
        Ok(Admitted::Query(admission, call)) => Box::pin(answer_query(admission, *call)).await,
        Ok(Admitted::WebIdentity(admission, call)) => {
            let action = call.action;
            let id = call.origin.request_id;
            query_answer(Api::Sts, action, id, admission.web_identity(*call).await)
        }
        Err(refusal) => Box::pin(refuse(context, origin, &head, *refusal)).await,
    })
}

/// Whose words a refusal is told in while nothing is verified: by the claimed scope, else by the
/// kind of body.
fn claimed_api(head: &Parts) -> Api {
    sigv4::claimed_api(head).unwrap_or_else(|| {
        let form = head.headers.get(header::CONTENT_TYPE).is_some_and(|value| {
            value
                .as_bytes()
                .to_ascii_lowercase()
                .starts_with(b"application/x-www-form-urlencoded")
        });
        if form { Api::Iam } else { Api::Kms }
    })
}

/// From bytes to a verified, typed call. The signature comes first: nothing parses what nobody
/// vouches for.
async fn admit(
    context: &Context,
    auth: &Authenticator,
    origin: &Origin,
    head: &Parts,
    body: &[u8],
) -> Result<Admitted, Box<Refusal>> {
    if let Some(call) = unsigned_call(origin, head, body) {
        let admission = context.service.clone().admit().await;
        let admission = admission.map_err(|error| Refusal::unauthenticated(Api::Sts, &error))?;
        return Ok(Admitted::WebIdentity(admission, Box::new(call)));
    }
    // What the request alone makes invalid is refused here, before a view costs a round trip to the
    // leader (ADR 0004).
    let unverified = auth
        .read(head, body)
        .map_err(|error| Refusal::unauthenticated(claimed_api(head), &error))?;
    // The time and the credentials are those of the view that decides the call: an access key that
    // another node has deleted a moment ago is unknown (B1, B5).
    let admission = context
        .service
        .clone()
        .admit()
        .await
        .map_err(|error| Refusal::unauthenticated(claimed_api(head), &error))?;
    let caller = auth.conclude(unverified, admission.now(), admission.credentials());
    let caller = caller.map_err(|error| Refusal::unauthenticated(claimed_api(head), &error))?;
    // From here on the API is the one that the signature covers, not the one that was claimed.
    match caller.api() {
        Api::Kms => {
            let call = parse_operation(context, origin, head, body, caller, auth.is_local())?;
            Ok(Admitted::Kms(admission, Box::new(call)))
        }
        Api::Iam | Api::Sts => {
            let call = parse_action(context, origin, body, caller)?;
            Ok(Admitted::Query(admission, Box::new(call)))
        }
        Api::CloudTrail => {
            let call = parse_lookup(context, origin, head, body, caller)?;
            Ok(Admitted::Query(admission, Box::new(call)))
        }
    }
}

/// The one call that nobody signs [STS:API].
fn unsigned_call(origin: &Origin, head: &Parts, body: &[u8]) -> Option<QueryCall> {
    if sigv4::is_signed(head) || claimed_api(head).speaks_json() {
        return None;
    }
    let action = Action::AssumeRoleWithWebIdentity;
    let params = query::parse(body).ok()?;
    let is_it = params.get("Action") == Some(action.name())
        && params.get("Version") == Some(query::version(Api::Sts));
    is_it.then(|| QueryCall {
        action,
        params,
        origin: origin.clone(),
    })
}

async fn answer(
    admission: Box<dyn Admission>,
    call: Box<Authenticated<ApiCall>>,
) -> Response<Full<Bytes>> {
    let id = call.get().origin.request_id;
    match admission.call(call).await {
        // The call may have had its effect, but no success leaves without a record (G1).
        Err(AuditFailure) => failure(&ApiError::from(&TransportError::AuditFailed)),
        Ok(Ok(response)) => success(shapes::response_json(&response).unwrap_or_default()),
        Ok(Err(error)) => {
            // The client gets a general text; the operator finds the reason by the request id.
            if let Error::Internal(reason) = &error {
                tracing::error!(request_id = %id, reason, "request failed");
            }
            failure(&ApiError::from(&error))
        }
    }
}

async fn answer_query(
    admission: Box<dyn Admission>,
    call: Authenticated<QueryCall>,
) -> Response<Full<Bytes>> {
    let id = call.get().origin.request_id;
    let action = call.get().action;
    let api = call.api();
    // Asked before `query` consumes the admission. STS needs no home: every Region makes sessions.
    let home = admission.identity_home().filter(|_| api == Api::Iam);
    let reply = admission.query(call).await;
    let is_replicated = reply.as_ref().ok().and_then(|reply| reply.is_replicated);
    let mut answer = query_answer(api, action, id, reply.map(|reply| reply.answer));
    if let Some(is_replicated) = is_replicated {
        let word = if is_replicated { "safe" } else { "unconfirmed" };
        answer
            .headers_mut()
            .insert("x-meridian-replication", HeaderValue::from_static(word));
    }
    if let Some(home) = home.and_then(|home| HeaderValue::from_str(home.as_str()).ok()) {
        answer
            .headers_mut()
            .insert("x-meridian-identity-home", home);
    }
    answer
}

fn query_answer(
    api: Api,
    action: Action,
    id: RequestId,
    answer: Result<IamAnswer, AuditFailure>,
) -> Response<Full<Bytes>> {
    match answer {
        Err(AuditFailure) => {
            let error = ApiError::from(&TransportError::AuditFailed);
            told(api, &query::renamed(&error), id)
        }
        Ok(Ok(answer)) if api.speaks_json() => success(lookup::answer(&answer).to_string().into()),
        Ok(Ok(answer)) => response(
            StatusCode::OK,
            XML,
            query::success(action, &answer, id).into(),
        ),
        Ok(Err(error)) => {
            if let IamError::Internal(reason) = &error {
                tracing::error!(request_id = %id, reason, "request failed");
            }
            told(api, &ApiError::from(&error), id)
        }
    }
}

async fn refuse(
    context: &Context,
    origin: Origin,
    head: &Parts,
    refusal: Refusal,
) -> Response<Full<Bytes>> {
    let Refusal {
        error,
        api,
        call,
        caller,
        audit_parameters,
    } = refusal;
    // A call that was refused before its operation was read is recorded under the one that its
    // header names.
    let named =
        target::operation(&head.headers).map_or(RefusedCall::Unknown, RefusedCall::Operation);
    let id = origin.request_id;
    // The record has the code that the client sees.
    let error = if api.speaks_json() {
        error
    } else {
        query::renamed(&error)
    };
    let record = Refused {
        origin,
        call: if call == RefusedCall::Unknown {
            named
        } else {
            call
        },
        claimed_access_key_id: sigv4::claimed_access_key_id(head),
        caller: caller.map(|proof| proof.into_parts().0),
        error: error.clone(),
        audit_parameters,
    };
    let error = match context.service.refused(record).await {
        Ok(()) => error,
        Err(_) => ApiError::from(&TransportError::AuditFailed),
    };
    // Renaming again changes only the code of a failed audit, which is not renamed yet.
    match api.speaks_json() {
        true => failure(&error),
        false => query_failure(api, &query::renamed(&error), id),
    }
}

pub(super) fn origin<B>(
    request: &Request<B>,
    client: &Client,
    proxies: &TrustedProxies,
    request_id: RequestId,
) -> Origin {
    // Anybody can send these, and the audit record keeps them: they are cut.
    let text = |name: header::HeaderName, most: usize| {
        let value = request.headers().get(name)?;
        let text = String::from_utf8_lossy(value.as_bytes());
        Some(match text.len() <= most {
            true => text.into_owned(),
            false => text.chars().take(most).collect(),
        })
    };
    let authority = || {
        request
            .uri()
            .authority()
            .map(|a| a.as_str().chars().take(256).collect())
    };
    let trace = request.headers().get(trace_context::HEADER);
    let trace = trace.and_then(|value| value.to_str().ok());
    Origin {
        request_id,
        source_ip: proxies.client(client.address, request.headers()),
        is_encrypted: client.tls.is_some() || proxies.spoke_tls(client.address, request.headers()),
        tls: client.tls,
        user_agent: text(header::USER_AGENT, 512),
        referer: text(header::REFERER, 512),
        twin_conditions: text(TWIN_CONDITIONS, 2048),
        host: text(header::HOST, 256).or_else(authority),
        trace: trace.and_then(TraceContext::parse),
        stale: None,
    }
}

const TWIN_CONDITIONS: header::HeaderName = header::HeaderName::from_static("x-twin-conditions");
/// An answer to a body that was not read ends an HTTP/1.1 connection; in HTTP/2 it ends only its
/// stream.
pub(super) fn closing(
    mut response: Response<Full<Bytes>>,
    version: Version,
) -> Response<Full<Bytes>> {
    if version < Version::HTTP_2 {
        response
            .headers_mut()
            .insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}
