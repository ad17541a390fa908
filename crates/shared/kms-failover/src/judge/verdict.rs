//! What is found out about one call.

use kms_types::Region;

use super::{cause::Cause, policies::Cited};
use crate::{
    mend::{Change, Mend},
    traffic::Call,
};

pub(super) const ACCESS_DENIED: &str = "AccessDeniedException";
pub(super) const NOT_FOUND: &str = "NotFoundException";

pub struct Verdict<'a> {
    pub call: &'a Call,
    pub count: u64,
    /// With its Region alive the twin answers as AWS did.
    pub is_reproduced: bool,
    /// Why a call that stops for lack of a key could not be judged otherwise.
    pub doubt: Option<Doubt>,
    pub outcome: Outcome,
}

pub enum Outcome {
    Survives,
    FailedAlready,
    /// The caller describes the key and never uses it, as inventory tools do.
    OnlyDescribes,
    NotJudged(Doubt),
    Stops {
        /// What the caller would see.
        error: &'static str,
        /// All of them, so that mending one does not merely uncover the next.
        obstacles: Vec<Obstacle>,
        /// The call in the survivor, if the model can decide it there.
        moved: Option<Box<Call>>,
    },
}

pub struct Obstacle {
    pub cause: Cause,
    pub fact: String,
    /// The fact in a few words about the caller, if there is a clearer way to say it.
    pub summary: Option<String>,
    pub statement: Option<Cited>,
    pub mend: Mend,
}

impl Obstacle {
    pub(crate) fn new(cause: Cause, fact: String, mend: Mend) -> Self {
        Self {
            cause,
            fact,
            summary: None,
            statement: None,
            mend,
        }
    }

    /// Returns one that no command removes.
    pub(crate) fn unfixed(cause: Cause, fact: String) -> Self {
        Self::new(cause, fact.clone(), Change::ByHand { fact }.into())
    }
}

/// Why a call is not judged. It is then neither a finding nor fine.
#[derive(Debug, Clone, PartialEq, Eq, Hash, thiserror::Error)]
pub enum Doubt {
    #[error("the key belongs to another account")]
    ForeignKey,
    #[error("the key could not be read, or has been deleted")]
    UnreadKey,
    #[error("the alias has been updated or deleted since the call")]
    AliasMoved,
    #[error("the caller is not a current role or user of the account")]
    UnknownCaller,
    #[error("the key names a federated user, whose policies are not known")]
    FederatedUser,
    #[error("this account allows the call, but the caller's own policies are in another account")]
    ForeignCaller,
    #[error("{place} cannot be evaluated: {why}")]
    Policy { place: String, why: String },
    #[error("the log recorded {recorded}, but the replay in the same Region returned {replayed}")]
    Disagrees {
        recorded: String,
        replayed: &'static str,
    },
    #[error("the record does not say which service made the call")]
    UnknownService,
    #[error("the caller uses a VPC endpoint, and none is available in the failover Region")]
    UnusableEndpoint,
    #[error("the caller uses a VPC endpoint, and the endpoints' policies could not be read")]
    UnreadEndpoints,
    #[error("the service's AWS managed key does not exist in the failover Region yet")]
    NoManagedKey,
    #[error(
        "the call depends on a service's grant, which is created when the resource is restored"
    )]
    ServiceGrant,
    #[error("a policy condition uses `{0}`, whose value in the failover Region is unknown")]
    Condition(String),
    #[error("some sessions of the role have a session policy, which no record of a request shows")]
    SessionPolicy,
    #[error("{0} has no [[credential]] or [[service]] entry for the caller")]
    NotConfigured(Region),
    #[error("a policy may keep the caller from assuming its role in {0}")]
    RegionalSession(Region),
    #[error("{0} has not yet received a change of the caller's IAM policies")]
    IdentityLag(Region),
}
