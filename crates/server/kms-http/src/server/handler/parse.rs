//! Parses the body of an authenticated request, for each API.

use http::request::Parts;
use kms_ops::iam::{Action, IamError};
use kms_types::Operation;

use super::{Context, Refusal};
use crate::{
    ApiError, Authenticated, TransportError, lookup, query,
    service::{ApiCall, Origin, QueryCall, RefusedCall, Throttled},
    shapes, target, validate,
};

pub(super) fn parse_operation(
    context: &Context,
    origin: &Origin,
    head: &Parts,
    body: &[u8],
    caller: Authenticated<()>,
    is_local: bool,
) -> Result<Authenticated<ApiCall>, Box<Refusal>> {
    let operation = target::operation(&head.headers)
        .map_err(|error| Refusal::of(&caller, RefusedCall::Unknown, &error))?;
    let refused = |error: ApiError| Refusal::of(&caller, RefusedCall::Operation(operation), error);
    let object = validate::parse_object(body)
        .map_err(|error| refused(ApiError::from(&validate::InputError::from(error))))?;
    // Before the constraints, so that malformed calls count as well (section 1.8). The class of a
    // rate may depend on the key that the body names (section 8.5).
    context
        .service
        .throttle(caller.principal(), operation, &object)
        .map_err(|Throttled| refused(ApiError::from(&TransportError::Throttled)))?;
    let parsed = match operation {
        Operation::CreateKey if is_local => shapes::parse_local_create_key(object),
        _ => shapes::parse(operation, &object),
    };
    let parsed = parsed.map_err(|error| refused(ApiError::from(&error)))?;
    match parsed.request {
        Ok(request) => {
            let origin = origin.clone();
            let audit_parameters = parsed.audit_parameters;
            Ok(caller.map(|()| ApiCall {
                request,
                origin,
                audit_parameters,
            }))
        }
        Err(error) => {
            let refusal = refused(ApiError::from(&error));
            // The record shows the members that were in order (G3).
            Err(Box::new(Refusal {
                audit_parameters: parsed.audit_parameters,
                ..*refusal
            }))
        }
    }
}

/// `Action` and `Version` name what is asked; a version that is not the API's is another API.
pub(super) fn parse_action(
    context: &Context,
    origin: &Origin,
    body: &[u8],
    caller: Authenticated<()>,
) -> Result<Authenticated<QueryCall>, Box<Refusal>> {
    let refused = |error: ApiError| Refusal::of(&caller, RefusedCall::Unknown, error);
    let params = query::parse(body).map_err(|error| refused(ApiError::from(&error)))?;
    let name = params.get("Action").unwrap_or_default();
    let known = params.get("Version") == Some(query::version(caller.api()));
    let action = Action::find(caller.api().name(), name).filter(|_| known);
    let unknown = || IamError::InvalidAction(name.chars().take(128).collect());
    let action = action.ok_or_else(|| refused(ApiError::from(&unknown())))?;
    context
        .service
        .throttle_query(caller.principal(), action)
        .map_err(|Throttled| {
            let error = ApiError::from(&TransportError::Throttled);
            Refusal::of(&caller, RefusedCall::Action(action), error)
        })?;
    let origin = origin.clone();
    Ok(caller.map(|()| QueryCall {
        action,
        params,
        origin,
    }))
}

pub(super) fn parse_lookup(
    context: &Context,
    origin: &Origin,
    head: &Parts,
    body: &[u8],
    caller: Authenticated<()>,
) -> Result<Authenticated<QueryCall>, Box<Refusal>> {
    let action = lookup::action(&head.headers)
        .map_err(|error| Refusal::of(&caller, RefusedCall::Unknown, error))?;
    let refused = |error: ApiError| Refusal::of(&caller, RefusedCall::Action(action), error);
    let object = validate::parse_object(body)
        .map_err(|error| refused(ApiError::from(&validate::InputError::from(error))))?;
    context
        .service
        .throttle_query(caller.principal(), action)
        .map_err(|Throttled| refused(ApiError::from(&TransportError::Throttled)))?;
    let params = lookup::params(object).map_err(refused)?;
    let origin = origin.clone();
    Ok(caller.map(|()| QueryCall {
        action,
        params,
        origin,
    }))
}
