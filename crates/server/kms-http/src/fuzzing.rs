//! Doors for `tests/fuzz`: what the server does with the body of a verified request.

use kms_ops::{Request, iam::Params};
use kms_types::Operation;

use crate::{ApiError, InputError, query, shapes, validate};

/// The body of a call of KMS: its typed request, or the answer that refuses it.
pub fn operation(operation: Operation, body: &[u8]) -> Result<Request, ApiError> {
    let object = validate::parse_object(body).map_err(|e| ApiError::from(&InputError::from(e)))?;
    let parsed = shapes::parse(operation, &object).map_err(|e| ApiError::from(&e))?;
    parsed.request.map_err(|error| ApiError::from(&error))
}

/// The body of a call of IAM or STS.
pub fn form(body: &[u8]) -> Result<Params, ApiError> {
    query::parse(body).map_err(|error| ApiError::from(&error))
}
