//! UpdatePrimaryRegion needs its permission on the replica too (section 6.6). The primary's Region
//! forwards the caller, and the successor authorizes it like a request of its own.
//!
//! The successor takes the primary's word for who calls. That is safe, because the result can only
//! refuse a change that the primary could make without asking.

use kms_state::{CredentialRef, Session, State, decode, encode};
use kms_types::{KeyArn, KeyId, NodeId, Principal, RequestId, ServicePrincipal};
use serde::{Deserialize, Serialize};
use std::{net::IpAddr, sync::Arc};

use super::{
    authorize::authorize,
    permission::{Permission, UpdatePrimaryRegion},
    principals,
};
use crate::{
    AuditFacts, Call, Circumstances, Denial, Error, PolicySource, Settings, SuppliedConditions,
    Transport, decision::DecisionContext, resolution::resolve_id, update_primary_region::Request,
};

/// Several times the size limit of a request's headers, from which a caller is made.
const MAX_CALLER_BYTES: usize = 256 << 10;

/// The position of a reason is its code between Regions, so only append.
const DENIALS: [Denial; 10] = [
    Denial::Unexplained,
    Denial::Undecided,
    Denial::Implicit(PolicySource::Identity),
    Denial::Implicit(PolicySource::Resource),
    Denial::Implicit(PolicySource::Boundary),
    Denial::Implicit(PolicySource::Session),
    Denial::Explicit(PolicySource::Identity),
    Denial::Explicit(PolicySource::Resource),
    Denial::Explicit(PolicySource::Boundary),
    Denial::Explicit(PolicySource::Session),
];

/// Travels between Regions in a positional encoding, so its fields are fixed. It holds no secret.
#[derive(Serialize, Deserialize)]
struct ForwardedCaller {
    request_id: RequestId,
    node: NodeId,
    principal: Principal,
    session: Option<Arc<Session>>,
    source_ip: Option<IpAddr>,
    user_agent: Option<String>,
    referer: Option<String>,
    is_tls: bool,
    via: Option<Arc<ServicePrincipal>>,
    supplied: SuppliedConditions,
}

/// Returns why `caller` may not make this Region's copy of `key` the primary, or `None` if it may.
/// A caller that cannot be evaluated is denied.
pub fn denial_code(view: &State, key: KeyId, caller: &[u8]) -> Option<u32> {
    let reason = match evaluate(view, key, caller) {
        Some(Ok(())) => return None,
        Some(Err(Error::AccessDenied { reason, .. })) => reason,
        Some(Err(_)) | None => Denial::Unexplained,
    };
    let known = (0..).zip(DENIALS).find(|(_, known)| *known == reason);
    Some(known.map_or(0, |(code, _)| code))
}

pub(crate) fn error(code: u32, caller: &str, replica: &KeyArn) -> Error {
    let known = (0..).zip(DENIALS).find(|(known, _)| code == *known);
    Error::AccessDenied {
        caller: caller.to_owned(),
        action: UpdatePrimaryRegion::NAME,
        resource: Some(replica.to_string()),
        reason: known.map_or(Denial::Unexplained, |(_, reason)| reason),
    }
}

pub(crate) fn encode_caller(call: &Call) -> Vec<u8> {
    let circumstances = call.circumstances.clone();
    encode(&ForwardedCaller {
        request_id: call.request_id,
        node: call.node,
        principal: call.caller.clone(),
        session: match &call.credential {
            CredentialRef::Session(session) => Some(session.clone()),
            CredentialRef::Configured(_) | CredentialRef::AccessKey(_) => None,
        },
        source_ip: circumstances.source_ip,
        user_agent: circumstances.user_agent,
        referer: circumstances.referer,
        is_tls: circumstances.transport == Transport::Tls,
        via: circumstances.via,
        supplied: circumstances.supplied,
    })
}

fn evaluate(view: &State, key: KeyId, caller: &[u8]) -> Option<Result<(), Error>> {
    if caller.len() > MAX_CALLER_BYTES {
        return None;
    }
    let region = view.region()?;
    let call = decode::<ForwardedCaller>(caller).ok()?.into_call(Request {
        key_id: key.to_string(),
        primary_region: region.clone(),
    });
    let identity = principals::attached(&call.caller, &call.credential, view);
    // Authorization reads no setting.
    let settings = Settings::default();
    let context = DecisionContext::new(&call, view, &identity, &settings).ok()?;
    let key = resolve_id(&context, key, &mut AuditFacts::default())?;
    let authorized = authorize::<UpdatePrimaryRegion>(&context, key, |conditions| {
        conditions.add("kms:PrimaryRegion", region.as_str());
    });
    Some(authorized.map(drop))
}

impl ForwardedCaller {
    fn into_call(self, request: Request) -> Call {
        Call {
            request: request.into(),
            credential: match self.session {
                Some(session) => CredentialRef::Session(session),
                None => CredentialRef::Configured(self.principal.clone()),
            },
            caller: self.principal,
            request_id: self.request_id,
            node: self.node,
            circumstances: Circumstances {
                source_ip: self.source_ip,
                user_agent: self.user_agent,
                referer: self.referer,
                transport: match self.is_tls {
                    true => Transport::Tls,
                    false => Transport::Plain,
                },
                via: self.via,
                supplied: self.supplied,
            },
        }
    }
}
