use kms_admin::ConfirmError;
use kms_client::{CallError, ClientError};

/// Why a comparison or a synchronization did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("no Region is configured; pass --from REGION or set AWS_REGION")]
    NoRegion,
    #[error("cannot find an endpoint of {region}: {reason}")]
    NoEndpoint { region: String, reason: String },
    #[error("`{0}` is a single-Region key, so it has no replicas to compare")]
    SingleRegion(String),
    #[error("the key is not in {0}; `aws kms describe-key` lists its Regions")]
    NotInRegion(String),
    #[error("this replica was evicted, and is pending deletion")]
    Evicted,
    #[error("--to must name other Regions than --from")]
    SameRegion,
    #[error("cannot read the key in {region}: {reason}")]
    Unreadable { region: String, reason: String },
    #[error("the Regions differ; `meridian key sync KEY --from REGION` shows how to align them")]
    Different,
    #[error("cannot read the key in the default Region (--from names another)")]
    DefaultRegion(#[source] Box<CallError>),
    #[error(
        "some keys or Regions could not be checked. The reasons are in the output; if one is \
         InvalidSignatureException, that Region may need its own --endpoint REGION=URL"
    )]
    Unchecked,
    #[error(
        "a grant that should be withdrawn still works, or one is missing; see the skipped differences"
    )]
    GrantLeft,
    #[error("the policies still decide differently; change one with `aws kms put-key-policy`")]
    PolicyLeft,
    #[error("the key changed after the plan was shown, so nothing was applied; try again")]
    PlanOutdated,
    #[error("nothing was changed; to apply the plan, repeat the command with --confirm {0}")]
    Unconfirmed(String),
    #[error("not attempted, because a grant that may replace this one could not be created")]
    GrantNotReplaced,
    #[error("{0} of the changes failed; correct the cause and repeat the command")]
    ChangesFailed(usize),
    #[error(
        "{0} of the changes may widen access and were skipped; review them with `meridian key sync \
         KEY --from REGION`, or pass --allow-widening"
    )]
    Withheld(usize),
    #[error("{0} returned too many pages")]
    TooManyPages(&'static str),
    #[error("KMS returned an invalid response")]
    InvalidResponse(#[from] serde_json::Error),
    #[error(transparent)]
    Call(Box<CallError>),
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Confirm(#[from] ConfirmError),
}

impl From<CallError> for Error {
    fn from(error: CallError) -> Self {
        Self::Call(Box::new(error))
    }
}
