//! What keeps a program from using its key in another Region, as reports name it.

use serde::{Deserialize, Serialize};

use crate::Cause;

/// The name of an obstacle in released reports and in users' waivers. Some cover several causes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ObstacleKind {
    /// The key cannot have replicas.
    SingleRegionKey,
    /// It has no usable replica there.
    NoReplica,
    /// The replica lacks the grant that allows the caller at home.
    GrantMissing,
    /// The caller is denied for another reason.
    PolicyMissing,
    /// The alias does not name the replica.
    AliasMissing,
}

/// One reason for a refusal.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Obstacle {
    /// Its name.
    pub kind: ObstacleKind,
    /// Absent if only the error code is known.
    pub cause: Option<Cause>,
    /// One clause for a report.
    pub detail: String,
    /// Whether the request succeeds if it names the key by its ARN instead of an alias.
    pub is_only_with_alias: bool,
}

impl ObstacleKind {
    /// Returns the usual fix, for an obstacle whose cause is unknown.
    pub fn fix(self) -> &'static str {
        match self {
            Self::SingleRegionKey => Cause::SingleRegionKey.fix(),
            Self::NoReplica => "Check that the key has a replica there, and that it is usable.",
            Self::AliasMissing => Cause::Alias.fix(),
            Self::GrantMissing => Cause::Grant.fix(),
            Self::PolicyMissing => {
                "Find the policy that denies the call; it may be a session policy. `meridian authz` \
                 explains a denial."
            }
        }
    }

    /// Returns `true` if the key is there, but the caller may not use it.
    pub fn is_denial(self) -> bool {
        matches!(self, Self::GrantMissing | Self::PolicyMissing)
    }
}

impl Obstacle {
    /// Returns the obstacle with this cause.
    pub fn new(cause: Cause, detail: String) -> Self {
        let kind = match cause {
            Cause::SingleRegionKey | Cause::ServiceCopy | Cause::Unavailable => {
                ObstacleKind::SingleRegionKey
            }
            Cause::NoReplica | Cause::KeyState => ObstacleKind::NoReplica,
            Cause::Alias | Cause::PinnedArn => ObstacleKind::AliasMissing,
            Cause::Grant => ObstacleKind::GrantMissing,
            Cause::KeyPolicy | Cause::IdentityPolicy | Cause::RegionOrNetwork | Cause::Quota => {
                ObstacleKind::PolicyMissing
            }
        };
        Self {
            kind,
            cause: Some(cause),
            detail,
            is_only_with_alias: false,
        }
    }

    /// Returns what an error code alone shows, or `None` if it is not about the key.
    pub fn of_error(code: &str) -> Option<Self> {
        let kind = match code {
            "AccessDeniedException" => ObstacleKind::PolicyMissing,
            "IncorrectKeyException" => ObstacleKind::AliasMissing,
            "NotFoundException"
            | "DisabledException"
            | "KMSInvalidStateException"
            | "InvalidCiphertextException"
            | "InvalidKeyUsageException" => ObstacleKind::NoReplica,
            _ => return None,
        };
        let detail = "its cause could not be determined".to_owned();
        Some(Self {
            kind,
            cause: None,
            detail,
            is_only_with_alias: false,
        })
    }

    /// Returns what to do.
    pub fn fix(&self) -> &'static str {
        self.cause.map_or(self.kind.fix(), Cause::fix)
    }

    /// Returns `true` if the Region has no copy of the key at all.
    pub fn is_missing_key(&self) -> bool {
        self.kind == ObstacleKind::SingleRegionKey || self.cause == Some(Cause::NoReplica)
    }
}
