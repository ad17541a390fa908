//! Builds HTTP responses: results and errors of the APIs, and the health pages.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;
use kms_types::RequestId;

use crate::{ApiError, lookup, query, sigv4::Api};

pub(super) const REQUEST_ID: header::HeaderName =
    header::HeaderName::from_static("x-amzn-requestid");

pub(super) const XML: HeaderValue = HeaderValue::from_static("text/xml");

pub(super) const AWS_JSON: HeaderValue = HeaderValue::from_static("application/x-amz-json-1.1");

pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// A refusal of a call of IAM, STS or CloudTrail.
pub(super) fn told(api: Api, error: &ApiError, id: RequestId) -> Response<Full<Bytes>> {
    match api.speaks_json() {
        true => failure(&lookup::renamed(error.clone())),
        false => query_failure(api, error, id),
    }
}

pub(super) fn query_failure(api: Api, error: &ApiError, id: RequestId) -> Response<Full<Bytes>> {
    let status = StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response(status, XML, query::failure(api, error, id).into())
}

pub(super) fn success(body: Vec<u8>) -> Response<Full<Bytes>> {
    response(StatusCode::OK, AWS_JSON, body.into())
}

pub(super) fn failure(error: &ApiError) -> Response<Full<Bytes>> {
    let status = StatusCode::from_u16(error.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response(status, AWS_JSON, error.body().into())
}

pub(super) fn status_page(status: StatusCode, word: &str) -> Response<Full<Bytes>> {
    let body = serde_json::json!({ "status": word }).to_string();
    response(status, JSON, body.into())
}

pub(super) fn ready_page(unconfirmed_jump_s: u64) -> Response<Full<Bytes>> {
    if unconfirmed_jump_s == 0 {
        return status_page(StatusCode::OK, "ready");
    }
    let body = serde_json::json!({
        "status": "ready",
        "clocksJumpedAheadBySeconds": unconfirmed_jump_s,
    });
    response(StatusCode::OK, JSON, body.to_string().into())
}

pub(super) fn metrics_page(page: String) -> Response<Full<Bytes>> {
    response(
        StatusCode::OK,
        HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8"),
        page.into(),
    )
}

pub(super) fn response(
    status: StatusCode,
    content_type: HeaderValue,
    body: Bytes,
) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

/// The request id on every answer.
pub(super) fn finish(mut response: Response<Full<Bytes>>, id: RequestId) -> Response<Full<Bytes>> {
    if let Ok(id) = HeaderValue::try_from(id.to_string()) {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    response
}
