use super::ApiError;

/// A request that is refused before its content counts, or an answer that may not leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// Not `POST /`, `GET /health`, `GET /ready` or `GET /metrics`.
    #[error("no such resource")]
    NoSuchResource,
    /// More body than any request of the API needs.
    #[error("the body has more than {most_bytes} bytes")]
    TooLarge {
        /// The limit.
        most_bytes: usize,
    },
    /// The body did not arrive in time.
    #[error("the body did not arrive in time")]
    TooSlow,
    /// Too many long bodies are under way on other connections.
    #[error("not enough memory to buffer the request body")]
    Busy,
    /// A `transfer-encoding` header: the API's clients always state the length.
    #[error("transfer encodings are not accepted")]
    TransferEncoding,
    /// The audit record of a call could not be written (invariant G1, failure case 28).
    #[error("cannot write the request to the audit log")]
    AuditFailed,
    /// The caller's account has used up a request rate.
    #[error("the account has exceeded its request rate")]
    Throttled,
}

impl From<&TransportError> for ApiError {
    fn from(error: &TransportError) -> Self {
        let of = |status, code, message: String| Self {
            status,
            code,
            message: Some(message.into()),
        };
        match error {
            TransportError::NoSuchResource => Self {
                status: 404,
                ..Self::silent("UnknownOperationException")
            },
            // SDKs do not retry a 413, and read `__type` whatever the status is.
            TransportError::TooLarge { most_bytes } => {
                let message = format!(
                    "The request body must not be longer than {most_bytes} \
                                       bytes."
                );
                of(413, "RequestEntityTooLargeException", message)
            }
            TransportError::TooSlow => of(
                408,
                "RequestTimeoutException",
                "The request body did not arrive in time.".into(),
            ),
            TransportError::TransferEncoding => of(
                400,
                "SerializationException",
                "Transfer-Encoding is not accepted; send a Content-Length.".into(),
            ),
            TransportError::Throttled => of(
                400,
                "ThrottlingException",
                "You have exceeded the rate at which you may call KMS. Reduce the frequency of \
                 your calls."
                    .into(),
            ),
            // SDKs retry a 503, and other nodes still serve (failure case 28).
            TransportError::Busy | TransportError::AuditFailed => of(
                503,
                "ServiceUnavailableException",
                "The service is temporarily unable to handle the request.".into(),
            ),
        }
    }
}
