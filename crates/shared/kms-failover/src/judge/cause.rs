//! Why a request fails in a surviving Region. Every command reports these causes.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cause {
    SingleRegionKey,
    NoReplica,
    Alias,
    KeyPolicy,
    IdentityPolicy,
    Grant,
    KeyState,
    PinnedArn,
    ServiceCopy,
    RegionOrNetwork,
    Quota,
    Unavailable,
}

impl Cause {
    /// Returns its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::SingleRegionKey => "single-region-key",
            Self::NoReplica => "no-replica",
            Self::Alias => "alias",
            Self::KeyPolicy => "key-policy",
            Self::IdentityPolicy => "identity-policy",
            Self::Grant => "grant",
            Self::KeyState => "key-state",
            Self::PinnedArn => "pinned-arn",
            Self::ServiceCopy => "service-copy",
            Self::RegionOrNetwork => "region-or-network",
            Self::Quota => "quota",
            Self::Unavailable => "unavailable",
        }
    }

    /// Returns the fix in words. [`crate::mend`] has the commands for a given account.
    pub fn fix(self) -> &'static str {
        match self {
            Self::SingleRegionKey => {
                "Use a multi-Region key with a replica, or encrypt each data key under a key in a \
                 second Region too."
            }
            Self::NoReplica => {
                "Create an enabled replica in another Region with ReplicateKey. This may undo a \
                 revocation."
            }
            Self::Alias => {
                "Create the alias in the replica's Region too. Aliases are not replicated. If a \
                 policy tests the alias, this may undo a revocation."
            }
            Self::KeyPolicy => {
                "Give the replica the policy and tags that allow the call; neither is replicated. \
                 This may undo a revocation, and a Deny may be intended."
            }
            Self::IdentityPolicy => {
                "Allow the replica's ARN in the caller's IAM policies and boundary. This may undo a \
                 revocation, and a Deny may be intended."
            }
            Self::Grant => {
                "Create the grant on the replica too. Grants are not replicated. This may undo a \
                 revocation."
            }
            Self::KeyState => {
                "Make the replica usable: EnableKey, after CancelKeyDeletion or ImportKeyMaterial \
                 if it needs that. This may undo a revocation."
            }
            Self::PinnedArn => {
                "Name the key by its id or alias, or change the Region in the ARN on failover."
            }
            Self::ServiceCopy => "Give the service a key and permissions for its copy of the data.",
            Self::RegionOrNetwork => {
                "Allow the failover Region and its network in the policy's condition. This may \
                 undo a revocation, and a Deny may be intended."
            }
            Self::Quota => "Raise the request quota in the failover Region.",
            Self::Unavailable => {
                "Fail over to a Region that can hold the key and serve the caller."
            }
        }
    }

    /// Returns `true` if somebody may have caused it on purpose, to take access away.
    pub fn may_be_revocation(self) -> bool {
        matches!(
            self,
            Self::NoReplica
                | Self::Alias
                | Self::KeyPolicy
                | Self::IdentityPolicy
                | Self::Grant
                | Self::KeyState
                | Self::RegionOrNetwork
        )
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::SingleRegionKey => "The key exists in only one Region",
            Self::NoReplica => "The multi-Region key has no replica in the failover Region",
            Self::Alias => "The alias is missing in the failover Region, or points to another key",
            Self::KeyPolicy => "The replica's policy or tags do not allow the call",
            Self::IdentityPolicy => "The caller's IAM policy allows only the lost Region",
            Self::Grant => "The grant does not exist in the failover Region",
            Self::KeyState => "The replica cannot be used",
            Self::PinnedArn => "The caller uses an ARN in the lost Region",
            Self::ServiceCopy => "An AWS service has no usable key for its copy of the data",
            Self::RegionOrNetwork => "A policy denies the failover Region or its network",
            Self::Quota => "The failover Region's request quota is too low for the combined load",
            Self::Unavailable => "The failover Region is disabled, or cannot hold this type of key",
        }
    }
}
