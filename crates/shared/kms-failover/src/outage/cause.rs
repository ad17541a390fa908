//! Why a program fails in an outage, and what usually fixes that.

use super::{Obstacle, ObstacleKind, RequestTarget};
use crate::Cause;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureCause {
    /// Without a cause, only the error code is known.
    Key(ObstacleKind, Option<Cause>),
    NoFailover,
    SlowFailover,
    PartialFailover,
    ReadsOnlyAtHome,
    WritesNeedBoth {
        /// Whether other operations fail over.
        is_partial: bool,
    },
    Hang,
    PinnedArn,
    UnknownRegion,
    StsDependency,
    IamDependency,
    ServiceDependency,
    OneWayReplication,
    FailedReplication,
    Promotion,
    Crash,
    FailedRequests,
    RefusedRequests,
    Unexplained,
}

impl From<&Obstacle> for FailureCause {
    fn from(obstacle: &Obstacle) -> Self {
        Self::Key(obstacle.kind, obstacle.cause)
    }
}

impl FailureCause {
    /// Whether one defect may show as both, in different faults and requests.
    pub fn is_like(self, other: Self) -> bool {
        use FailureCause::{Key, WritesNeedBoth};
        match (self, other) {
            (Key(one, None), Key(other, _)) | (Key(one, _), Key(other, None)) => one == other,
            (WritesNeedBoth { .. }, WritesNeedBoth { .. }) => true,
            (one, other) => one == other || one.is_about_failover() && other.is_about_failover(),
        }
    }

    /// Whether it says if and when the application fails over.
    pub fn is_about_failover(self) -> bool {
        matches!(
            self,
            Self::NoFailover | Self::SlowFailover | Self::PartialFailover
        )
    }

    /// Returns the cause if nothing made up for a request to a lost Region.
    pub fn of_unmet(target: &RequestTarget) -> Self {
        match target.service.as_str() {
            "sts" => Self::StsDependency,
            "iam" => Self::IamDependency,
            _ if target.is_emulated() => Self::ServiceDependency,
            _ if target.operation == "UpdatePrimaryRegion" => Self::Promotion,
            _ => Self::NoFailover,
        }
    }

    /// Returns its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Key(_, Some(cause)) => cause.name(),
            Self::Key(ObstacleKind::SingleRegionKey, None) => Cause::SingleRegionKey.name(),
            Self::Key(ObstacleKind::NoReplica, None) => Cause::NoReplica.name(),
            Self::Key(ObstacleKind::AliasMissing, None) => Cause::Alias.name(),
            Self::Key(ObstacleKind::GrantMissing, None) => Cause::Grant.name(),
            Self::Key(ObstacleKind::PolicyMissing, None) => "policy-missing",
            Self::NoFailover | Self::WritesNeedBoth { is_partial: false } => "no-failover",
            Self::SlowFailover => "slow-failover",
            Self::PartialFailover
            | Self::ReadsOnlyAtHome
            | Self::WritesNeedBoth { is_partial: true } => "partial-failover",
            Self::Hang => "hang",
            Self::PinnedArn => Cause::PinnedArn.name(),
            Self::UnknownRegion => "unknown-region",
            Self::StsDependency => "sts-dependency",
            Self::IamDependency => "iam-dependency",
            Self::ServiceDependency => "service-dependency",
            Self::OneWayReplication => "one-way-replication",
            Self::FailedReplication => "failed-replication",
            Self::Promotion => "promotion",
            Self::Crash => "crash",
            Self::FailedRequests | Self::RefusedRequests => "failed-requests",
            Self::Unexplained => "unexplained",
        }
    }

    /// Returns what to do.
    pub fn fix(self) -> &'static str {
        match self {
            Self::Key(kind, cause) => cause.map_or(kind.fix(), Cause::fix),
            Self::NoFailover => "Send the request to another Region when it fails or times out.",
            Self::SlowFailover => "Fail over sooner: after fewer errors, retries or health checks.",
            Self::PartialFailover => {
                "Fail over every request, on errors and on timeouts, also at startup. Return to a \
                 Region only when it has been stable for a while."
            }
            Self::ReadsOnlyAtHome => {
                "Read a record in any Region that has its key, and not only in the one that wrote \
                 it. In the AWS Encryption SDK, use a multi-Region-aware keyring."
            }
            Self::WritesNeedBoth { .. } => {
                "Let a write succeed if only one of its Regions responds, or use one multi-Region \
                 key and fail over."
            }
            Self::Hang => {
                "Set connect and read timeouts of a few seconds, and few retries, before failover."
            }
            Self::PinnedArn => Cause::PinnedArn.fix(),
            Self::UnknownRegion => "Name your application's Regions with --regions.",
            Self::StsDependency => {
                "Get and renew sessions at the Regional STS endpoint of the Region that you fail \
                 over to."
            }
            Self::IamDependency => {
                "Create users, roles and policies in advance. On AWS, the IAM API needs us-east-1."
            }
            Self::ServiceDependency => {
                "Keep a replica or a copy of that resource in a second Region, and fail over to it."
            }
            Self::OneWayReplication => {
                "Replicate what it writes in both directions, as a global table does, or read from \
                 both Regions after the return."
            }
            Self::FailedReplication => {
                "Let the replication role decrypt with the source's key, and encrypt with a usable \
                 key of the destination."
            }
            Self::Promotion => {
                "Use the replicas as they are. On AWS, only the primary's Region can hand it over."
            }
            Self::Crash => "Handle KMS errors instead of exiting.",
            Self::FailedRequests => {
                "Retry throttling and server errors with backoff, and handle other errors."
            }
            Self::RefusedRequests => {
                "A retry will not help. Correct the request, or the key or credentials that it \
                 uses in that Region."
            }
            Self::Unexplained => "Read the application's log for that time.",
        }
    }
}
