use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;

/// The error codes of a request that was not judged because there were too many [KMS:API].
const THROTTLING_CODES: [&str; 3] = [
    "ThrottlingException",
    "LimitExceededException",
    "RequestLimitExceeded",
];

/// A complete HTTP response of KMS.
pub struct Response {
    /// The Region that sent it.
    pub region: String,
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The JSON body.
    pub body: Bytes,
}

/// The body of an error response.
#[derive(Deserialize)]
pub(crate) struct ErrorBody {
    #[serde(rename = "__type", default)]
    pub(crate) code: String,
    #[serde(alias = "Message", default)]
    pub(crate) message: String,
}

impl Response {
    /// Returns the error code without its namespace, or `None` for a successful response.
    pub fn error_code(&self) -> Option<String> {
        self.error().map(|error| error.code)
    }

    pub(crate) fn error(&self) -> Option<ErrorBody> {
        if self.status == StatusCode::OK {
            return None;
        }
        let mut error = serde_json::from_slice(&self.body).unwrap_or_else(|_| ErrorBody {
            code: self.status.to_string(),
            message: String::new(),
        });
        if let Some((_, code)) = error.code.rsplit_once('#') {
            error.code = code.to_owned();
        }
        Some(error)
    }

    /// Returns whether the Region failed or throttled the request instead of judging it.
    pub(crate) fn is_retryable(&self) -> bool {
        let is_throttling = |code: String| THROTTLING_CODES.contains(&code.as_str());
        self.status.is_server_error() || self.error_code().is_some_and(is_throttling)
    }
}
