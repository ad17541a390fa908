//! Errors of `key list` and `authz explain`.

/// Why keys could not be listed.
#[derive(Debug, thiserror::Error)]
pub enum ListError {
    /// The AWS configuration is invalid.
    #[error(transparent)]
    Client(#[from] kms_client::ClientError),
    /// This command never falls back to AWS's own endpoint.
    #[error("no KMS endpoint is configured: pass --endpoint-url, or set AWS_ENDPOINT_URL_KMS")]
    NoEndpoint,
    /// `--endpoint` names only other Regions.
    #[error("no endpoint for {0}: add --endpoint {0}=URL")]
    NoEndpointFor(String),
    /// Neither a flag nor the AWS configuration names a Region.
    #[error("no Region is configured: pass --region, or set AWS_REGION")]
    NoRegion,
    /// The configured endpoint may belong to another deployment than the command's target.
    #[error(
        "cannot confirm that {endpoint}, from your AWS configuration, belongs to {target}: {why}. \
         Name the endpoint with --endpoint-url"
    )]
    UnconfirmedEndpoint {
        /// The KMS endpoint.
        endpoint: String,
        /// The command's target.
        target: String,
        /// The result of the check.
        why: String,
    },
    /// Some Regions or keys could not be read.
    #[error("the list is incomplete because of the errors above")]
    Incomplete,
}

/// Why an event cannot be explained.
#[derive(Debug, thiserror::Error)]
pub enum EventError {
    /// Every log was searched.
    #[error(
        "no retained audit record has the event id `{0}`; `meridian audit denied --json` shows ids"
    )]
    NotFound(String),
    /// The record may be in a log that could not be read.
    #[error(
        "event `{0}` was not found, but some audit records could not be searched; `meridian audit \
         tail` says which"
    )]
    IncompleteSearch(String),
    /// The request succeeded, or failed for another reason.
    #[error(
        "event `{0}` is not a request that a policy denied; describe the request with \
         --principal, --action and --key instead"
    )]
    NotADenial(String),
    /// Evaluating the request without its key would blame the wrong policy.
    #[error("the audit record does not name the key of this request: add --key")]
    UnknownKey,
}
