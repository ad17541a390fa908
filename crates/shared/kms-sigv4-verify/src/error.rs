use kms_types::Timestamp;

/// Why a request is not authenticated. `kms-http` gives each its AWS code and wire text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    #[error("no authorization header and no presigned query")]
    MissingToken,
    #[error("the query parameter `{name}` is repeated or is not a signature parameter")]
    QueryParameter { name: String },
    #[error("the presigned query lacks `{name}`")]
    MissingQueryParameter { name: &'static str },
    #[error("`X-Amz-Expires` is not between 1 and 604800")]
    ExpiresRange,
    #[error("the presigned request has expired")]
    PresignedExpired { request: Timestamp, now: Timestamp },
    #[error("the session token has expired")]
    ExpiredToken,
    #[error("the header `{name}` is only for services, or is malformed")]
    ServiceHeader { name: String },
    #[error("credentials both in the authorization header and in the query")]
    TwoCredentials,
    #[error("the authorization header uses an unsupported algorithm")]
    Algorithm,
    #[error("the authorization header is not a list of `key=value` pairs")]
    Malformed { header_sha256: String },
    #[error("the authorization header lacks {}", missing.join(", "))]
    Incomplete {
        missing: Vec<&'static str>,
        header_sha256: String,
    },
    #[error("neither an `x-amz-date` nor a `date` header")]
    MissingDate,
    #[error("the date `{value}` is not in ISO 8601 basic format")]
    InvalidDate { value: String },
    #[error("the credential is not `access-key/date/region/service/aws4_request`")]
    CredentialForm,
    #[error("the credential scope does not end in `aws4_request`")]
    Terminator,
    #[error("the credential scope is for another service")]
    Service,
    #[error("the credential scope is for another Region")]
    Region,
    #[error("the credential scope's date `{scope}` does not match `{request}`")]
    ScopeDate { scope: String, request: String },
    #[error("the signature has expired")]
    Expired { request: Timestamp, now: Timestamp },
    #[error("signed in the future")]
    NotYetCurrent { request: Timestamp, now: Timestamp },
    #[error("the header `{name}` is not signed")]
    UnsignedHeader { name: String },
    #[error("the signed header `{name}` is absent")]
    AbsentHeader { name: String },
    #[error("the header `{name}` occurs more than once")]
    DuplicateHeader { name: String },
    #[error("the signed headers are not lower case, sorted and distinct")]
    SignedHeaderOrder,
    #[error("`host` and `:authority` differ")]
    HostConflict,
    #[error("`x-amz-content-sha256` is not the SHA-256 of the body")]
    PayloadHash,
    #[error("the access key or token is not known")]
    UnknownCredential,
    #[error("this Region has no key to check the signature with")]
    NotCheckedHere,
    #[error("the signature does not match")]
    Mismatch,
}
