//! What a service says about whom it acts for, in headers that its signature covers.
//!
//! ```text
//!   x-meridian-source-account, -source-arn, -via-service    on behalf of a customer, as itself
//!   x-meridian-caller, -caller-token, -via-service          with the identity of whoever called it
//! ```
//!
//! docs/access/iam.md has them. Policies see the service as `kms:ViaService`.

use http::HeaderMap;
use kms_state::CredentialRef;
use kms_types::{OnBehalfOf, Principal, ServicePrincipal};
use std::sync::Arc;

use super::{Caller, Credential, Credentials, SignatureError, credential::Validity};

/// The beginning of the names.
pub(super) const PREFIX: &str = "x-meridian-";
const SOURCE_ACCOUNT: &str = "x-meridian-source-account";
const SOURCE_ARN: &str = "x-meridian-source-arn";
const VIA_SERVICE: &str = "x-meridian-via-service";
/// The access key id that signed the request to the service, and its session token.
const CALLER: &str = "x-meridian-caller";
const CALLER_TOKEN: &str = "x-meridian-caller-token";
const KNOWN: [&str; 5] = [
    SOURCE_ACCOUNT,
    SOURCE_ARN,
    VIA_SERVICE,
    CALLER,
    CALLER_TOKEN,
];
/// Longest value; a token is longer than everything else.
const MOST_BYTES: usize = 2048;
const MOST_TOKEN_BYTES: usize = 16 * 1024;

/// The caller with what it says; only a service may say anything.
pub(super) fn complete(
    known: Credential,
    access_key_id: String,
    headers: &HeaderMap,
    credentials: &dyn Credentials,
) -> Result<Caller, SignatureError> {
    let named = headers
        .keys()
        .find(|name| name.as_str().starts_with(PREFIX));
    let Credential {
        principal,
        reference,
        acts_for_callers,
        impersonates,
        ..
    } = known;
    if impersonates {
        return with_identity_of_caller(None, access_key_id, headers, credentials);
    }
    match (principal, named) {
        (Principal::Service(service), Some(_)) => {
            let on_behalf_of = Some(read(headers)?);
            let service = ServicePrincipal {
                on_behalf_of,
                ..service
            };
            if headers.contains_key(CALLER) {
                // Key policies tell such calls from others by the service's host name.
                if !acts_for_callers || !headers.contains_key(VIA_SERVICE) {
                    return Err(invalid(CALLER));
                }
                return with_identity_of_caller(Some(service), access_key_id, headers, credentials);
            }
            let principal = Principal::Service(service);
            // A service is a configured credential, which is looked up again by the whole
            // principal.
            Ok(Caller {
                credential: CredentialRef::Configured(principal.clone()),
                principal,
                via: None,
                access_key_id,
            })
        }
        (_, Some(name)) => Err(invalid(name.as_str())),
        (principal, None) => Ok(Caller {
            principal,
            credential: reference,
            via: None,
            access_key_id,
        }),
    }
}

fn invalid(name: &str) -> SignatureError {
    SignatureError::ServiceHeader { name: name.into() }
}

/// The service hands on by which credential it was called. So its caller keeps every limit: session
/// policies, tags, the end of the session.
fn with_identity_of_caller(
    via: Option<ServicePrincipal>,
    access_key_id: String,
    headers: &HeaderMap,
    credentials: &dyn Credentials,
) -> Result<Caller, SignatureError> {
    let id = text(headers, CALLER, MOST_BYTES)?.unwrap_or_default();
    let token = text(headers, CALLER_TOKEN, MOST_TOKEN_BYTES)?;
    let caller = credentials
        .credential(&id, token.as_deref())
        .ok_or(SignatureError::UnknownCredential)?;
    match (caller.validity, caller.principal) {
        (Validity::Over, _) => Err(SignatureError::ExpiredToken),
        // Nobody acts for a service that acts for somebody.
        (Validity::Current, Principal::Service(_)) => Err(invalid(CALLER)),
        (Validity::Current, principal) => Ok(Caller {
            principal,
            credential: caller.reference,
            via: via.map(Arc::new),
            access_key_id,
        }),
    }
}

fn read(headers: &HeaderMap) -> Result<OnBehalfOf, SignatureError> {
    if let Some(other) = headers
        .keys()
        .find(|name| name.as_str().starts_with(PREFIX) && !KNOWN.contains(&name.as_str()))
    {
        return Err(invalid(other.as_str()));
    }
    let account = text(headers, SOURCE_ACCOUNT, MOST_BYTES)?
        .map(|account| account.parse())
        .transpose();
    Ok(OnBehalfOf {
        account: account.map_err(|_| invalid(SOURCE_ACCOUNT))?,
        source_arn: text(headers, SOURCE_ARN, MOST_BYTES)?,
        via_service: text(headers, VIA_SERVICE, MOST_BYTES)?,
    })
}

/// One value: the verifier has refused a signed header that occurs twice.
fn text(headers: &HeaderMap, name: &str, most: usize) -> Result<Option<String>, SignatureError> {
    let Some(value) = headers.get(name) else {
        return Ok(None);
    };
    let text = value.to_str().ok().filter(|text| text.len() <= most);
    text.map(|text| Some(text.to_owned()))
        .ok_or_else(|| invalid(name))
}
