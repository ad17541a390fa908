//! A response that has been read completely.

use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use hyper::body::Incoming;
use serde::{Deserialize, de::DeserializeOwned};
use std::io;

use crate::{endpoint::read_body, retry, xml};

/// A complete HTTP response.
pub struct Response {
    /// The Region that sent it.
    pub region: String,
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body, in JSON or XML.
    pub body: Bytes,
}

/// The body of an error response.
#[derive(Deserialize)]
pub(crate) struct ErrorBody {
    #[serde(rename = "__type", alias = "Code", default)]
    pub(crate) code: String,
    #[serde(alias = "Message", default)]
    pub(crate) message: String,
}

impl ErrorBody {
    pub(crate) fn arn(&self) -> Option<&str> {
        let mut words = self.message.split([' ', '\'', '"']);
        let arn = words.find(|word| word.starts_with("arn:"))?;
        Some(arn.trim_end_matches(['.', ',']))
    }
}

impl Response {
    /// Reads the body of a response from `region`.
    pub async fn read(region: String, response: http::Response<Incoming>) -> io::Result<Self> {
        let (head, body) = response.into_parts();
        Ok(Self {
            region,
            status: head.status,
            headers: head.headers,
            body: read_body(body).await?,
        })
    }

    /// Parses the body. XML is read as the equivalent JSON, and an empty body as `{}`.
    pub(crate) fn parse<T: DeserializeOwned>(&self) -> io::Result<T> {
        Ok(match self.body.trim_ascii() {
            [] => serde_json::from_str("{}")?,
            text @ [b'<', ..] => {
                let json = str::from_utf8(text).ok().and_then(xml::to_json);
                serde_json::from_value(json.ok_or_else(|| io::Error::other("invalid XML"))?)?
            }
            text => serde_json::from_slice(text)?,
        })
    }

    pub(crate) fn error(&self) -> Option<ErrorBody> {
        if self.status.is_success() {
            return None;
        }
        let parsed = self
            .parse()
            .ok()
            .filter(|body: &ErrorBody| !body.code.is_empty());
        let mut error = parsed.unwrap_or_else(|| ErrorBody {
            code: self.status.to_string(),
            message: String::new(),
        });
        if let Some((_, code)) = error.code.rsplit_once('#') {
            error.code = code.to_owned();
        }
        Some(error)
    }

    /// Returns whether the Region failed or throttled the request instead of judging it.
    pub fn is_retryable(&self) -> bool {
        // AWS's SDKs treat `LimitExceededException` as throttling too.
        self.error_code().is_some_and(|code| {
            retry::is_retryable(self.status.as_u16(), &code) || code == "LimitExceededException"
        })
    }

    /// Returns the first ARN in the message of an error: the denied caller, or the key or alias.
    pub fn error_arn(&self) -> Option<String> {
        self.error()?.arn().map(str::to_owned)
    }

    /// Returns the error code without its namespace, or `None` for a successful response.
    pub fn error_code(&self) -> Option<String> {
        self.error().map(|error| error.code)
    }
}
